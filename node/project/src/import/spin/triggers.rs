//! Converts Spin's triggers to routes, subscriptions and timers.

use toml::Value;
use wattle_contracts::id::{ConfigName, LocalName};
use wattle_contracts::record::HttpRoute;

use super::cron;
use super::schema::Trigger;
use super::variables::Variables;
use crate::import::{Draft, ImportError};

/// Converts one trigger. `base` is the path before each route.
pub(super) fn convert(
    draft: &mut Draft,
    kind: &str,
    trigger: &Trigger,
    base: &str,
    variables: &Variables,
) -> Result<(), ImportError> {
    let Some(component) = trigger.component.as_ref().and_then(Value::as_str) else {
        let route = trigger.route.as_ref().map(|route| format!(" for {route}")).unwrap_or_default();
        draft
            .notes
            .push(format!("the `{kind}` trigger{route} is left out: it needs a `component`"));
        return Ok(());
    };
    let name = &draft.name_of(component)?;
    match (kind, trigger) {
        ("http", Trigger { route: Some(route), .. }) => http(draft, name, trigger, route, base)?,
        ("cron", Trigger { cron_expression: Some(text), .. }) => cron::timer(draft, name, text)?,
        ("redis", Trigger { channel: Some(channel), .. }) => {
            match variables.expand(channel) {
                Ok(channel) if channel.contains(['*', '>']) => {
                    draft.note(name, format!("the channel `{channel}` is left out: as a subject, it would be a wildcard"));
                }
                // The adapter for Redis maps channels to subjects in the same way.
                Ok(channel) => draft.subscribe(name, &channel.replace(['/', ':'], "."))?,
                Err(why) => draft.note(name, format!("its `redis` trigger is left out: {why}")),
            }
        }
        ("command", _) => {
            let app = &draft.manifest.app;
            draft.note(name, format!("it runs on demand: wattle app run {app}/{name}"));
        }
        _ => {
            draft.note(name, format!("its `{kind}` trigger is left out: supported are `http` with a `route`, `redis` \
                     with a `channel`, `cron` with a `cron_expression`, and `command`"));
            return Ok(());
        }
    }
    draft.note_keys(format!("the `{kind}` trigger of `{name}`"), &trigger.rest, &["address"]);
    Ok(())
}

fn http(
    draft: &mut Draft,
    name: &LocalName,
    trigger: &Trigger,
    route: &Value,
    base: &str,
) -> Result<(), ImportError> {
    let executor = trigger.executor.as_ref().map(|one| one.get("type").unwrap_or(one));
    let obstacle = if executor.and_then(Value::as_str) == Some("wagi") {
        Some("nodes have no `wagi` executor: build the component for `wasi:http`")
    } else {
        // Middleware often authenticates, so the component must not be exposed without it.
        let advice = "it has middleware: compose that with the component, then add the route";
        trigger.dependencies.as_ref().map(|_| advice)
    };
    if let Some(why) = obstacle {
        draft.note(name, format!("its route {route} is left out: {why}"));
        return Ok(());
    }
    let pattern = match route.as_str() {
        Some(route) => {
            let parts = base.split('/').chain(route.split('/')).filter(|part| !part.is_empty());
            let pattern = format!("/{}", parts.collect::<Vec<_>>().join("/"));
            let route = HttpRoute::from_pattern(name.clone(), &pattern);
            // Of two equal routes, Spin uses the last.
            let is_same = |other: &HttpRoute| {
                (&other.path, other.is_pattern) == (&route.path, route.is_pattern)
            };
            if let Some(at) = draft.manifest.http.iter().position(is_same) {
                let earlier = draft.manifest.http.remove(at).component;
                draft.note(
                    &earlier,
                    format!("its route `{pattern}` is left out: a later trigger has the same"),
                );
            }
            draft.manifest.http.push(route);
            pattern
        }
        // A private component serves any path, but only to the app's own components.
        None => "/...".into(),
    };
    let routes = draft.component(name)?.config.entry(ConfigName::SPIN_ROUTES.into()).or_default();
    *routes = format!("{routes} {pattern}").trim_start().to_owned();
    Ok(())
}

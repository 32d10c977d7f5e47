//! The findings about the work of an app: handlers that fail, and messages that wait too long.

use std::collections::BTreeMap;

use wattle_contracts::id::{ComponentId, LocalName};
use wattle_contracts::quantity::format_millis;
use wattle_contracts::record::{App, Handler, HandlerKey};

use super::FindingLevel::{Failure, Warning};
use super::{HealthFinding, list};
use crate::deployment::{Deployment, ObservedNode, SiteRef};
use crate::problems::ProblemKind;
use crate::statement::Backlog;

/// The failing handlers of `app`, each with the site of the nodes that report it. Those across an air gap count too.
pub(super) fn failing_handlers<'a>(
    deployment: &Deployment<'a>,
    app: &App,
) -> Vec<(SiteRef<'a>, HealthFinding)> {
    let reporting = deployment.nodes().filter(|node| node.is_alive() || node.is_offline);
    let reports = reporting.filter_map(|node| Some((node, node.failing_handlers.get(&app.name)?)));
    let mut reports = reports.peekable();
    if reports.peek().is_none() {
        return Vec::new();
    }

    let declared = app.with_previous().flat_map(App::handlers);
    let mut known = BTreeMap::<HandlerKey, (&LocalName, Handler)>::new();
    for (component, handler) in declared {
        known.entry(handler.key()).or_insert((component, handler));
    }

    let id = |component: &LocalName| ComponentId::new(app.name.clone(), component.clone());
    let any_per = deployment.parts_of(&app.name).find_map(|(_, part)| part.spec.per());
    let mut by_site = BTreeMap::<_, Vec<&ObservedNode<'a>>>::new();
    for (node, keys) in reports {
        for key in keys {
            // The site may run an older version, with other handlers.
            let key = known.contains_key(key).then_some(*key);
            let part = key.and_then(|key| deployment.part(&id(known.get(&key)?.0)));
            let per = part.map_or(any_per, |part| part.spec.per());
            let site = per.and_then(|label| node.site(label)).unwrap_or(node.cell_site());
            by_site.entry((site, key)).or_default().push(node);
        }
    }

    let mut findings = Vec::new();
    for ((site, key), mut nodes) in by_site {
        nodes.dedup_by_key(|node| node.id);
        let handler = key.and_then(|key| known.get(&key));
        let is_taken_over = key.zip(handler).is_some_and(|(key, (component, handler))| {
            matches!(handler, Handler::Subscription(_))
                && nodes
                    .iter()
                    .all(|node| has_working_replica(deployment, &id(component), node, key))
        });

        let what = handler.map_or("some of its calls".into(), |(_, handler)| handler.to_string());
        let mut names: Vec<String> = nodes.iter().map(|node| node.display_name()).collect();
        names.sort();
        let text = format!("{what} fail on {}; see: wattle logs {}", list(&names), app.name);
        let level = if is_taken_over { Warning } else { Failure };
        let mut finding = HealthFinding::new(level, ProblemKind::HandlerFailing, text);
        // With its node named, the problem stays open while that is down.
        finding.cause.node = nodes.first().map(|node| node.id);
        finding.cause.part = handler.map(|(component, _)| id(component));
        findings.push((site, finding));
    }
    findings
}

/// Whether the messages that fail on `node` go to another replica, where they don't.
fn has_working_replica<'a>(
    deployment: &Deployment<'a>,
    id: &ComponentId,
    node: &ObservedNode<'a>,
    key: HandlerKey,
) -> bool {
    let fails = |node: &ObservedNode<'_>| {
        node.failing_handlers.get(&id.app).is_some_and(|keys| keys.contains(&key))
    };
    let instance = deployment.part(id).and_then(|part| part.instance_for(node));
    let is_up = |other: &ObservedNode<'_>| {
        if node.is_alive() {
            other.is_alive()
        } else {
            other.is_up_offline && other.cell == node.cell
        }
    };
    instance.is_some_and(|(_, it)| it.serving.iter().any(|other| is_up(other) && !fails(other)))
}

/// The warning about the messages of `backlog`, if the oldest has waited too long.
pub(super) fn overdue(backlog: Backlog, place: &str) -> Option<HealthFinding> {
    let age = Some(u64::from(backlog.waited_minutes) * 60_000).filter(|millis| *millis > 0)?;
    let text = format!(
        "messages have waited{place} for more than {}; see: wattle message outbox",
        format_millis(age)
    );
    Some(HealthFinding::new(Warning, ProblemKind::Backlog, text))
}

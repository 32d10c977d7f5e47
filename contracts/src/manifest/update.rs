//! Parses the update policy: the health checks for a new version, and the rollout order.

use std::fmt::{self, Write as _};

use super::position::{ManifestError, Text};
use super::quantities::{millis, parse_percent};
use super::quoted;
use super::raw::RawManifest;
use super::spanned::Spanned;
use crate::quantity::format_millis;
use crate::record::{HttpRoute, UpdatePolicy};

/// The values of `revert`, each with whether the rollback of a failed update is manual.
const REVERT: [(&str, bool); 2] = [("auto", false), ("manual", true)];

pub(super) fn policy(
    at: Text<'_>,
    manifest: &RawManifest,
    routes: &[HttpRoute],
) -> Result<UpdatePolicy, ManifestError> {
    let raw = &manifest.update;
    let usual = UpdatePolicy::default();
    let time = |text: &Option<Spanned<String>>, usual, longest| match text {
        Some(text) => millis(at, text, longest),
        None => Ok(usual),
    };
    let share =
        |text: &Option<Spanned<String>>| text.as_ref().map(|text| percent(at, text)).transpose();
    let policy = UpdatePolicy {
        healthy_after_millis: time(
            &raw.healthy_after,
            usual.healthy_after_millis,
            UpdatePolicy::MAX_HEALTHY_AFTER,
        )?,
        deadline_millis: time(&raw.deadline, usual.deadline_millis, UpdatePolicy::MAX_DEADLINE)?,
        probe: raw.probe.as_ref().map(|path| path.get_ref().clone()),
        max_errors_percent: share(&raw.max_errors)?,
        canary_percent: share(&raw.canary)?,
        is_manual: match &raw.revert {
            None => usual.is_manual,
            Some(text) => {
                let known = REVERT.iter().find(|(name, _)| name == text.get_ref());
                let (_, is_manual) = known
                    .ok_or_else(|| at.error(text.span(), "expected \"auto\" or \"manual\""))?;
                *is_manual
            }
        },
        first: super::parse::selector(at, &raw.first)?,
        window: super::window::window(at, manifest)?,
        pilot_time_millis: match &raw.pilot_time {
            Some(text) => Some(millis(at, text, UpdatePolicy::MAX_PILOT_TIME)?),
            None => None,
        },
        pilot_successes: raw.pilot_successes.as_ref().map_or(0, |number| *number.get_ref()),
    };
    check_pilot_run(at, manifest, &policy)?;
    if let Some(path) = &raw.probe {
        check_probe(at, path, &policy, routes)?;
    }
    if let Some(text) = raw.healthy_after.as_ref().or(raw.deadline.as_ref())
        && policy.healthy_after_millis >= policy.deadline_millis
    {
        let message = "no component could be healthy before the deadline: `healthy_after` must be shorter \
             than `deadline`";
        return Err(at.error(text.span(), message));
    }
    Ok(policy)
}

/// Whether the app is updated site by site.
pub(super) fn has_sites(manifest: &RawManifest) -> bool {
    manifest.component.values().any(|one| one.per.is_some())
        || manifest.provider.values().any(|one| one.per.is_some())
}

fn check_pilot_run(
    at: Text<'_>,
    manifest: &RawManifest,
    policy: &UpdatePolicy,
) -> Result<(), ManifestError> {
    let raw = &manifest.update;
    let successes = raw.pilot_successes.as_ref().map(Spanned::span);
    let Some(span) = raw.pilot_time.as_ref().map(Spanned::span).or(successes) else {
        return Ok(());
    };

    if !has_sites(manifest) {
        let message = "this is required of a pilot site, and the app has no sites: add `per = \"cell\"` to its \
                       components, or use `healthy_after`";
        return Err(at.error(span, message));
    }
    if policy.first.is_empty() {
        let message = "this is required of a pilot, and the app has none: name one, as in \
                       `first = { cell = \"north\" }`";
        return Err(at.error(span, message));
    }
    Ok(())
}

fn check_probe(
    at: Text<'_>,
    path: &Spanned<String>,
    policy: &UpdatePolicy,
    routes: &[HttpRoute],
) -> Result<(), ManifestError> {
    let text = path.get_ref();
    let is_sent = |byte: u8| byte.is_ascii_graphic() && byte != b'#';
    if !text.starts_with('/') || !text.bytes().all(is_sent) {
        return Err(at.error(
            path.span(),
            "expected a path that starts with `/`, percent-encoded and without `#`",
        ));
    }
    match policy.probed(routes) {
        Some(_) => Ok(()),
        None => {
            let message =
                "no [[http]] route of this app leads to a component that could answer the probe";
            Err(at.error(path.span(), message))
        }
    }
}

fn percent(at: Text<'_>, text: &Spanned<String>) -> Result<u8, ManifestError> {
    let message = "expected a whole percentage from \"1%\" to \"100%\"";
    parse_percent(text.get_ref()).ok_or_else(|| at.error(text.span(), message))
}

/// Writes the `[update]` table, unless all its values are the defaults.
pub(super) fn write(out: &mut String, policy: &UpdatePolicy) -> fmt::Result {
    let usual = UpdatePolicy::default();
    if *policy == usual {
        return Ok(());
    }
    writeln!(out, "\n[update]")?;
    for (key, millis, usual) in [
        ("healthy_after", policy.healthy_after_millis, usual.healthy_after_millis),
        ("deadline", policy.deadline_millis, usual.deadline_millis),
    ] {
        if millis != usual {
            writeln!(out, "{key} = \"{}\"", format_millis(millis))?;
        }
    }
    if let Some(path) = &policy.probe {
        writeln!(out, "probe = {}", quoted(path))?;
    }
    for (key, percent) in
        [("max_errors", policy.max_errors_percent), ("canary", policy.canary_percent)]
    {
        if let Some(percent) = percent {
            writeln!(out, "{key} = \"{percent}%\"")?;
        }
    }
    super::write::selector(out, "first", &policy.first)?;
    if let Some(millis) = policy.pilot_time_millis {
        writeln!(out, "pilot_time = \"{}\"", format_millis(millis))?;
    }
    if policy.pilot_successes > 0 {
        writeln!(out, "pilot_successes = {}", policy.pilot_successes)?;
    }
    if let Some(window) = &policy.window {
        super::window::write(out, window)?;
    }
    match REVERT.iter().find(|(_, is_manual)| *is_manual == policy.is_manual) {
        Some((name, _)) if policy.is_manual != usual.is_manual => {
            writeln!(out, "revert = \"{name}\"")
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Manifest;
    use super::*;

    const SHOP: &str = r#"app = "shop"

[component.web]
wasm = "web.wasm"

[[http]]
component = "web"
path = "/shop"

[update]
healthy_after = "10s"
deadline = "1h"
probe = "/shop/health?deep=1"
max_errors = "5%"
canary = "10%"
first = { "cell" = "north" }
revert = "manual"
"#;

    #[test]
    fn an_update_is_read_and_written() {
        let manifest = Manifest::parse("app.toml", SHOP).unwrap();
        let expected = UpdatePolicy {
            healthy_after_millis: 10_000,
            deadline_millis: 3_600_000,
            probe: Some("/shop/health?deep=1".into()),
            max_errors_percent: Some(5),
            canary_percent: Some(10),
            is_manual: true,
            first: [("cell".into(), "north".into())].into(),
            ..UpdatePolicy::default()
        };
        assert_eq!(manifest.update, expected);
        assert_eq!(manifest.to_string(), SHOP);
        let (plain, _) = SHOP.split_once("\n[update]").unwrap();
        let manifest = Manifest::parse("app.toml", plain).unwrap();
        assert_eq!((&manifest.update, &*manifest.to_string()), (&UpdatePolicy::default(), plain));
    }

    #[test]
    fn a_pilots_run_is_read_and_written_and_needs_sites_and_a_pilot() {
        let run = SHOP.replace("revert", "pilot_time = \"1d\"\npilot_successes = 50\nrevert");
        let error = |text: &str| Manifest::parse("app.toml", text).unwrap_err().message;
        assert!(error(&run).contains("has no sites"));

        let sited = run.replace("web.wasm\"\n", "web.wasm\"\nper = \"cell\"\n");
        let manifest = Manifest::parse("app.toml", &sited).unwrap();
        assert_eq!(manifest.update.pilot_time().as_secs(), 24 * 3600);
        assert_eq!(manifest.update.pilot_successes, 50);
        let written = Manifest::parse("app.toml", &manifest.to_string()).unwrap();
        assert_eq!(written.update, manifest.update);
        assert!(error(&sited.replace("first", "# first")).contains("has none"));
    }

    #[test]
    fn errors_are_reported_with_their_position() {
        for (from, to, place, part) in [
            ("\"10s\"", "\"soon\"", (11, 17), "\"500ms\""),
            ("\"10s\"", "\"2h\"", (11, 17), "before the deadline"),
            ("\"1h\"", "\"8d\"", (12, 12), "at most 7d"),
            ("/shop/health", "shop", (13, 9), "starts with `/`"),
            ("/shop/health", "/bank", (13, 9), "no [[http]] route"),
            ("\"5%\"", "\"101%\"", (14, 14), "\"100%\""),
            ("\"10%\"", "\"0%\"", (15, 10), "\"1%\""),
            ("\"manual\"", "\"never\"", (17, 10), "\"auto\""),
        ] {
            let error = Manifest::parse("app.toml", &SHOP.replacen(from, to, 1)).unwrap_err();
            assert_eq!((error.line, error.column), place, "{to}: {error}");
            assert!(error.message.contains(part), "{to}: {error}");
        }
    }
}

//! Parses a component's replicas: a fixed number, all nodes, or an autoscaling range.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::time::Duration;

use toml::Value;

use super::position::{ManifestError, Text};
use super::quantities::{millis, parse_percent};
use super::raw::{RawComponent, RawManifest, RawScaling};
use super::spanned::Spanned;
use super::{ManifestComponent, quoted, with_hint};
use crate::id::LocalName;
use crate::record::{ComponentSpec, ReplicaRange};

/// The maximum number of replicas of one component.
pub(super) const MAX_REPLICAS: u32 = 10_000;

/// Parses the number of replicas and the autoscaling range, if any.
pub(super) fn replicas(
    at: Text<'_>,
    raw: &RawComponent,
) -> Result<(u32, Option<ReplicaRange>), ManifestError> {
    let (min, max) = raw.replicas.as_ref().map_or(Ok((1, 1)), |value| bounds(at, value))?;
    match &raw.scaling {
        None if min == max => Ok((min, None)),
        Some(scaling) if min == max => {
            let message = "`scaling` requires a range of replicas: replicas = \"1..8\"";
            Err(at.error(scaling.span(), message))
        }
        _ if raw.service => {
            let message =
                "a service has no calls that its replicas could follow: write a number, or \"all\"";
            Err(at.error(raw.replicas.as_ref().map_or(0..0, Spanned::span), message))
        }
        scaling => {
            let mut range = ReplicaRange::new(min, max);
            if let Some(scaling) = scaling {
                adjust(at, scaling.get_ref(), &mut range)?;
            }
            Ok((range.fixed(), Some(range)))
        }
    }
}

/// Parses the minimum and the maximum.
fn bounds(at: Text<'_>, value: &Spanned<Value>) -> Result<(u32, u32), ManifestError> {
    match value.get_ref() {
        Value::Integer(number) => {
            let count = u32::try_from(*number).ok().filter(|n| (1..=MAX_REPLICAS).contains(n));
            let message = || format!("expected a number of replicas from 1 to {MAX_REPLICAS}");
            let count = count.ok_or_else(|| at.error(value.span(), message()))?;
            Ok((count, count))
        }
        Value::String(text) if text == "all" => {
            Ok((ComponentSpec::ALL_REPLICAS, ComponentSpec::ALL_REPLICAS))
        }
        Value::String(text) if text.contains("..") => range(text).ok_or_else(|| {
            let message = format!(
                "expected a range of replicas such as \"1..8\", where the maximum is from 1 to \
                 {MAX_REPLICAS} and not below the minimum"
            );
            at.error(value.span(), message)
        }),
        other => {
            let found = other.type_str();
            let message = format!(
                "invalid type: {found} {other}, expected u32, \"all\", or a range such as \"1..8\""
            );
            Err(at.error(value.span(), with_hint(&message)))
        }
    }
}

fn range(text: &str) -> Option<(u32, u32)> {
    let (min, max) = text.split_once("..")?;
    let (min, max) = (min.trim().parse::<u32>().ok()?, max.trim().parse::<u32>().ok()?);
    ((1..=MAX_REPLICAS).contains(&max) && min <= max).then_some((min, max))
}

fn adjust(at: Text<'_>, raw: &RawScaling, range: &mut ReplicaRange) -> Result<(), ManifestError> {
    if let Some(target) = &raw.target {
        let percent = match target.get_ref() {
            Value::Integer(number) => u8::try_from(*number).ok().filter(|n| (1..=100).contains(n)),
            Value::String(text) => parse_percent(text),
            _ => None,
        };
        let message = "expected the target load of a replica, from 1 to 100 percent: \"70%\"";
        range.target_percent = percent.ok_or_else(|| at.error(target.span(), message))?.into();
    }
    if let Some(text) = &raw.cooldown {
        range.cooldown_millis = millis(at, text, ReplicaRange::MAX_COOLDOWN)?;
    }
    Ok(())
}

/// Rejects timers and subscriptions for components that can scale to zero, because both call only running components.
pub(super) fn check_callers(
    at: Text<'_>,
    raw: &RawManifest,
    components: &BTreeMap<LocalName, ManifestComponent>,
) -> Result<(), ManifestError> {
    let timers = raw.timer.iter().map(|timer| (&timer.component, "a timer calls"));
    let subscriptions = raw.subscribe.iter();
    let messages = subscriptions.map(|subscription| (&subscription.component, "messages go to"));
    for (name, what) in timers.chain(messages) {
        let called = components.iter().find(|(known, _)| known.as_str() == name.get_ref());
        let range = called.and_then(|(_, component)| component.range.as_ref());
        if let Some(range) = range.filter(|range| range.min == 0) {
            let message = format!(
                "{what} only running components, and `{}` can scale to zero: write replicas = \
                 \"1..{}\"",
                name.get_ref(),
                range.max
            );
            return Err(at.error(name.span(), message));
        }
    }
    Ok(())
}

/// Writes the component's replica settings.
pub(super) fn write(out: &mut String, component: &ManifestComponent) -> fmt::Result {
    match &component.range {
        None if component.replicas == 1 => {}
        None if component.replicas == ComponentSpec::ALL_REPLICAS => {
            writeln!(out, "replicas = \"all\"")?;
        }
        None => writeln!(out, "replicas = {}", component.replicas)?,
        Some(range) => {
            writeln!(out, "replicas = \"{range}\"")?;
            let mut parts = Vec::new();
            if range.target_percent != ReplicaRange::DEFAULT_TARGET_PERCENT {
                parts.push(format!("target = {}", range.target_percent));
            }
            if Duration::from_millis(range.cooldown_millis) != ReplicaRange::DEFAULT_COOLDOWN {
                parts.push(format!("cooldown = \"{}ms\"", range.cooldown_millis));
            }
            if !parts.is_empty() {
                writeln!(out, "scaling = {{ {} }}", parts.join(", "))?;
            }
        }
    }
    match &component.spread {
        Some(key) => writeln!(out, "spread = {}", quoted(key)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Manifest;

    fn parse(says: &str) -> Result<ManifestComponent, String> {
        let text = format!("app = \"shop\"\n[component.till]\nwasm = \"till.wasm\"\n{says}\n");
        let manifest = Manifest::parse("app.toml", &text).map_err(|error| error.to_string())?;
        let again = Manifest::parse("app.toml", &manifest.to_string()).unwrap();
        assert_eq!(again.to_string(), manifest.to_string());
        Ok(manifest.components.into_values().next().unwrap())
    }

    #[test]
    fn a_component_has_a_number_of_replicas_or_a_range() {
        assert_eq!((parse("").unwrap().replicas, parse("replicas = 3").unwrap().replicas), (1, 3));
        let till = parse("replicas = \"0..8\"\nspread = \"site\"").unwrap();
        assert_eq!((till.replicas, till.range), (1, Some(ReplicaRange::new(0, 8))));
        assert_eq!(till.spread.as_deref(), Some("site"));
        let text = "replicas = \"2..8\"\nscaling = { target = 50, cooldown = \"2min\" }";
        let till = parse(text).unwrap();
        let range = till.range.unwrap();
        assert_eq!((till.replicas, range.min, range.max), (2, 2, 8));
        assert_eq!((range.target_percent, range.cooldown()), (50, Duration::from_secs(120)));
        assert_eq!(parse("replicas = \"all\"").unwrap().replicas, ComponentSpec::ALL_REPLICAS);
        // Equal bounds are a fixed number.
        let till = parse("replicas = \"3..3\"").unwrap();
        assert_eq!((till.replicas, till.range), (3, None));
    }

    #[test]
    fn an_invalid_range_is_refused_with_a_hint() {
        for (says, part) in [
            ("replicas = \"2\"", "write 2 without quotes"),
            ("replicas = \"two\"", "a range such as \"1..8\""),
            ("replicas = \"all\"\nscaling = { target = 50 }", "requires a range"),
            ("replicas = 4294967295", "from 1 to"),
            ("replicas = true", "expected u32"),
            ("replicas = -1", "from 1 to"),
            ("replicas = \"8..1\"", "not below the minimum"),
            ("replicas = \"0..0\"", "from 1 to"),
            ("replicas = \"1..\"", "such as \"1..8\""),
            ("replicas = 2\nscaling = { target = 50 }", "requires a range"),
            ("replicas = \"1..2\"\nscaling = { target = 0 }", "1 to 100 percent"),
            ("replicas = \"1..2\"\nscaling = { cooldown = \"soon\" }", "a time such as"),
            ("replicas = \"1..2\"\nscaling = { cooldown = \"1441min\" }", "at most 1d"),
            ("spread = \"\"", "expected a label"),
            (
                "replicas = \"0..2\"\n[[timer]]\ncomponent = \"till\"\nevery = \"1min\"",
                "write replicas = \"1..2\"",
            ),
            (
                "replicas = \"0..2\"\n[[subscribe]]\ncomponent = \"till\"\nsubjects = [\"a\"]",
                "write replicas = \"1..2\"",
            ),
        ] {
            let error = parse(says).unwrap_err();
            assert!(error.contains(part), "{says}: {error}");
        }
    }
}

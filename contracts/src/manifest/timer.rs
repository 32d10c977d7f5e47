//! Parses the timers of a manifest.

use std::fmt::{self, Write as _};
use std::time::Duration;

use super::parse::{Names, parsed};
use super::position::{ManifestError, Text};
use super::quantities::millis;
use super::raw::{RawManifest, RawTimer};
use super::spanned::Spanned;
use super::{quoted, site};
use crate::id::LocalName;
use crate::quantity::format_millis;
use crate::record::{CatchUp, DuringPartition, SiteInputs, TimerSpec, ValuePlace};
use crate::schedule::{Schedule, crontab};
use crate::trust::UnixMillis;

/// The start of 2025. A pattern that never fires after this time never fires at all.
const SOME_TIME: UnixMillis = UnixMillis(1_735_689_600_000);

/// The app's timers.
pub(super) fn timers(
    names: &Names<'_>,
    raw: &RawManifest,
) -> Result<Vec<TimerSpec>, ManifestError> {
    let at = names.at;
    let mut all: Vec<TimerSpec> = Vec::new();
    for raw_timer in &raw.timer {
        let component = names.component(&raw_timer.component)?;
        let named = raw_timer.name.as_ref().unwrap_or(&raw_timer.component);
        let name: LocalName = parsed(at, named)?;
        if all.iter().any(|other| other.name == name) {
            let message = format!(
                "another timer is already called `{name}`; give each a name of its own: name = \
                 \"{name}-2\""
            );
            return Err(at.error(named.span(), message));
        }
        if all.len() >= TimerSpec::MAX_PER_APP {
            let message = format!("an app can have at most {} timers", TimerSpec::MAX_PER_APP);
            return Err(at.error(named.span(), message));
        }
        all.push(timer(at, raw_timer, name, component)?);
    }
    Ok(all)
}

fn timer(
    at: Text<'_>,
    raw: &RawTimer,
    name: LocalName,
    component: LocalName,
) -> Result<TimerSpec, ManifestError> {
    let plain = |text: &Spanned<String>| text.get_ref().clone();
    let every_millis = raw.every.as_ref().map(|text| interval(at, text)).transpose()?;
    let zone = raw.zone.as_ref().map(|zone| site::literal(at, zone)).transpose()?.flatten();
    match (&raw.every, &raw.cron) {
        (None, None) => {
            let message = "expected a schedule: every = \"15min\", or cron = \"0 3 * * 1-5\"";
            return Err(at.error(raw.component.span(), message));
        }
        (Some(_), Some(cron)) => {
            let message =
                "a timer takes either an interval (`every`) or a pattern (`cron`), not both";
            return Err(at.error(cron.span(), message));
        }
        (Some(_), None) => {
            if let Some(zone) = &raw.zone {
                let message =
                    "`zone` applies only to `cron`: an interval is the same in every time zone";
                return Err(at.error(zone.span(), message));
            }
        }
        (None, Some(cron)) => check_pattern(at, cron, zone.as_ref())?,
    }
    let during_partition = match &raw.during_partition {
        None => DuringPartition::default(),
        Some(text) => match DuringPartition::from(plain(text)) {
            DuringPartition::Unknown(_) => {
                return Err(at.error(text.span(), "expected \"each-side\" or \"majority\""));
            }
            known => known,
        },
    };
    let catch_up = match &raw.catch_up {
        None => CatchUp::default(),
        Some(text) => match CatchUp::from(plain(text)) {
            CatchUp::Unknown(_) => {
                return Err(at.error(text.span(), "expected \"last\" or \"none\""));
            }
            known => known,
        },
    };
    Ok(TimerSpec {
        name,
        component,
        every_millis,
        cron: raw.cron.as_ref().map(|pattern| crontab::to_recorded(pattern.get_ref())),
        zone: zone.as_ref().map(plain),
        during_partition,
        catch_up,
    })
}

fn interval(at: Text<'_>, text: &Spanned<String>) -> Result<u64, ManifestError> {
    let millis = millis(at, text, Duration::MAX)?;
    Schedule::every(Duration::from_millis(millis)).map_err(|why| at.error(text.span(), why))?;
    Ok(millis)
}

/// Checks a cron pattern and its time zone.
pub(super) fn check_pattern(
    at: Text<'_>,
    pattern: &Spanned<String>,
    zone: Option<&Spanned<String>>,
) -> Result<(), ManifestError> {
    // Check each together with a valid counterpart, so that the error points to the invalid one.
    if let Some(zone) = zone {
        Schedule::cron("0 0 * * *", zone.get_ref()).map_err(|why| at.error(zone.span(), why))?;
    }
    let schedule = Schedule::cron(&crontab::to_recorded(pattern.get_ref()), Schedule::DEFAULT_ZONE)
        .map_err(|why| at.error(pattern.span(), why))?;
    match schedule.next_after(SOME_TIME) {
        Some(_) => Ok(()),
        None => {
            Err(at.error(pattern.span(), "no date matches this pattern: it would never be due"))
        }
    }
}

/// Writes a timer in manifest syntax.
pub(super) fn write(out: &mut String, spec: &TimerSpec, inputs: &SiteInputs) -> fmt::Result {
    writeln!(out, "\n[[timer]]\ncomponent = {}", quoted(spec.component.as_str()))?;
    if spec.name != spec.component {
        writeln!(out, "name = {}", quoted(spec.name.as_str()))?;
    }
    if let Some(millis) = spec.every_millis {
        writeln!(out, "every = \"{}\"", format_millis(millis))?;
    }
    let cron = spec.cron.as_deref().map(crontab::from_recorded);
    for (key, text) in [("cron", &cron), ("zone", &spec.zone)] {
        if let Some(text) = text {
            writeln!(out, "{key} = {}", quoted(text))?;
        }
    }
    if let Some(value) = inputs.at(ValuePlace::TimerZone(spec.name.clone())).next() {
        writeln!(out, "zone = {}", site::reference(value))?;
    }
    if spec.during_partition != DuringPartition::default() {
        writeln!(out, "during_partition = {}", quoted(&spec.during_partition.to_string()))?;
    }
    if spec.catch_up != CatchUp::default() {
        writeln!(out, "catch_up = {}", quoted(&spec.catch_up.to_string()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::Manifest;
    use super::*;

    const SHOP: &str = r#"app = "shop"

[component.till]
wasm = "till.wasm"

[[timer]]
component = "till"
every = "90min"

[[timer]]
component = "till"
name = "night"
cron = "0 3 * * 1-5"
zone = "Europe/Berlin"
during_partition = "majority"
catch_up = "none"
"#;

    fn error(from: &str, to: &str) -> (usize, usize, String) {
        assert!(SHOP.contains(from), "{from}");
        let error = Manifest::parse("app.toml", &SHOP.replacen(from, to, 1)).unwrap_err();
        (error.line, error.column, error.message)
    }

    #[test]
    fn timers_are_read_and_written() {
        let manifest = Manifest::parse("app.toml", SHOP).unwrap();
        let [till, night] = manifest.timers.as_slice() else { panic!("two") };
        assert_eq!((till.name.as_str(), till.every_millis), ("till", Some(5_400_000)));
        assert_eq!(till.during_partition, DuringPartition::EachSide);
        assert_eq!(till.catch_up, CatchUp::Last);
        assert_eq!(night.name.as_str(), "night");
        assert_eq!(night.during_partition, DuringPartition::Majority);
        assert_eq!(night.catch_up, CatchUp::None);
        let written = manifest.to_string();
        assert!(written.ends_with(SHOP.split_once("[[timer]]").unwrap().1), "{written}");
        assert_eq!(Manifest::parse("app.toml", &written).unwrap().timers, manifest.timers);
    }

    #[test]
    fn a_timer_of_version_0_2_keeps_its_days_until_its_manifest_is_applied_with_a_note() {
        let applied = Manifest::parse("app.toml", &SHOP.replace("* * 1-5", "*/2 * 1")).unwrap();
        let new = &applied.timers[1];
        assert_eq!(new.cron.as_deref(), Some("0 3 */2 * +1"));
        assert_eq!(Manifest::parse("app.toml", &applied.to_string()).unwrap().timers[1], *new);
        assert_eq!(new.change_from(new), None);

        let old = TimerSpec { cron: Some("0 3 */2 * 1".into()), ..new.clone() };
        let note = new.change_from(&old).unwrap();
        assert!(note.contains("`night` changes") && note.contains("\"0 3 1-31/2 * 1\""), "{note}");
        // `revert` writes a manifest from the record.
        let written = Manifest { timers: vec![old.clone()], ..applied }.to_string();
        let reverted = Manifest::parse("app.toml", &written).unwrap().timers.remove(0);
        assert_eq!(reverted.cron.as_deref(), Some("0 3 1-31/2 * 1"));
        assert_eq!(reverted.change_from(&old), None);
    }

    #[test]
    fn errors_are_reported_with_their_position() {
        for (from, to, place, part) in [
            ("every = \"90min\"", "", (7, 13), "every = \"15min\""),
            ("every = \"90min\"", "every = \"soon\"", (8, 9), "\"15min\""),
            ("every = \"90min\"", "every = \"5ms\"", (8, 9), "from 1 second"),
            ("every = \"90min\"", "every = \"1h\"\ncron = \"0 3 * * *\"", (9, 8), "either"),
            (
                "every = \"90min\"",
                "every = \"1h\"\nzone = \"UTC\"",
                (9, 8),
                "applies only to `cron`",
            ),
            ("0 3 * * 1-5", "0 3 * *", (13, 8), "minute, hour, day"),
            ("0 3 * * 1-5", "0 3 30 2 *", (13, 8), "never be due"),
            ("0 3 * * 1-5", "0 3 30 2 */2", (13, 8), "never be due"),
            ("Europe/Berlin", "Berlin", (14, 8), "Europe/Berlin"),
            ("\"majority\"", "\"both\"", (15, 20), "\"each-side\""),
            ("\"none\"", "\"all\"", (16, 12), "\"last\""),
            ("name = \"night\"\n", "", (11, 13), "name of its own"),
            ("component = \"till\"", "component = \"tell\"", (7, 13), "`till`"),
        ] {
            let (line, column, message) = error(from, to);
            assert_eq!((line, column), place, "{to}: {message}");
            assert!(message.contains(part), "{to}: {message}");
        }
    }
}

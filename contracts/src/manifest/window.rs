//! Parses the maintenance window of an app.

use std::fmt::{self, Write as _};
use std::time::Duration;

use super::position::{ManifestError, Text};
use super::quantities::millis;
use super::quoted;
use super::raw::{RawManifest, RawWindow};
use super::spanned::Spanned;
use super::timer::check_pattern;
use crate::quantity::format_millis;
use crate::record::{SiteValues, Window};
use crate::schedule::crontab;

/// The window of the app, if it has one.
pub(super) fn window(
    at: Text<'_>,
    manifest: &RawManifest,
) -> Result<Option<Window>, ManifestError> {
    let Some(raw) = &manifest.update.window else { return Ok(None) };
    let RawWindow { cron, open_for, zone, latest } = raw;

    if !super::update::has_sites(manifest) {
        let message = "a window opens site by site, and this app has no sites: add `per = \"cell\"` to its \
                       components, or remove `window`";
        return Err(at.error(cron.span(), message));
    }

    let zone = zone.as_ref().map(|zone| fixed_zone(at, zone)).transpose()?.flatten();
    check_pattern(at, cron, zone.as_ref())?;

    let open_seconds = seconds(at, open_for, Window::MAX_OPEN)?;
    if open_seconds < Window::MIN_OPEN.as_secs() {
        return Err(at.error(open_for.span(), "expected a time of at least 1min"));
    }

    let latest = latest.as_ref().map(|text| seconds(at, text, Window::MAX_LATEST));
    Ok(Some(Window {
        cron: crontab::to_recorded(cron.get_ref()),
        open_seconds,
        zone: zone.map(|zone| zone.get_ref().clone()),
        latest_seconds: latest.transpose()?,
    }))
}

/// The time zone of all sites; `None` if each has its own.
fn fixed_zone(
    at: Text<'_>,
    zone: &Spanned<toml::Value>,
) -> Result<Option<Spanned<String>>, ManifestError> {
    let is_of_site = |table: &toml::Table| {
        table.len() == 1
            && table.get("from_site").and_then(toml::Value::as_str) == Some(SiteValues::ZONE)
    };
    match zone.get_ref() {
        toml::Value::String(name) => Ok(Some(Spanned::new(zone.span(), name.clone()))),
        toml::Value::Table(table) if is_of_site(table) => Ok(None),
        _ => {
            let message = "expected a time zone such as \"Europe/Berlin\", or { from_site = \"zone\" } for each \
                           site's own";
            Err(at.error(zone.span(), message))
        }
    }
}

fn seconds(at: Text<'_>, text: &Spanned<String>, max: Duration) -> Result<u64, ManifestError> {
    let millis = millis(at, text, max)?;
    if !millis.is_multiple_of(1000) {
        return Err(at.error(text.span(), "expected a time in whole seconds"));
    }
    Ok(millis / 1000)
}

/// Writes the key `window` of the table `[update]`.
pub(super) fn write(out: &mut String, window: &Window) -> fmt::Result {
    let time = |seconds: u64| format_millis(seconds.saturating_mul(1000));
    let cron = quoted(&crontab::from_recorded(&window.cron));
    write!(out, "window = {{ cron = {cron}, for = \"{}\"", time(window.open_seconds))?;

    match &window.zone {
        Some(zone) => write!(out, ", zone = {}", quoted(zone))?,
        None => write!(out, ", zone = {{ from_site = \"{}\" }}", SiteValues::ZONE)?,
    }
    if let Some(latest) = window.latest_seconds {
        write!(out, ", latest = \"{}\"", time(latest))?;
    }
    writeln!(out, " }}")
}

#[cfg(test)]
mod tests {
    use super::super::Manifest;
    use super::*;

    const OWN_ZONE: &str = "{ from_site = \"zone\" }";

    const CHAIN: &str = r#"app = "chain"

[component.till]
wasm = "till.wasm"
per = "cell"

[update]
window = { cron = "0 2 * * *", for = "3h", zone = { from_site = "zone" }, latest = "7d" }
"#;

    fn read(text: &str) -> Window {
        let manifest = Manifest::parse("app.toml", text).unwrap();
        let written = Manifest::parse("app.toml", &manifest.to_string()).unwrap();
        assert_eq!(written.update, manifest.update);
        manifest.update.window.unwrap()
    }

    #[test]
    fn a_window_is_read_and_written() {
        let nightly = Window {
            cron: "0 2 * * *".into(),
            open_seconds: 3 * 3600,
            zone: None,
            latest_seconds: Some(7 * 24 * 3600),
        };
        assert_eq!(read(CHAIN), nightly);
        assert_eq!(read(&CHAIN.replace(&format!("zone = {OWN_ZONE}, "), "")), nightly);

        let fixed = read(&CHAIN.replace(OWN_ZONE, "\"Asia/Tokyo\""));
        assert_eq!(fixed, Window { zone: Some("Asia/Tokyo".into()), ..nightly });
    }

    #[test]
    fn errors_are_reported_with_their_position() {
        for (from, to, column, part) in [
            ("per = \"cell\"", "", 19, "has no sites"),
            ("0 2 * * *", "at night", 19, "minute, hour, day"),
            ("0 2 * * *", "0 2 30 2 *", 19, "no date matches"),
            ("\"3h\"", "\"10s\"", 38, "at least 1min"),
            ("\"3h\"", "\"8d\"", 38, "at most 7d"),
            (OWN_ZONE, "\"Berlin\"", 51, "unknown time zone"),
            (OWN_ZONE, "{ from_label = \"zone\" }", 51, "from_site"),
            ("\"7d\"", "\"1500ms\"", 84, "whole seconds"),
        ] {
            let error = Manifest::parse("app.toml", &CHAIN.replacen(from, to, 1)).unwrap_err();
            assert_eq!((error.line, error.column), (8, column), "{to}: {error}");
            assert!(error.message.contains(part), "{to}: {error}");
        }
    }
}

//! The health of an app as text: a sentence, and a row for each site.

use std::collections::BTreeMap;

use wattle_contracts::id::AppName;
use wattle_node_api::{AppHealthInfo, HealthState, SiteHealthInfo};

use crate::output::{rfc3339, shown, table};

/// Maximum number of sites with a row each; beyond it, the healthy ones are counted.
const MAX_UNFOLDED: usize = 12;

/// The sites that get a row.
#[derive(Clone, Copy)]
pub(super) enum SiteRows<'a> {
    /// All of a few, or those of many that need attention.
    Folded,
    All,
    One(&'a SiteHealthInfo),
}

/// The sentence, the table and the notes. `now` is in milliseconds since the Unix epoch.
pub(super) fn text(app: &AppName, health: &AppHealthInfo, rows: SiteRows<'_>, now: u64) -> String {
    let mut text = format!("{app} {}\n", shown(&health.summary));
    let mut notes: Vec<String> = health.notes.iter().map(ToString::to_string).collect();
    if health.has_sites() || matches!(rows, SiteRows::One(_)) {
        let (listed, folded): (Vec<_>, Vec<_>) = match rows {
            SiteRows::One(site) => (vec![site], Vec::new()),
            SiteRows::Folded if health.sites.len() > MAX_UNFOLDED => {
                health.sites.iter().partition(|site| site.needs_attention || site.state.is_silent())
            }
            SiteRows::Folded | SiteRows::All => (health.sites.iter().collect(), Vec::new()),
        };
        let rows = listed.iter().map(|site| row(site, now)).chain(fold(&folded));
        let header = ["SITE", "STATE", "VERSION", "LAST CONTACT", "WAITING", "PARKED", "NOTE"];
        text.push_str(&format!("\n{}", table(header, &rows.collect::<Vec<_>>())));
        if !folded.is_empty() {
            notes.push(format!("for a row for each site: wattle status {app} --all"));
        }
        notes.iter().for_each(|note| text.push_str(&format!("note: {}\n", shown(note))));
    } else {
        let waiting = (health.waiting > 0).then(|| format!("messages waiting: {}", health.waiting));
        let of_sites = health.sites.iter().flat_map(|site| site_notes(site, now));
        for note in of_sites.chain(notes).chain(waiting) {
            text.push_str(&format!("  {}\n", shown(&note)));
        }
    }
    text
}

fn row(site: &SiteHealthInfo, now: u64) -> [String; 7] {
    let is_silent = site.state.is_silent();
    // The numbers of a silent site have probably grown since.
    let count = |count: u64| match (is_silent, count) {
        (true, 0) => "?".into(),
        (true, _) => format!("was {count}"),
        (false, _) => count.to_string(),
    };
    let state = match &site.state {
        HealthState::NoContact => "no contact",
        HealthState::Serving if site.needs_attention => "serving (!)",
        HealthState::Offline if site.needs_attention => "offline (!)",
        state => state.as_str(),
    };
    let contact = match site.last_contact {
        Some(at) if is_silent => ago(at, now),
        _ if is_silent => "?".into(),
        _ if site.name.is_none() || site.nodes.is_empty() => "-".into(),
        _ => "now".into(),
    };
    [
        site.title(),
        state.into(),
        site.version().unwrap_or_else(|| "-".into()),
        contact,
        count(site.waiting),
        count(site.parked),
        site_notes(site, now).join("; "),
    ]
}

/// One row for the healthy sites of each version.
fn fold(sites: &[&SiteHealthInfo]) -> Vec<[String; 7]> {
    let mut versions = BTreeMap::<_, Vec<&SiteHealthInfo>>::new();
    for site in sites {
        versions.entry(&site.versions).or_default().push(site);
    }
    let folded = versions.into_values().filter_map(|sites| {
        let (first, others) = sites.split_first()?;
        let mut folded = row(first, 0);
        if !others.is_empty() {
            let [name, _, _, _, waiting, _, note] = &mut folded;
            *name = format!("{} sites", sites.len());
            *waiting =
                sites.iter().fold(0, |sum, site| site.waiting.saturating_add(sum)).to_string();
            if others.iter().any(|other| other.notes != first.notes) {
                note.clear();
            }
        }
        Some(folded)
    });
    folded.collect()
}

/// The notes about a site, beginning with its last contact if there is none now.
pub(crate) fn site_notes(site: &SiteHealthInfo, now: u64) -> Vec<String> {
    let silence = site.state.is_silent().then(|| silence(site, now));
    silence.into_iter().chain(site.notes.iter().map(ToString::to_string)).collect()
}

/// `no contact since 05:43 UTC, when it ran version 2`, or `last word 9 days ago, runs version 4`.
pub(crate) fn silence(site: &SiteHealthInfo, now: u64) -> String {
    if site.state == HealthState::Offline {
        let word =
            site.last_contact.map_or("offline".into(), |at| format!("last word {}", ago(at, now)));
        return word
            + &site.version().map(|one| format!(", runs version {one}")).unwrap_or_default();
    }
    match (site.last_contact.map(|at| time_of_day(at, now)), site.version()) {
        (Some(at), Some(version)) => {
            format!("no contact since {at}, when it ran version {version}")
        }
        (Some(at), None) => format!("no contact since {at}"),
        (None, Some(version)) => format!("no contact; it last ran version {version}"),
        (None, None) => "no contact".into(),
    }
}

/// `05:43 UTC`, with the date unless it is today's.
fn time_of_day(at: u64, now: u64) -> String {
    let (at, now) = (rfc3339(at), rfc3339(now));
    match (at.get(..10), at.get(11..16).filter(|_| at.ends_with('Z'))) {
        (Some(day), Some(time)) if now.starts_with(day) => format!("{time} UTC"),
        (Some(day), Some(time)) => format!("{day} {time} UTC"),
        _ => at.clone(),
    }
}

/// The age of the time `at`, such as `9 days ago`.
pub(crate) fn ago(at: u64, now: u64) -> String {
    match now.saturating_sub(at) / 1000 {
        seconds @ 0..120 => format!("{seconds} s ago"),
        seconds @ 120..7200 => format!("{} min ago", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h ago", seconds / 3600),
        seconds => format!("{} days ago", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_last_contact_has_its_date_unless_it_was_today() {
        let (hour, at) = (3_600_000, 20_580_000);
        assert_eq!([time_of_day(at, at + hour), ago(at, at + hour)], ["05:43 UTC", "60 min ago"]);
        let later = at + 72 * hour;
        assert_eq!(
            [time_of_day(at, later), ago(at, later)],
            ["1970-01-01 05:43 UTC", "3 days ago"]
        );
    }
}

//! The health of an app in a few words.

use super::ServiceState::{Failing, NoContact, Offline, Serving, Starting, Waiting};
use super::{AppHealth, SiteHealth};
use crate::roster::SiteTitles;

/// Maximum number of names in a list.
const MAX_NAMES: usize = 3;

/// Maximum number of sites that a summary names; more are counted.
const MAX_SITES: usize = 2;

/// Lists names in prose: `a`, `a and b`, `a, b and c`, `a, b, c and 4 more`.
pub fn list(names: &[impl AsRef<str>]) -> String {
    let first: Vec<&str> = names.iter().take(MAX_NAMES).map(AsRef::as_ref).collect();
    match first.as_slice() {
        _ if names.len() > MAX_NAMES => {
            format!("{} and {} more", first.join(", "), names.len() - MAX_NAMES)
        }
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => first.concat(),
    }
}

pub(super) fn of(health: &AppHealth<'_>, titles: &SiteTitles) -> String {
    let names = |is_one: &dyn Fn(&SiteHealth<'_>) -> bool| -> Vec<&str> {
        let sites = health.sites.iter().filter(|site| is_one(site));
        sites.filter_map(|site| site.site).map(|site| titles.title(site.label, site.name)).collect()
    };
    let offline = names(&|site| site.state == Offline);
    let total = names(&|site| site.state != Offline).len();
    let [failing, silent, waiting, starting, serving] =
        [Failing, NoContact, Waiting, Starting, Serving].map(|state| names(&|s| s.state == state));
    let named = |sites: &[&str]| match sites.len() {
        0..=MAX_SITES => list(sites),
        count => format!("{count} sites"),
    };
    let counted = if offline.is_empty() { "sites" } else { "connected sites" };
    // The only site needs no name.
    let at = |sites: &[&str]| match sites.len() {
        0 => String::new(),
        _ if total == 1 => String::new(),
        1 => format!(" at {}", list(sites)),
        2 if total == 2 => format!(" at both {counted}"),
        count if count == total => format!(" at all {total} {counted}"),
        count => format!(" at {count} of {total} {counted}"),
    };
    let no_contact = format!("no contact with {}", named(&silent));
    let serves = format!("serves{}", at(&serving));
    let waits = |for_values: bool| {
        health.sites.iter().any(|site| site.state == Waiting && site.lacks_values == for_values)
    };
    let awaited = match (waits(false), waits(true)) {
        (true, true) => "machines and values",
        (false, true) => "values",
        (_, false) => "machines",
    };
    let (main, rest) = match health.state() {
        Failing => (format!("fails{}", at(&failing)), (!silent.is_empty()).then_some(no_contact)),
        NoContact if serving.is_empty() => (format!("has {no_contact}"), None),
        NoContact => (serves, Some(no_contact)),
        Waiting if serving.is_empty() || waiting.is_empty() => {
            (format!("waits for {awaited}{}", at(&waiting)), None)
        }
        Waiting => (serves, Some(format!("waiting for {awaited} at {}", named(&waiting)))),
        Starting if serving.is_empty() => (format!("is starting{}", at(&starting)), None),
        Starting => (serves, Some(format!("starting at {}", named(&starting)))),
        Offline => {
            let but = if health.needs_attention() { ", and needs attention" } else { "" };
            (format!("runs across an air gap, at {}{but}", named(&offline)), None)
        }
        Serving if !health.needs_attention() => {
            let is = if offline.len() == 1 { "is" } else { "are" };
            (serves, (!offline.is_empty()).then(|| format!("{} {is} offline", named(&offline))))
        }
        Serving => {
            let troubled = names(&|site| site.needs_attention());
            return match troubled.len() {
                count if count == 0 || total + offline.len() == 1 => {
                    format!("{serves}, but needs attention")
                }
                1 => format!("{serves}, but {} needs attention", named(&troubled)),
                _ => format!("{serves}, but {} need attention", named(&troubled)),
            };
        }
    };
    rest.map_or_else(|| main.clone(), |rest| format!("{main}; {rest}"))
}

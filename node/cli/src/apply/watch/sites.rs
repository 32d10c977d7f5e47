//! Waiting for an update that goes site by site. Sites without contact are named, and not waited for. Neither is a
//! maintenance window.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_node_api::{SiteUpdateInfo, SiteUpdateState, SitesUpdateInfo, UpdateInfo, UpdateState};

use super::{NotRunning, SETTLE_TIME, START_TIMEOUT, State, Watch};
use crate::output::{rfc3339, shown};

/// Time for which a site may fail to start a version without rolling it back. At the first declaration, the parts
/// that it needs start at the same moment.
const OBSTACLE_PATIENCE: Duration = Duration::from_secs(15);

/// Minimum interval between two reports of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of sites that get a line each.
const MAX_LINES: usize = 5;

impl Watch {
    /// The verdict on the report of an app with sites; `None` to keep waiting.
    pub(super) fn step_sites(
        &mut self,
        now: Duration,
        update: &UpdateInfo,
        all: &SitesUpdateInfo,
    ) -> Result<Option<State>, NotRunning> {
        let (app, text) = (self.app.clone(), shown(&update.text));
        if matches!(update.state, UpdateState::Updating | UpdateState::Other(_)) {
            // The pilots and the others each have the whole time.
            let is_late = self.is_over(
                now,
                self.since_arrival(now) >= self.deadline.saturating_mul(2) + START_TIMEOUT,
            );
            let (reported, at) = self.progress;
            if update.proven != reported && (reported == 0 || now >= at + PROGRESS_INTERVAL) {
                self.progress = (update.proven, now);
                eprintln!("wattle: {app}: {text}");
            }
            self.updating = now;
            let seconds = now.as_secs();
            return if is_late {
                Err(NotRunning::StillUpdating { app, text, seconds })
            } else {
                Ok(None)
            };
        }
        let waited = now.saturating_sub(self.updating);
        let sites = || all.sites.iter().filter(|site| site.selected && site.reachable);
        let failed: Vec<_> = failed(all).collect();
        if let Some(first) = failed.first() {
            // The failure may yet hold up the sites that have not begun.
            let behind = all.sites.iter().filter(|site| site.selected && !runs_version(site));
            let is_alone = behind.count() == 1 && !is_held(all);
            let only = first.name.as_ref().filter(|_| is_alone);
            let only =
                only.map(|site| format!(" --only {}", word(&format!("{}={site}", all.label))));
            let retry = format!("{}{}", self.command, only.unwrap_or_default());
            return Err(NotRunning::FailedAtSites {
                app,
                sites: lines(&failed),
                rest: rest(all),
                retry,
            });
        }
        let lacking = sites().filter(|site| match site.state {
            _ if runs_version(site) => !site.serves,
            _ => site.state == SiteUpdateState::Failing,
        });
        let lacking: Vec<_> = lacking.collect();
        if !lacking.is_empty() {
            let is_hopeless = waited > OBSTACLE_PATIENCE
                && !self.may_resume(now)
                && lacking.iter().any(|one| one.why.is_some());
            if is_hopeless || self.is_start_over(now) {
                return Err(NotRunning::NotAtSites { app, sites: lines(&lacking) });
            }
            return Ok(None);
        }
        let runs =
            all.unplaced.is_empty() && sites().any(runs_version) && !sites().any(lacks_values);
        match update.state {
            UpdateState::Stopped | UpdateState::RolledBack
                if self.is_over(now, waited > SETTLE_TIME) =>
            {
                Err(NotRunning::Held { app, text })
            }
            UpdateState::Stopped | UpdateState::RolledBack => Ok(None),
            UpdateState::Paused if !self.pause => {
                Err(NotRunning::Paused { app, text, command: self.command.clone() })
            }
            _ if !runs || is_scheduled(update) => Ok(Some(State::Declared)),
            UpdateState::Paused => Ok(Some(State::Paused)),
            _ => Ok(Some(State::Running)),
        }
    }
}

/// The sites that the command waits for, and at which the version has failed.
pub(super) fn failed(all: &SitesUpdateInfo) -> impl Iterator<Item = &SiteUpdateInfo> {
    all.sites.iter().filter(|site| site.selected && site.reachable && has_failed(site))
}

/// Whether the update waits for the maintenance window of a reachable site, or of a pilot.
pub(super) fn is_scheduled(update: &UpdateInfo) -> bool {
    let sites = || update.sites.iter().flat_map(|all| &all.sites);
    sites().any(|site| site.reachable && site.switch.is_some())
        || (update.state == UpdateState::Scheduled
            && sites().any(|site| site.state == SiteUpdateState::Waiting))
}

/// Notes about the sites that do not run `version`, and the components without nodes. `command` continues an update.
pub(super) fn notes(all: &SitesUpdateInfo, version: Option<u64>, command: &str) -> Vec<String> {
    let version = version.map_or("this version".into(), |number| format!("version {number}"));
    let silent = all.sites.iter().filter(|site| site.selected && !site.reachable);
    let silent: Vec<_> = silent.filter(|site| !runs_version(site) && !lacks_values(site)).collect();
    let note = |site: &&SiteUpdateInfo| {
        let since = site.last_contact.map(|at| format!(" since {}", rfc3339(at)));
        let then = match &site.why {
            Some(why) if has_failed(site) => format!("{version} has failed there: {}", shown(why)),
            _ if all.has_window && site.offline => {
                format!("it takes {version} in a maintenance window after its next bundle")
            }
            _ if all.has_window => {
                format!("it takes {version} in a maintenance window once it has it")
            }
            _ if site.offline => format!("it takes {version} with its next bundle"),
            _ => format!("it takes {version} when it returns"),
        };
        if site.offline {
            return format!("{} is offline; {then}", shown(site.title()));
        }
        format!("{}: no contact{}; {then}", shown(site.title()), since.unwrap_or_default())
    };
    let mut notes: Vec<String> = silent.iter().take(MAX_LINES).map(note).collect();
    if silent.len() > MAX_LINES {
        notes.push(format!("no contact with {} more sites", silent.len() - MAX_LINES));
    }
    notes.extend(value_notes(all, &version));
    notes.extend(window_notes(all, &version, command));
    notes.extend(all.unplaced.iter().map(|(name, labels)| {
        format!("`{name}` does not run yet: it waits for nodes with {}", shown(labels))
    }));
    if all.partial {
        notes.push(
            "this node knows only its own site and the central ones; for the other sites, \
            run `wattle status` at a central site, such as the office"
                .into(),
        );
    }
    let excluded = all.sites.iter().filter(|site| site.state == SiteUpdateState::Excluded).count();
    if excluded > 0 {
        let sites = all.sites.len();
        notes.push(format!(
            "{excluded} of {sites} sites keep their version; to update them: {command}"
        ));
    }
    notes
}

/// Notes about the reachable sites that wait for a maintenance window: their own, or that of a pilot.
fn window_notes(all: &SitesUpdateInfo, version: &str, command: &str) -> Vec<String> {
    let mut by_time = BTreeMap::<_, Vec<&str>>::new();
    for site in all.sites.iter().filter(|site| site.reachable) {
        if let Some(switch) = &site.switch {
            by_time.entry((switch.at, &switch.text)).or_default().push(site.title());
        }
    }

    let note = |((_, text), sites): (&(Option<u64>, &String), &Vec<&str>)| {
        let more = match sites.len().saturating_sub(MAX_LINES) {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let names: Vec<&str> = sites.iter().copied().take(MAX_LINES).collect();
        shown(&format!("{}{more}: {text}", names.join(", ")))
    };
    let mut notes: Vec<String> = by_time.iter().take(MAX_LINES).map(note).collect();
    let later: usize = by_time.values().skip(MAX_LINES).map(Vec::len).sum();
    if later > 0 {
        notes.push(format!("{later} more sites switch later"));
    }

    let behind = all.sites.iter().filter(|site| site.state == SiteUpdateState::Waiting).count();
    if all.has_window && behind > 0 {
        let sites = all.sites.len();
        notes.push(format!(
            "{behind} of {sites} sites wait for the pilots, and then for their own window"
        ));
    }
    if !notes.is_empty() {
        notes.push(format!(
            "{version} does not run there yet; to switch without waiting: {command} --now"
        ));
    } else if behind > 0 {
        let sites = all.sites.len();
        notes.push(format!(
            "{behind} of {sites} sites take {version} by themselves, once the pilots have finished their run; for its progress, see: wattle app ls"
        ));
    }
    notes
}

/// Notes about the sites that lack a value for `version`, or run it without their new values.
fn value_notes(all: &SitesUpdateInfo, version: &str) -> Vec<String> {
    let note = |site: &SiteUpdateInfo| {
        let (title, why) = (site.title(), site.why.as_deref().unwrap_or_default());
        match site.state {
            SiteUpdateState::LacksValues => {
                Some(format!("{title} does not run {version} yet, and {why}"))
            }
            SiteUpdateState::LostValues => Some(format!("{title} {why}")),
            SiteUpdateState::ValuesRolledBack => Some(format!(
                "{title} runs {version} with its previous values, because the new ones have failed: {why}"
            )),
            _ => None,
        }
    };
    let mut notes: Vec<String> =
        all.sites.iter().filter_map(note).map(|note| shown(&note)).collect();
    let more = notes.split_off(notes.len().min(MAX_LINES)).len();
    if more > 0 {
        notes.push(format!("{more} more sites lack values or have bad ones; see: wattle status"));
    }
    notes
}

fn runs_version(site: &SiteUpdateInfo) -> bool {
    matches!(
        site.state,
        SiteUpdateState::Done | SiteUpdateState::ValuesRolledBack | SiteUpdateState::LostValues
    )
}

fn lacks_values(site: &SiteUpdateInfo) -> bool {
    site.state == SiteUpdateState::LacksValues
}

fn has_failed(site: &SiteUpdateInfo) -> bool {
    matches!(site.state, SiteUpdateState::RolledBack | SiteUpdateState::Stopped)
}

/// Whether a pilot keeps the version from any site.
fn is_held(all: &SitesUpdateInfo) -> bool {
    let is_held = |state: &SiteUpdateState| {
        matches!(state, SiteUpdateState::Withheld | SiteUpdateState::Waiting)
    };
    all.sites.iter().any(|site| is_held(&site.state))
}

/// The effect of a failure on the other sites, as a line.
fn rest(all: &SitesUpdateInfo) -> String {
    let done: Vec<_> = all.sites.iter().filter(|site| runs_version(site)).collect();
    let held = if all.halted {
        "no further site takes it; "
    } else if is_held(all) {
        "it failed at a pilot, so the other sites keep their version; "
    } else {
        ""
    };
    match done.as_slice() {
        [] => format!("{held}it runs at no site"),
        [only] if only.name.is_none() => format!("{held}only its shared components run"),
        _ => format!("{held}it runs at {} of {} sites", done.len(), all.sites.len()),
    }
}

/// A line for each of the first sites, with its state and the reason.
fn lines(sites: &[&SiteUpdateInfo]) -> String {
    let line = |site: &&SiteUpdateInfo| {
        let state = match site.state {
            SiteUpdateState::RolledBack => "rolled back",
            SiteUpdateState::Stopped => "stopped without a rollback",
            _ if site.why.is_some() => "can't start, and keeps trying",
            _ => "its nodes do not report this version yet",
        };
        let why = site.why.as_ref().map(|why| format!(": {}", shown(why))).unwrap_or_default();
        format!("\n  {}: {state}{why}", shown(site.title()))
    };
    let mut lines: String = sites.iter().take(MAX_LINES).map(line).collect();
    if sites.len() > MAX_LINES {
        lines += &format!("\n  and {} more sites", sites.len() - MAX_LINES);
    }
    lines
}

/// An argument as an operator types it.
fn word(text: &str) -> String {
    wattle_mesh_core::roster::quoted(&shown(text))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The verdict on an update in `state` after `seconds`, and its notes. A site is its name, its state, and
    /// whether it is reachable.
    fn verdict(
        state: &str,
        sites: &[(&str, &str, bool)],
        seconds: u64,
    ) -> (Result<Option<State>, String>, String) {
        let unplaced = if sites.is_empty() { json!({ "till": "role=till" }) } else { json!({}) };
        let sites = sites.iter().map(|(name, state, reachable)| {
            let why = ["went-back", "failing"].contains(state).then_some("503");
            json!({
                "name": (!name.is_empty()).then_some(name), "state": state, "why": why,
                "reachable": reachable, "last_contact": 0,
                "switch": (*state == "scheduled").then(|| json!({ "at": 5, "zone": "UTC", "text": "switches tonight" })),
                "selected": *state != "excluded", "serves": *state == "done",
            })
        });
        let sites =
            json!({ "label": "cell", "sites": sites.collect::<Vec<_>>(), "unplaced": unplaced });
        let update =
            json!({ "state": state, "text": state, "proven": 0, "nodes": 2, "sites": sites });
        let update: UpdateInfo = serde_json::from_value(update).unwrap();
        let (all, deadline) = (update.sites.as_ref().unwrap(), Duration::from_secs(600));
        let mut watch =
            Watch::new("chain".parse().unwrap(), "again".into(), None, state == "paused", deadline);
        let verdict = watch.step_sites(Duration::from_secs(seconds), &update, all);
        (verdict.map_err(|error| error.to_string()), notes(all, Some(3), "again").join("\n"))
    }

    #[test]
    fn sites_without_contact_are_named_and_not_waited_for() {
        let (state, notes) =
            verdict("partial", &[("north", "done", true), ("south", "not-seen", false)], 0);
        assert_eq!(state, Ok(Some(State::Running)));
        assert!(notes.starts_with("south: no contact since 1970"), "{notes}");
        assert!(notes.ends_with("; it takes version 3 when it returns"), "{notes}");
        let (state, _) = verdict("partial", &[("south", "not-seen", false)], 0);
        assert_eq!(state, Ok(Some(State::Declared)), "no site is known to run it");
    }

    #[test]
    fn a_version_that_waits_for_a_window_is_only_declared() {
        let sites =
            [("east", "scheduled", true), ("north", "done", true), ("south", "scheduled", true)];
        let (state, notes) = verdict("scheduled", &sites, 0);
        assert_eq!(state, Ok(Some(State::Declared)));
        assert!(notes.starts_with("east, south: switches tonight\n"), "{notes}");
        assert!(notes.ends_with("again --now"), "{notes}");
    }

    #[test]
    fn a_version_is_only_declared_while_a_site_lacks_a_value() {
        let (state, notes) =
            verdict("partial", &[("north", "done", true), ("south", "lacks-values", true)], 0);
        assert_eq!(state, Ok(Some(State::Declared)));
        assert!(notes.starts_with("south does not run version 3 yet"), "{notes}");
    }

    #[test]
    fn a_failure_at_a_reachable_site_is_an_error_with_the_site_and_the_reason() {
        let sites = [("north", "done", true), ("south", "went-back", true)];
        assert_eq!(verdict("updating", &sites, 5).0, Ok(None));
        let error = verdict("partial", &sites, 0).0.unwrap_err();
        assert!(error.contains("south: rolled back: 503"), "{error}");
        assert!(error.ends_with("again --only cell=south"), "{error}");
        let sites = [("north", "went-back", true), ("south", "withheld", true)];
        let error = verdict("went-back", &sites, 0).0.unwrap_err();
        assert!(error.contains("at a pilot") && error.ends_with(": again"), "{error}");
        let sites = [("", "done", true), ("north", "went-back", true)];
        let error = verdict("partial", &sites, 0).0.unwrap_err();
        assert!(error.contains("only its shared components run; fix the cause"), "{error}");
        let sites = [("north", "failing", true)];
        assert_eq!(verdict("partial", &sites, 5).0, Ok(None));
        assert!(verdict("partial", &sites, 16).0.unwrap_err().contains("north: can't start"));
    }

    #[test]
    fn an_update_that_waits_is_no_success_unless_that_was_asked_for() {
        let sites = [("north", "not-seen", false), ("south", "waiting", true)];
        assert_eq!(verdict("stopped", &sites, 1).0, Ok(None));
        verdict("stopped", &sites, 4).0.unwrap_err();
        verdict("updating", &sites, 1300).0.unwrap_err();
        let (state, notes) =
            verdict("paused", &[("north", "done", true), ("south", "excluded", true)], 0);
        assert_eq!(state, Ok(Some(State::Paused)));
        assert_eq!(notes, "1 of 2 sites keep their version; to update them: again");
        let (state, notes) = verdict("partial", &[], 0);
        assert_eq!(state, Ok(Some(State::Declared)));
        assert_eq!(notes, "`till` does not run yet: it waits for nodes with role=till");
    }
}

//! The programs of one node: the installed one, a release that has proven itself, and one on trial.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::record::{Hlc, ReleaseFile, ReleaseVersion, Upgrade, UpgradeState};

use crate::time::Time;

/// Maximum number of starts of one trial. The first power cut may be chance; the program may have caused the second.
const MAX_STARTS: u32 = 2;

/// Maximum length of the reason for a failure, in characters.
const MAX_REASON_CHARS: usize = 400;

/// The state that a node and its launcher share on disk. They may be of different versions, so fields can only be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Programs {
    /// The version of the installed program at the last start.
    installed: Option<ReleaseVersion>,
    current: Option<Release>,
    trial: Option<Trial>,
    /// The last upgrade that was rolled back, and the reason.
    failure: Option<(Hlc, String)>,
}

/// A release whose program is on the node's disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// Its version.
    pub version: ReleaseVersion,
    /// The digest of the signed artifact.
    pub digest: Digest,
    /// The digest of the program in it.
    pub checksum: Digest,
}

/// The trial of a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The upgrade that it belongs to.
    pub upgrade: Hlc,
    /// The release on trial.
    pub release: Release,
    /// The version that ran before it.
    pub fallback: ReleaseVersion,
    /// The node's work before the switch.
    pub baseline: Baseline,
    /// The time for which the program must be healthy, in seconds.
    pub healthy_seconds: u32,
    /// The time from its start within which it must have proven itself, in seconds.
    pub deadline_seconds: u32,
    /// The number of times that it was started.
    pub starts: u32,
    /// The program's last report of what its proof lacks.
    pub obstacle: Option<String>,
}

/// The work of a node, which a new program must resume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Baseline {
    /// Whether it was connected to another node. A lone node has nobody to rejoin.
    pub had_peers: bool,
    /// The components and providers that it served without a failure.
    pub served: BTreeSet<ComponentId>,
}

/// The facts about a running node that decide whether an upgrade concerns it.
#[derive(Debug, Clone)]
pub struct UpgradingNode {
    /// The version that it runs.
    pub version: ReleaseVersion,
    /// The artifact of its program; `None` for the installed one.
    pub digest: Option<Digest>,
    /// Its processor.
    pub processor: &'static str,
    /// Whether its owner has turned upgrades off.
    pub is_opted_out: bool,
}

/// The part of a node in an upgrade.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// It is to switch to this program.
    Due(ReleaseFile),
    /// It does no more, perhaps with a reason.
    Final(UpgradeState, Option<String>),
}

/// The timer of a trial, which starts over whenever the program is unhealthy.
#[derive(Debug, Default)]
pub struct Proof {
    healthy_since: Option<Time>,
}

impl Programs {
    /// Chooses the release for a start of the node; `None` for the installed program. Save the state before starting it.
    pub fn launch(&mut self, installed: &ReleaseVersion, is_opted_out: bool) -> Option<Release> {
        // An unchanged program stays replaced, even by an earlier version: an admin has forced that.
        if self.installed.replace(installed.clone()).is_some_and(|before| before != *installed) {
            self.current.take_if(|current| current.version <= *installed);
            self.trial.take_if(|trial| trial.release.version <= *installed);
        }
        if is_opted_out {
            self.trial = None;
            return None;
        }
        match &mut self.trial {
            Some(trial) if trial.starts < MAX_STARTS => {
                (trial.starts, trial.obstacle) = (trial.starts + 1, None);
                return Some(trial.release.clone());
            }
            Some(_) => self.fail(&format!("its trial was interrupted {MAX_STARTS} times")),
            None => {}
        }
        self.current.clone()
    }

    /// The part of `node` in the upgrade `id`.
    pub fn standing(&self, node: &UpgradingNode, id: Hlc, upgrade: &Upgrade) -> Standing {
        let program = upgrade.program(node.processor);
        let is_done = if upgrade.is_forced && !node.is_opted_out {
            program.is_some_and(|program| Some(program.digest) == node.digest)
        } else {
            node.version == upgrade.version
                || (node.version > upgrade.version && !upgrade.is_forced)
        };
        match (self.failure(id), program) {
            _ if is_done => Standing::Final(UpgradeState::Done, None),
            _ if node.is_opted_out => Standing::Final(UpgradeState::OptedOut, None),
            (Some(why), _) => Standing::Final(UpgradeState::RolledBack, Some(why.into())),
            (None, Some(program)) => Standing::Due(program),
            (None, None) => {
                let why = format!("the release has no program for {}", node.processor);
                Standing::Final(UpgradeState::Unable, Some(why))
            }
        }
    }

    /// Begins a trial, which the next launch starts.
    pub fn begin(&mut self, trial: Trial) {
        // Launches don't record the installed version while it runs the node.
        self.installed.take_if(|_| self.current.is_none());
        self.trial = Some(trial);
    }

    /// Records what the proof lacks, as the reason for a rollback at the deadline.
    pub fn note_obstacle(&mut self, obstacle: &str) {
        if let Some(trial) = &mut self.trial {
            trial.obstacle = Some(obstacle.into());
        }
    }

    /// Ends the trial, and keeps its release.
    pub fn prove(&mut self) {
        if let Some(trial) = self.trial.take() {
            (self.current, self.failure) = (Some(trial.release), None);
        }
    }

    /// Ends the trial with a rollback.
    pub fn fail(&mut self, why: &str) {
        if let Some(trial) = self.trial.take() {
            let why = format!("{} failed: {why}", trial.release.version);
            self.failure = Some((trial.upgrade, why.chars().take(MAX_REASON_CHARS).collect()));
        }
    }

    /// Forgets the last rollback, so that its upgrade is tried again.
    pub fn forget_failure(&mut self) {
        self.failure = None;
    }

    /// Gives up a release that can't be started. A trial of it has failed.
    pub fn discard(&mut self, release: &Release, why: &str) {
        if self.trial.as_ref().is_some_and(|trial| trial.release == *release) {
            self.fail(why);
        } else {
            self.current.take_if(|current| current == release);
        }
    }

    /// The trial, if one has begun and not ended.
    pub fn trial(&self) -> Option<&Trial> {
        self.trial.as_ref()
    }

    /// The version that a rollback would start, during a trial. The installed program may have changed since that began.
    pub fn fallback(&self) -> Option<&ReleaseVersion> {
        let trial = self.trial.as_ref()?;
        let current = self.current.as_ref().map(|current| &current.version);
        Some(current.or(self.installed.as_ref()).unwrap_or(&trial.fallback))
    }

    /// The releases whose programs must stay on the disk.
    pub fn releases(&self) -> impl Iterator<Item = &Release> {
        self.current.iter().chain(self.trial.iter().map(|trial| &trial.release))
    }

    /// The reason why the upgrade `id` was rolled back, if it was.
    pub fn failure(&self, id: Hlc) -> Option<&str> {
        self.failure.as_ref().filter(|(failed, _)| *failed == id).map(|(_, why)| why.as_str())
    }
}

impl Proof {
    /// Notes the program's health, and returns whether it has proven itself.
    pub fn observe(&mut self, now: Time, trial: &Trial, is_healthy: bool) -> bool {
        self.healthy_since = is_healthy.then(|| self.healthy_since.unwrap_or(now));
        let needed = Duration::from_secs(trial.healthy_seconds.into());
        self.healthy_since.is_some_and(|since| now.since(since) >= needed)
    }
}

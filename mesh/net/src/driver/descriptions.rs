//! Saves the members' [`Descriptions`], and tells the neighbours of the absent ones.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use wattle_contracts::id::Labels;
use wattle_contracts::wire::RELEASE_0_3;
use wattle_mesh_core::roster::Descriptions;
use wattle_mesh_core::time::Time;

use super::Driver;
use crate::BackgroundFile;
use crate::view::NodeStatus;

/// Interval at which changes are saved and told.
const INTERVAL: Duration = Duration::from_secs(1);

/// Time after the start in which the neighbours are still being met, and so don't count as absent.
const MEETING_TIME: Duration = Duration::from_secs(2);

/// `members` in the node's data folder.
#[derive(Debug)]
pub(super) struct DescriptionsFile {
    file: Option<BackgroundFile>,
    next_check: Time,
    /// The absent members, as this node adds them to its own labels.
    pub(super) told: Labels,
}

impl DescriptionsFile {
    pub(super) fn new(data: Option<&Path>) -> Self {
        let file = data.map(|data| BackgroundFile::new(data.join("members")));
        Self { file, next_check: Time::ZERO, told: Labels::new() }
    }

    /// Blocks until the saved descriptions are written.
    pub(super) fn flush(&self) {
        self.file.iter().for_each(BackgroundFile::flush);
    }

    /// Loads the saved descriptions. Without them, the summaries and the neighbours have most.
    pub(super) fn read(&self) -> Descriptions {
        let read = match self.file.as_ref().map(|file| fs::read(file.path())) {
            Some(Ok(json)) => serde_json::from_slice(&json).map_err(|error| error.to_string()),
            Some(Err(error)) if error.kind() != ErrorKind::NotFound => Err(error.to_string()),
            _ => Ok(Descriptions::default()),
        };
        read.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to load the names of the members");
            Descriptions::default()
        })
    }
}

impl Driver {
    /// Saves and tells the descriptions, if that is due.
    pub(super) fn update_descriptions(&mut self, now: Time) {
        if now < self.descriptions_file.next_check {
            return;
        }
        self.descriptions_file.next_check = now.plus(INTERVAL);
        self.save_descriptions();

        let told = self.absent_members(now);
        if told != self.descriptions_file.told {
            self.descriptions_file.told = told;
            self.publish_about();
        }
    }

    /// Saves the descriptions if they have changed.
    pub(super) fn save_descriptions(&self) {
        let rights = self.registry.rights();
        let view = self.view.borrow().clone();
        // The description of a revoked member may be all that names its site.
        let is_member = |node| rights.is_recorded(node) || view.node(node).is_some();
        let mut descriptions = self.registry.descriptions();
        let is_changed = descriptions.take_changes(is_member);
        let changes = is_changed.then(|| serde_json::to_vec(&*descriptions).ok()).flatten();
        drop(descriptions);
        if let Some((file, json)) = self.descriptions_file.file.as_ref().zip(changes) {
            file.save(json);
        }
    }

    /// The labels that describe the absent members of a cell without a summary.
    fn absent_members(&self, now: Time) -> Labels {
        if self.machine.has_own_summary() || now.elapsed() < MEETING_TIME {
            return Labels::new();
        }
        // An older release would show them as a label of this node.
        if self.view.borrow().alive().any(|node| node.reads < RELEASE_0_3) {
            return Labels::new();
        }

        let rights = self.registry.rights();
        let is_absent = |node| {
            let status = self.machine.status(node);
            !matches!(status, Some(NodeStatus::Alive | NodeStatus::Suspect))
                && rights.is_on_roster(node)
        };
        self.registry.descriptions().tell(self.cell_directory.own(), is_absent)
    }
}

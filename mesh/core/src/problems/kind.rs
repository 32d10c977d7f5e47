//! The kinds of problems, each with its patience and its advice.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, CellName, NodeId};
use wattle_contracts::record::StoreSite;

use crate::membership::duplicates;
use crate::roster::quoted;

/// Declares the enum together with its list and its names, so that none of them can lack a kind.
macro_rules! problem_kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal,)*) => {
        /// A kind of problem.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum ProblemKind {
            $($(#[$doc])* #[serde(rename = $name)] $kind,)*
        }

        impl ProblemKind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// Its name in ids. Silences and the rules of other tools depend on it, so it never changes.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }
        }
    };
}

problem_kinds! {
    /// No node of a connected site responds, or an open site has none left.
    SiteSilent = "site-silent",
    /// The last bundle of an offline site is older than expected.
    SiteOverdue = "site-overdue",
    /// Two live nodes of a site don't reach each other.
    SiteSplit = "site-split",
    /// A node does not respond, while its site does.
    NodeDown = "node-down",
    /// A component or provider fails, or lacks something that it needs.
    AppFailing = "app-failing",
    /// A route, subscription or timer keeps failing.
    HandlerFailing = "handler-failing",
    /// A component or store has been starting for too long.
    StuckStarting = "stuck-starting",
    /// No machine has the labels that a component or provider needs.
    NoMachine = "no-machine",
    /// A site or a node lacks a value that an app needs.
    MissingValue = "missing-value",
    /// A new version or new values were rolled back, or can't start.
    UpdateFailed = "update-failed",
    /// A site can't switch in its maintenance window.
    UpdateStuck = "update-stuck",
    /// A node has rolled the upgrade of Wattle back, or can't run the release.
    UpgradeFailed = "upgrade-failed",
    /// A store or a component has fewer working replicas than it asks for.
    LostRedundancy = "lost-redundancy",
    /// A replicated store reaches no majority.
    NoQuorum = "no-quorum",
    /// A store has no usable home, or two.
    StoreWithoutHome = "store-without-home",
    /// A store has a second history.
    TwoHistories = "two-histories",
    /// Messages have waited too long.
    Backlog = "backlog",
    /// Messages are parked.
    ParkedMessages = "parked-messages",
    /// An inbox has lost messages for good.
    LostMessages = "lost-messages",
    /// A node has found damage in its data.
    DamagedData = "damaged-data",
    /// A node's disk is nearly or completely full.
    LowDisk = "low-disk",
    /// A node's clock is wrong.
    WrongClock = "wrong-clock",
    /// A history or a read-only copy gets no changes, or has failed its trial restore.
    StaleHistory = "stale-history",
    /// A gateway can't serve at its site's address.
    SiteAddress = "site-address",
    /// A site's HTTPS certificate is missing or expires soon.
    HttpsCertificate = "https-certificate",
    /// A node's certificate has expired, or should have been renewed.
    Certificate = "certificate",
    /// A node's right to renew certificates ends soon, or has ended.
    Renewer = "renewer",
    /// Two nodes run with one key.
    DuplicateKey = "duplicate-key",
    /// Other members refuse this node.
    Refused = "refused",
    /// A webhook does not get its alerts.
    AlertsFailing = "alerts-failing",
}

/// The place at which the cause of a problem lies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    /// The site, unless all sites share the cause.
    pub site: Option<StoreSite>,
    /// The app, if the cause is in one.
    pub app: Option<AppName>,
    /// The node, if the cause is a machine.
    pub node: Option<NodeId>,
}

impl ProblemKind {
    /// The advice for a problem of this kind at `subject`, with its command.
    pub fn advice(self, subject: &Subject) -> String {
        let app = subject.app.as_ref().map_or("APP", AppName::as_str);
        let node = subject.node.map_or_else(|| "NODE".into(), |node| node.to_string());
        let short = subject.node.map_or_else(|| "NODE".into(), |node| node.short());
        let site = subject.site.as_ref().filter(|site| !is_default(site));
        let site = site.map(|site| quoted(&format!("{}={}", site.label, site.value)));
        let flag = site.as_ref().map(|site| format!(" --site {site}")).unwrap_or_default();
        let status = format!("wattle status {app}{flag}");

        match self {
            Self::SiteSilent => "check its line and its power; see: wattle help no-contact".into(),
            Self::SiteOverdue => "fetch a stick from there; see: wattle bundle status".into(),
            Self::SiteSplit => {
                "check the site's network; if the machines are in different places, give each \
                 place its own label `cell`; see: wattle node ls"
                    .into()
            }
            Self::NodeDown => {
                "start it; if it is gone for good, see: wattle help dead-machine".into()
            }
            Self::AppFailing | Self::HandlerFailing => format!("read the error: {status}"),
            Self::StuckStarting => format!("see what it waits for: {status}"),
            Self::NoMachine => format!("give a machine the labels that this names: {status}"),
            Self::MissingValue => format!("set the values that this names: {status}"),
            Self::UpdateFailed => {
                format!("read the reason: {status}; see: wattle help failed-update")
            }
            Self::UpdateStuck => format!("check the site's window and clock: {status}"),
            Self::UpgradeFailed => {
                "read the reason: wattle mesh upgrade status; then repeat the upgrade, or withdraw \
                 it: wattle mesh upgrade cancel"
                    .into()
            }
            Self::LostRedundancy => format!("add or repair the machines that it lacks: {status}"),
            Self::NoQuorum => "bring its voters back; see: wattle help no-quorum".into(),
            Self::StoreWithoutHome => {
                "give it one home; see: wattle help store-without-home".into()
            }
            Self::TwoHistories => "choose one; see: wattle help two-histories".into(),
            Self::Backlog => "see why they wait: wattle message outbox".into(),
            Self::ParkedMessages => "retry or drop them: wattle message outbox parked".into(),
            Self::LostMessages => {
                "see wattle message outbox, repair the app's data, then run wattle message \
                 outbox dismiss GROUP"
                    .into()
            }
            Self::DamagedData => "run wattle store check; see: wattle help damaged-data".into(),
            Self::LowDisk => {
                "delete other files on the disk of the data folder; wattle store ls shows the \
                 size of each store; see: wattle help full-disk"
                    .into()
            }
            Self::WrongClock => {
                "set the time (timedatectl set-ntp true, or timedatectl set-time); see: \
                 wattle help wrong-clock"
                    .into()
            }
            Self::StaleHistory => "read the reason: wattle store history APP/STORE".into(),
            Self::SiteAddress | Self::HttpsCertificate => {
                format!("read the reason: wattle site gateways{flag}")
            }
            Self::Certificate => format!(
                "renew it (see: wattle help expired-certificate): with the mesh's key, run wattle mesh renew {node}"
            ),
            Self::Renewer => format!(
                "extend it with the mesh's key (wattle mesh renewer {short}), or withdraw it (wattle access \
                 revoke renewer/{short})"
            ),
            Self::DuplicateKey => duplicates::REMEDY.into(),
            Self::Refused => "read the reason on that machine: wattle doctor".into(),
            Self::AlertsFailing => "read the reason: wattle alert ls".into(),
        }
    }

    /// The time for which a problem must last before it has started.
    pub(super) fn hold(self) -> Duration {
        Duration::from_secs(match self {
            // Longer than the compiler's timeout.
            Self::StuckStarting | Self::LostRedundancy => 600,
            // Apps are often deployed shortly before their machines and values arrive.
            Self::NoMachine | Self::MissingValue => 300,
            Self::SiteSplit | Self::Refused | Self::AlertsFailing => 30,
            Self::SiteSilent | Self::NodeDown | Self::NoQuorum | Self::WrongClock => 20,
            _ => 5,
        })
    }

    /// The time for which a problem that does not flap must be gone before it has ended.
    pub(super) fn end_hold(self) -> Duration {
        // A node that has restarted takes minutes to announce that again.
        Duration::from_secs(if self == Self::StaleHistory { 600 } else { 20 })
    }

    /// Whether every deployment passes through it.
    pub(super) fn is_routine(self) -> bool {
        matches!(self, Self::StuckStarting | Self::LostRedundancy)
    }

    /// Whether it is a lack of contact, which a node also has with all others while it starts.
    pub(super) fn is_absence(self) -> bool {
        matches!(self, Self::SiteSilent | Self::NodeDown)
    }

    /// Whether only news from its site or node tells of it. The others follow from records.
    pub(super) fn needs_contact(self) -> bool {
        !matches!(
            self,
            Self::SiteSilent
                | Self::UpgradeFailed
                | Self::Certificate
                | Self::Renewer
                | Self::AlertsFailing
        )
    }
}

/// Whether `site` is that of a mesh without sites, which needs no mention.
pub(super) fn is_default(site: &StoreSite) -> bool {
    site.label == CellName::LABEL && site.value == CellName::DEFAULT
}

//! States that are one word in JSON. A word of another version is kept, and is shown and serialized unchanged.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use wattle_mesh_core::health::ServiceState;
use wattle_mesh_core::links::Origin;
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::membership::reach::Seen;

/// Defines an enum of words, with the variant `Other` for all unknown ones.
macro_rules! open_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
            /// A value that this version does not know.
            Other(String),
        }

        impl $name {
            /// The word in JSON and on the screen.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $word,)+
                    Self::Other(word) => word,
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let word = String::deserialize(deserializer)?;
                Ok(match word.as_str() {
                    $($word => Self::$variant,)+
                    _ => Self::Other(word),
                })
            }
        }
    };
}

open_enum! {
    /// The membership status of a node.
    MemberStatus {
        /// It is responding.
        Alive = "alive",
        /// It stopped responding a moment ago.
        Suspect = "suspect",
        /// It has not responded for a while.
        Unreachable = "unreachable",
        /// It has announced that it leaves.
        Left = "left",
        /// It is across an air gap.
        Offline = "offline",
    }
}

impl From<NodeStatus> for MemberStatus {
    fn from(value: NodeStatus) -> Self {
        match value {
            NodeStatus::Alive => Self::Alive,
            NodeStatus::Suspect => Self::Suspect,
            NodeStatus::Unreachable => Self::Unreachable,
            NodeStatus::Left => Self::Left,
        }
    }
}

open_enum! {
    /// The state of an app at a site.
    HealthState {
        /// Every component runs, and has what it needs.
        Serving = "serving",
        /// A component can't run, or something that it needs is unreachable or fails.
        Failing = "failing",
        /// No node of the site is reachable, so its state is unknown.
        NoContact = "no-contact",
        /// A component or store is about to start.
        Starting = "starting",
        /// No machine has the labels of a component or provider.
        Waiting = "waiting",
        /// The site is across an air gap, and its last bundle tells what it ran.
        Offline = "offline",
    }
}

impl HealthState {
    /// Whether no node of the site can be asked.
    pub fn is_silent(&self) -> bool {
        matches!(self, Self::NoContact | Self::Offline)
    }
}

impl From<ServiceState> for HealthState {
    fn from(value: ServiceState) -> Self {
        match value {
            ServiceState::Serving => Self::Serving,
            ServiceState::Failing => Self::Failing,
            ServiceState::NoContact => Self::NoContact,
            ServiceState::Starting => Self::Starting,
            ServiceState::Waiting => Self::Waiting,
            ServiceState::Offline => Self::Offline,
        }
    }
}

open_enum! {
    /// The way in which one node reaches another.
    Reachability {
        /// They are connected.
        Direct = "direct",
        /// Calls go through a third node.
        Relayed = "relayed",
        /// Packets arrive in only one direction.
        OneWay = "one-way",
        /// The other node is reported alive, but there is no connection.
        HeardOf = "heard-of",
        /// The other node stopped responding a moment ago.
        Suspect = "suspect",
        /// The other node has not responded for a while.
        Unreachable = "unreachable",
        /// The other node has announced that it leaves.
        Left = "left",
    }
}

impl From<Seen> for Reachability {
    fn from(value: Seen) -> Self {
        match value {
            Seen::Direct { .. } => Self::Direct,
            Seen::Relayed => Self::Relayed,
            Seen::OneWay => Self::OneWay,
            Seen::Heard => Self::HeardOf,
            Seen::Suspect => Self::Suspect,
            Seen::Unreachable => Self::Unreachable,
            Seen::Left => Self::Left,
        }
    }
}

open_enum! {
    /// The state of an app's update.
    UpdateState {
        /// The new version is being rolled out.
        Updating = "updating",
        /// The update waits for the operator before its next wave.
        Paused = "paused",
        /// The new version runs everywhere.
        Done = "done",
        /// The new version has failed, and the previous one runs again.
        RolledBack = "went-back",
        /// The update has failed without a rollback, or waits for nodes.
        Stopped = "stopped",
        /// All reachable sites have finished, but one has rolled back, is unreachable, or has no nodes yet.
        Partial = "partial",
    }
}

open_enum! {
    /// The state of an app's newest version at one site.
    SiteUpdateState {
        /// The site waits until the pilots have proven it.
        Waiting = "waiting",
        /// It has failed at a pilot, so the site does not take it.
        Withheld = "withheld",
        /// The operator has confined it to other sites.
        Excluded = "excluded",
        /// The site may take it, but has reported nothing yet.
        NotSeen = "not-seen",
        /// It is on trial there.
        Updating = "updating",
        /// The site runs it.
        Done = "done",
        /// It has failed there, and the site runs its own previous version again.
        RolledBack = "went-back",
        /// It has failed there, without a rollback.
        Stopped = "stopped",
        /// It can't start there, and the site keeps trying.
        Failing = "failing",
    }
}

open_enum! {
    /// The outcome of a timer's run.
    TimerOutcome {
        /// The call has not ended yet.
        Running = "running",
        /// The call has succeeded.
        Done = "done",
        /// The call has failed.
        Failed = "failed",
        /// The node stopped during the call.
        Interrupted = "interrupted",
    }
}

open_enum! {
    /// The source of a link or a configuration value.
    SettingOrigin {
        /// The app's manifest.
        Manifest = "manifest",
        /// A record of its own, which overrides the manifest.
        Record = "record",
    }
}

impl From<Origin> for SettingOrigin {
    fn from(value: Origin) -> Self {
        match value {
            Origin::Manifest => Self::Manifest,
            Origin::Record => Self::Record,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_state_serialises_as_its_name_even_if_the_name_is_unknown() {
        let unknown = UpdateState::Other("verifying".into());
        for (word, state) in [("went-back", UpdateState::RolledBack), ("verifying", unknown)] {
            assert_eq!(from_value::<UpdateState>(json!(word)).unwrap(), state);
            assert_eq!((json!(state), state.to_string()), (json!(word), word.to_owned()));
        }
    }
}

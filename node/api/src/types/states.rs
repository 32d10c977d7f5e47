//! States that are one word in JSON. A word of another version is kept, and is shown and serialized unchanged.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use wattle_contracts::record::ReplicationMode;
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
        /// The update goes on when the maintenance window of a site opens.
        Scheduled = "scheduled",
    }
}

open_enum! {
    /// The state of an app's newest version at one site.
    SiteUpdateState {
        /// The site waits until the pilots have proven it.
        Waiting = "waiting",
        /// It has failed at a pilot, or at other sites that stop the rollout, so the site does not take it.
        Withheld = "withheld",
        /// The operator has confined it to other sites.
        Excluded = "excluded",
        /// The site may take it, but has reported nothing yet.
        NotSeen = "not-seen",
        /// The site waits for its maintenance window.
        Scheduled = "scheduled",
        /// It is on trial there.
        Updating = "updating",
        /// The site runs it.
        Done = "done",
        /// It has failed there, and the site runs its own previous version again.
        RolledBack = "went-back",
        /// The site runs it, but its new values have failed, and it has the previous ones again.
        ValuesRolledBack = "values-went-back",
        /// The site runs it, but values that it had are gone, and it takes their defaults.
        LostValues = "lost-values",
        /// The site keeps what it runs until it has the values that the version needs.
        LacksValues = "lacks-values",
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

open_enum! {
    /// The role of a store's data on one node.
    #[derive(PartialOrd, Ord)]
    StoreState {
        /// An app declares the store, with this node as its home.
        Home = "home",
        /// No app declares it (any more).
        Undeclared = "undeclared",
        /// The store is being moved to this node.
        Arriving = "arriving",
        /// The store has another home.
        Copy = "copy",
        /// Another provider serves its calls, and this data is outdated.
        Switched = "switched",
        /// The store has moved away, and another change of its app has made this node its home again.
        Disputed = "disputed",
        /// It is a replica, or a tiebreaker's copy.
        Replica = "replica",
        /// A replica had it when a take-over fenced it. It may include writes that the store lacks.
        Fenced = "fenced",
        /// It is the copy of an offline site's store, which bundles keep up to date.
        OfficeCopy = "office-copy",
    }
}

open_enum! {
    /// The behaviour of a replicated store during a partition.
    StoreMode {
        /// Only the side with a majority of the voters serves.
        Majority = "majority",
        /// Every replica serves, and they merge afterwards.
        EachSide = "each-side",
    }
}

impl From<ReplicationMode> for StoreMode {
    fn from(value: ReplicationMode) -> Self {
        match value {
            ReplicationMode::Majority => Self::Majority,
            ReplicationMode::EachSide => Self::EachSide,
        }
    }
}

impl PartialEq<ReplicationMode> for StoreMode {
    fn eq(&self, other: &ReplicationMode) -> bool {
        matches!(
            (self, other),
            (Self::Majority, ReplicationMode::Majority)
                | (Self::EachSide, ReplicationMode::EachSide)
        )
    }
}

open_enum! {
    /// The role of a replica.
    #[derive(PartialOrd, Ord)]
    ReplicaRole {
        /// It serves a store in majority mode.
        Leader = "leader",
        /// It has the data, and may become the leader.
        Follower = "follower",
        /// It serves a store in each-side mode.
        Replica = "replica",
        /// It has the data, and never serves it.
        Tiebreaker = "tiebreaker",
        /// It is getting the data.
        Learner = "learner",
        /// It was restored from a backup or is damaged, and waits for a repair or a take-over.
        Detached = "detached",
        /// It was left behind by a take-over, and waits to be replaced.
        Fenced = "fenced",
    }
}

impl ReplicaRole {
    /// Whether a replica in this role is known to have the data, and to follow the changes.
    pub fn works(&self) -> bool {
        matches!(self, Self::Leader | Self::Follower | Self::Replica | Self::Tiebreaker)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};
    use wattle_node_local::store_report::StoreSize;

    use super::*;
    use crate::StoreInfo;

    #[test]
    fn a_state_serialises_as_its_name_even_if_the_name_is_unknown() {
        let unknown = UpdateState::Other("verifying".into());
        for (word, state) in [("went-back", UpdateState::RolledBack), ("verifying", unknown)] {
            assert_eq!(from_value::<UpdateState>(json!(word)).unwrap(), state);
            assert_eq!((json!(state), state.to_string()), (json!(word), word.to_owned()));
        }
    }

    #[test]
    fn a_store_in_an_unknown_state_is_decoded_and_keeps_its_state() {
        let mut sent = json!(StoreSize::default());
        let fields = sent.as_object_mut().unwrap();
        fields.insert("store".into(), json!("chain/shop"));
        fields.insert("state".into(), json!("archived"));
        let info: StoreInfo = from_value(sent.clone()).unwrap();
        assert_eq!(info.state, StoreState::Other("archived".into()));
        assert_eq!(json!(info), sent);
    }

    #[test]
    fn a_mode_has_its_released_word_and_an_unknown_one_equals_no_other() {
        let unknown: StoreMode = from_value(json!("mirror")).unwrap();
        for mode in [ReplicationMode::Majority, ReplicationMode::EachSide] {
            let known = StoreMode::from(mode);
            assert_eq!(json!(known), json!(mode));
            assert_eq!(known, mode);
            assert_ne!(unknown, mode);
        }
    }

    #[test]
    fn a_replica_in_an_unknown_role_does_not_count_as_working() {
        let works = |word: &str| from_value::<ReplicaRole>(json!(word)).unwrap().works();
        assert_eq!(["leader", "follower", "replica", "tiebreaker"].map(works), [true; 4]);
        assert_eq!(["learner", "detached", "fenced", "observer"].map(works), [false; 4]);
    }
}

//! One node's part in electing homes: it decides what the node claims.
//!
//! The first of the eligible nodes by rank stands as the candidate, and becomes the home once *all* eligible nodes that it
//! knows, reachable or not, have voted for it. A vote holds until that candidacy ends, and a voter never stands itself. So
//! two nodes that know each other never both win, and the [introduction](super::introduction) makes them know each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::{ComponentId, LabelCondition as _, NodeId};
use wattle_contracts::record::{HomeClaims, HomeRole, StoreInstance, Version};
use wattle_contracts::trust::UnixMillis;

use super::introduction::Introducer;
use super::{ElectedStore, HomeDirectory, HomeState, HomeWait, Introduction};
use crate::desired_state::DesiredState;
use crate::placement::{Candidate, choose_home};
use crate::time::Time;

/// Delay before claims that have not appeared in the records are written again.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Time after which an election or a move counts as a problem.
const PATIENCE: Duration = Duration::from_secs(5);

/// Time with a peer for which a node that has data and no claims waits for them: its record may have been damaged.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

/// The state of stores on a node's disk.
#[derive(Debug, Default)]
pub struct LocalStores {
    /// The stores of which it certainly has no data, among [`HomeElection::stores_to_inspect`].
    pub empty: BTreeSet<ComponentId>,
    /// The stores that have left it, each with the new home and the transfer, until the new home serves them.
    pub sent: BTreeMap<ComponentId, (NodeId, u64)>,
    /// The stores of which it has received a complete copy, each with the sender and the transfer.
    pub received: BTreeMap<ComponentId, (NodeId, u64)>,
}

/// The node and the mesh at one step of a [`HomeElection`].
#[derive(Debug)]
pub struct ElectionInputs<'a> {
    /// The node's desired state.
    pub desired: &'a DesiredState,
    /// The nodes in its view, reachable or not.
    pub known: &'a [Candidate<'a>],
    /// The connected nodes, each with whether it is of this node's cell.
    pub peers: &'a [(NodeId, bool)],
    /// [`ROUND_TIMEOUT`](super::ROUND_TIMEOUT), extended for the most distant of them.
    pub round_timeout: Duration,
    /// Whether the mesh has no other member.
    pub is_only_member: bool,
    /// The state of stores on its disk.
    pub local: &'a LocalStores,
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ElectionOutput {
    /// Write these claims as the node's record.
    Write(HomeClaims),
    /// Send the request and the node's record to a witness. Accept the records of the response, and report them with
    /// [`HomeElection::handle_response`].
    Introduce(NodeId, Introduction),
}

/// The state machine.
#[derive(Debug)]
pub struct HomeElection {
    me: NodeId,
    /// The claims that were written and have not appeared in the records, and the time of the next attempt.
    writing: Option<(HomeClaims, Time)>,
    introducer: Option<Introducer>,
    first_peer: Option<Time>,
    /// The time since which each store has been without a home.
    waiting_since: BTreeMap<StoreInstance, Time>,
    problems: Vec<(ComponentId, String)>,
    deadline: Time,
}

impl HomeElection {
    /// The election of the node `me`.
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            writing: None,
            introducer: None,
            first_peer: None,
            waiting_since: BTreeMap::new(),
            problems: Vec::new(),
            deadline: Time::NEVER,
        }
    }

    /// Whether [`Self::advance`] can have no effect: the node uses no elected store, and never did.
    pub fn is_idle(&self, desired: &DesiredState) -> bool {
        desired.elected_stores().next().is_none()
            && desired.homes().claims(self.me).is_none()
            && self.writing.is_none()
            && self.waiting_since.is_empty()
    }

    /// The stores for which the next step must know whether the node has data.
    pub fn stores_to_inspect(&self, desired: &DesiredState) -> BTreeSet<ComponentId> {
        let homeless = desired.elected_stores().filter(|store| store.home.is_none());
        let own = desired.homes().claims(self.me).into_iter().flat_map(|claims| &claims.roles);
        let foreign =
            own.filter(|(one, role)| **role == HomeRole::Home && is_foreign(desired, one));
        let all = homeless.map(|store| &store.instance).chain(foreign.map(|(one, _)| one));
        all.map(|instance| instance.store.clone()).collect()
    }

    /// Whether claims are on their way to the disk. Nothing else may write the node's record meanwhile.
    pub fn is_writing(&mut self, directory: &HomeDirectory) -> bool {
        self.writing.take_if(|(claims, _)| directory.claims(self.me) == Some(claims));
        self.writing.is_some()
    }

    /// Does the work that is due. Call it after each change of its inputs, and at [`Self::next_deadline`].
    pub fn advance(
        &mut self,
        (now, wall): (Time, UnixMillis),
        inputs: &ElectionInputs<'_>,
        out: &mut Vec<ElectionOutput>,
    ) {
        self.deadline = Time::NEVER;
        if !inputs.peers.is_empty() {
            self.first_peer.get_or_insert(now);
        }
        self.note_problems(now, inputs);
        let directory = inputs.desired.homes();
        // The directory replaces labels that don't count, so claims from before the node knew that never appear as written.
        self.writing.take_if(|(claims, _)| {
            claims.labels != *inputs.desired.labels()
                && directory.claims(self.me).is_some_and(|own| own.roles == claims.roles)
        });
        if !self.is_writing(directory) {
            let is_introduced = self.introduce(now, inputs, out);
            let next = self.next_claims(wall, inputs, is_introduced);
            let is_due = match directory.version(self.me) {
                Some(version) => {
                    version.writer != self.me || directory.claims(self.me) != Some(&next)
                }
                None if next.occupied.is_empty() => !next.roles.is_empty(),
                None => inputs.is_only_member || self.has_recovered(now),
            };
            self.writing = is_due.then_some((next, now));
        }
        if let Some((claims, due)) = &mut self.writing {
            if *due <= now {
                *due = now.plus(WRITE_RETRY_DELAY);
                out.push(ElectionOutput::Write(claims.clone()));
            }
            self.deadline = self.deadline.min(*due);
        }
    }

    /// Handles a witness's response in `round`, with the versions of its records. A failed request has none.
    pub fn handle_response(&mut self, now: Time, from: NodeId, round: u64, records: &[Version]) {
        if let Some(introducer) = &mut self.introducer {
            introducer.handle_response(now, (from, round), records);
        }
    }

    /// The next time at which [`Self::advance`] has work.
    pub fn next_deadline(&self) -> Time {
        self.deadline
    }

    /// The stores of this node's site that need an operator, each with the reason.
    pub fn problems(&self) -> &[(ComponentId, String)] {
        &self.problems
    }

    fn has_recovered(&mut self, now: Time) -> bool {
        let until = self.first_peer.map_or(Time::NEVER, |at| at.plus(RECOVERY_TIME));
        if now < until {
            self.deadline = self.deadline.min(until);
        }
        until <= now
    }

    /// Advances the introduction of a candidate. Returns whether the node is introduced.
    fn introduce(
        &mut self,
        now: Time,
        inputs: &ElectionInputs<'_>,
        out: &mut Vec<ElectionOutput>,
    ) -> bool {
        let (desired, directory) = (inputs.desired, inputs.desired.homes());
        let own = directory.claims(self.me).filter(|own| own.labels == *desired.labels());
        let stands = |store: &&ElectedStore| {
            matches!(directory.role(self.me, &store.instance), Some(HomeRole::Candidate { .. }))
        };
        let elections = desired.elected_stores().filter(stands);
        let elections: Vec<_> =
            elections.map(|one| (one.instance.clone(), one.on.clone())).collect();
        let is_introduced = inputs.is_only_member || own.is_some_and(|own| own.is_introduced);
        let version = own.and(directory.version(self.me));
        let Some(version) = version.filter(|_| !is_introduced && !elections.is_empty()) else {
            self.introducer = None;
            return is_introduced;
        };
        let introducer = self.introducer.get_or_insert_with(|| Introducer::new(now, version));
        if introducer.is_done(now, directory) {
            return true;
        }
        if let Some((round, witnesses)) = introducer.poll(now, inputs.peers, inputs.round_timeout) {
            let request = Introduction { round, elections };
            out.extend(
                witnesses.into_iter().map(|to| ElectionOutput::Introduce(to, request.clone())),
            );
        }
        self.deadline = self.deadline.min(introducer.next_deadline());
        false
    }

    fn next_claims(
        &self,
        wall: UnixMillis,
        inputs: &ElectionInputs<'_>,
        is_introduced: bool,
    ) -> HomeClaims {
        let (desired, directory) = (inputs.desired, inputs.desired.homes());
        let (before, labels) = (directory.claims(self.me), desired.labels().clone());
        let is_relabelled = before.is_some_and(|own| own.is_relabelled || own.labels != labels);
        let mut next = HomeClaims { labels, is_introduced, is_relabelled, ..HomeClaims::default() };
        let roles = before.into_iter().flat_map(|own| &own.roles);
        let kept =
            roles.filter_map(|(one, role)| Some((one.clone(), self.keep(inputs, one, *role)?)));
        next.roles = kept.collect();
        for (store, (from, attempt)) in &inputs.local.received {
            let roles = directory.claims(*from).into_iter().flat_map(|sender| &sender.roles);
            let mut given = roles.filter(|(one, role)| {
                matches!(role, HomeRole::Gave { to, attempt: Some(given) }
                    if one.store == *store && directory.present(*to) == self.me && given == attempt)
            });
            if let Some((instance, _)) = given.next().filter(|_| next.held(store).is_none()) {
                next.roles.insert(instance.clone(), HomeRole::Home);
            }
        }
        for store in desired.elected_stores() {
            let (instance, role) = (&store.instance, next.roles.get(&store.instance).copied());
            let role = match (role, store.home, &store.state) {
                (Some(HomeRole::Home), ..) => continue,
                (_, Some(home), _) if home != self.me => Some(HomeRole::Follower(home)),
                (_, None, HomeState::Waiting(wait)) if wait.is_open() => {
                    self.vote(wall, inputs, store, &mut next)
                }
                (role, ..) => role.filter(|role| !matches!(role, HomeRole::Candidate { .. })),
            };
            let is_new = !next.roles.contains_key(instance);
            match role.filter(|_| !is_new || !next.is_full()) {
                Some(role) => next.roles.insert(instance.clone(), role),
                None => next.roles.remove(instance),
            };
        }
        next
    }

    /// The successor of a recorded role, before the state of its store is considered.
    fn keep(
        &self,
        inputs: &ElectionInputs<'_>,
        instance: &StoreInstance,
        role: HomeRole,
    ) -> Option<HomeRole> {
        let ElectionInputs { desired, local, .. } = inputs;
        let (directory, store) = (desired.homes(), &instance.store);
        let is_used = desired.elected_stores().any(|one| one.instance == *instance);
        let stays = match role {
            HomeRole::Home => match local.sent.get(store) {
                Some((to, attempt)) => {
                    return Some(HomeRole::Gave { to: *to, attempt: Some(*attempt) });
                }
                None => !is_foreign(desired, instance) || !local.empty.contains(store),
            },
            HomeRole::Voter { candidate, ballot } => {
                let stands = directory.role(candidate, instance);
                stands == Some(HomeRole::Candidate { ballot }) && !directory.is_gone(candidate)
            }
            HomeRole::Gave { to, .. } => {
                let is_taken = directory.role(to, instance) == Some(HomeRole::Home);
                local.sent.contains_key(store)
                    || (desired.target(store).is_ok() && (is_used || !is_taken))
            }
            HomeRole::Candidate { .. } | HomeRole::Follower(_) => is_used,
        };
        stays.then_some(role)
    }

    /// This node's role in the open election of `store`.
    fn vote(
        &self,
        wall: UnixMillis,
        inputs: &ElectionInputs<'_>,
        store: &ElectedStore,
        next: &mut HomeClaims,
    ) -> Option<HomeRole> {
        let (directory, instance) = (inputs.desired.homes(), &store.instance);
        let (id, role) = (&instance.store, next.roles.get(instance).copied());
        let vote = role.filter(|role| matches!(role, HomeRole::Voter { .. }));
        if !store.on.matches(&next.labels) {
            return vote;
        }
        // During an update, the other version may still keep the store here.
        let previous = inputs.desired.update(&id.app).filter(|update| update.outcome.is_mixed());
        let previous =
            previous.and_then(|update| update.update()?.previous.providers.get(&id.name));
        let is_occupied = !inputs.local.empty.contains(id)
            || next.held(id).is_some()
            || previous.and_then(|spec| spec.node).map(|it| directory.present(it)) == Some(self.me);
        if is_occupied {
            next.occupied.insert(id.clone());
        }
        if vote.is_some() {
            return vote;
        }
        let others = self.other_voters(inputs, store);
        let free = others.iter().copied().filter(|node| !directory.is_occupied(*node, id));
        let free = free.chain((!is_occupied).then_some(self.me));
        let free: Vec<_> = free.map(|node| Candidate { node, labels: &next.labels }).collect();
        let first = choose_home(id, &store.on, &free)?;
        if first != self.me {
            let HomeRole::Candidate { ballot } = directory.role(first, instance)? else {
                return None;
            };
            return Some(HomeRole::Voter { candidate: first, ballot });
        }
        let Some(HomeRole::Candidate { ballot }) = role else {
            // Later than any earlier ballot, even if the clock was set back.
            let last = directory.version(self.me).map_or(0, |version| version.at.millis);
            return Some(HomeRole::Candidate { ballot: wall.0.max(last.saturating_add(1)) });
        };
        let has_won = next.is_introduced
            && others.iter().all(|voter| directory.has_voted(*voter, instance, (self.me, ballot)));
        Some(if has_won { HomeRole::Home } else { HomeRole::Candidate { ballot } })
    }

    /// The other nodes whose votes count: by their records, or else by this node's view.
    fn other_voters(&self, inputs: &ElectionInputs<'_>, store: &ElectedStore) -> BTreeSet<NodeId> {
        let directory = inputs.desired.homes();
        let mut voters = directory.voters(&store.instance, &store.on);
        let seen = inputs.known.iter().filter(|known| store.on.matches(known.labels));
        let seen = seen.map(|known| directory.present(known.node));
        voters.extend(
            seen.filter(|node| directory.claims(*node).is_none() && !directory.is_gone(*node)),
        );
        voters.remove(&self.me);
        voters
    }

    fn note_problems(&mut self, now: Time, inputs: &ElectionInputs<'_>) {
        let (desired, directory) = (inputs.desired, inputs.desired.homes());
        let before = std::mem::take(&mut self.waiting_since);
        self.problems.clear();
        for store in desired.elected_stores().filter(|store| store.state.home().is_none()) {
            let (instance, role) = (&store.instance, directory.role(self.me, &store.instance));
            if !store.is_in_force || !(store.on.matches(desired.labels()) || role.is_some()) {
                continue;
            }
            let since = before.get(instance).copied().unwrap_or(now);
            self.waiting_since.insert(instance.clone(), since);
            let problem = match &store.state {
                HomeState::Waiting(wait)
                    if (wait.is_open() || wait.awaited().is_some())
                        && now.since(since) < PATIENCE =>
                {
                    self.deadline = self.deadline.min(since.plus(PATIENCE));
                    None
                }
                _ if role.is_none()
                    && directory.claims(self.me).is_some_and(HomeClaims::is_full) =>
                {
                    Some(format!("{instance} has no home: this node uses too many elected stores"))
                }
                HomeState::Waiting(HomeWait::NoNode | HomeWait::Election(_)) => {
                    let mut missing = self.other_voters(inputs, store);
                    missing.retain(|node| {
                        let role = directory.role(*node, instance);
                        !matches!(role, Some(HomeRole::Candidate { .. } | HomeRole::Voter { .. }))
                    });
                    HomeState::Waiting(HomeWait::Election(missing.into_iter().collect()))
                        .problem(instance)
                }
                state => state.problem(instance),
            };
            self.problems.extend(problem.map(|why| (instance.store.clone(), why)));
        }
    }
}

/// Whether `instance` belongs to another site than the node of `desired`, or to another form of its store.
fn is_foreign(desired: &DesiredState, instance: &StoreInstance) -> bool {
    let mut forms =
        desired.elected_stores().filter(|one| one.instance.store == instance.store).peekable();
    !instance.is_used_by(desired.labels())
        || (forms.peek().is_some() && forms.all(|one| one.instance != *instance))
}

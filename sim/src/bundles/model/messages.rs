//! The model's durable messages. Every node publishes for a subscriber on the first node of the other end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::bundle::Holding;
use wattle_contracts::id::{CellName, Labels, NodeId, Subject};
use wattle_contracts::message::{Delivery, DeliveryReply, Group, GroupSite};
use wattle_contracts::record::OfflineSite;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::outbox::{
    Action, Batch, Conditions, Config, Epoch, Gap, Handling, Inbox, MessageRouter, Next, Origin,
    Outbox, OutboxTime, PackRequest, Reach, Remembered, SendOutcome, Settled, SiteDirectory,
    StoredGroup, StoredMessage, Subscriptions,
};
use wattle_mesh_core::time::Time;

use super::courier::take_room;
use super::node::MEMBERS;
use super::{At, Mutant, Run, Violation, ensure};
use crate::Scenario;
use crate::rng::Seeded;

const APP: &str = r#"
app = "shop"
component.office = { wasm = "a.wasm", on = { cell = "office" } }
component.site = { wasm = "a.wasm", on = { cell = "site" } }
subscribe = [
    { component = "office", group = "office", subjects = ["office.>"] },
    { component = "site", group = "site", subjects = ["site.>"] },
]
"#;
/// The size that a message claims, so that a frame has at most two. Its body is only its number.
const SIZE: usize = 200_000;
/// No message expires.
const TIME: OutboxTime = OutboxTime(0);

static DECLARED: LazyLock<(Subscriptions, SiteDirectory)> = LazyLock::new(|| {
    let text =
        "name = \"\"\nrun = \"1h\"\nnodes = [{ group = \"n\" }]\napp = [{ manifest = \"a\" }]";
    let scenario = Scenario::parse("s", text, &|name| Ok((name.into(), APP.into()))).unwrap();
    let offline = [(site().clone(), OfflineSite::new(MEMBERS[0][0].cell.clone()))];
    let mut sites = SiteDirectory::default();
    for one in MEMBERS.iter().flatten() {
        sites.presume(one.id, &Labels::from([(CellName::LABEL.into(), one.cell.to_string())]));
    }
    (Subscriptions::with_offline_sites(&[&scenario.apps[0].app], offline.into()), sites)
});

pub(super) fn site() -> &'static CellName {
    &MEMBERS[1][0].cell
}

/// The messages on one disk.
#[derive(Clone, Default)]
pub(super) struct Queues {
    next: u64,
    messages: BTreeMap<u64, (StoredMessage, Vec<u8>)>,
    groups: BTreeMap<Group, StoredGroup>,
    rows: BTreeMap<String, Vec<u8>>,
    /// The rows of the inbox: a group, a publisher, a floor and a sequence.
    inbox: Vec<(Group, NodeId, u64, u64)>,
    /// The subscriber's data: the numbers of the messages that it has handled, in order.
    handled: Vec<usize>,
}

/// A message whose publication was acknowledged.
pub(super) struct Published {
    by: At,
    subject: Subject,
    sequence: u64,
    is_excused: bool,
}

impl Queues {
    pub(super) fn load(&self, wall: UnixMillis) -> (Outbox, Inbox) {
        let (next, mut inbox) = (Outbox::next_sequence(self.next, wall), Inbox::default());
        let stored = self.messages.values().map(|(message, _)| message.clone());
        let mut outbox = Outbox::new(Config::default(), next, stored, self.groups.clone());
        outbox.load_streams(self.rows.values());
        for (group, publisher, floor, sequence) in self.inbox.iter().cloned() {
            inbox.load(group, publisher, floor, [sequence].into());
        }
        (outbox, inbox)
    }

    pub(super) fn begin_epoch(&mut self, wall: UnixMillis, rng: &mut Seeded) {
        self.next = *Epoch::after_restore(self.next, wall, false, rng).sequences().start();
    }

    fn keep(
        &mut self,
        (sequence, origin): (u64, Option<Origin>),
        group: &Group,
        subject: Subject,
        body: Vec<u8>,
    ) {
        let (groups, size) =
            (vec![(group.clone(), None)], if origin.is_some() { body.len() } else { SIZE });
        let message =
            StoredMessage { sequence, subject, size, taken: TIME, through: None, origin, groups };
        self.messages.insert(sequence, (message, body));
        self.next = self.next.max(sequence + 1);
    }

    fn save(&mut self, key: String, value: Option<Vec<u8>>) {
        match value {
            Some(value) => self.rows.insert(key, value),
            None => self.rows.remove(&key),
        };
    }
}

/// The nodes that one node reaches: those of its end, and during a port call those of the other too.
struct View {
    me: NodeId,
    up: Vec<NodeId>,
}

impl View {
    fn router(&self) -> MessageRouter<'static> {
        MessageRouter { me: self.me, subscriptions: &DECLARED.0, sites: &DECLARED.1 }
    }
}

impl Reach for View {
    fn connected(&self, node: NodeId) -> bool {
        self.up.contains(&node)
    }

    fn serving(&self, group: &Group) -> Vec<NodeId> {
        let first = MEMBERS[end_of(group)][0].id;
        Vec::from_iter(self.connected(first).then_some(first))
    }

    fn vacated(&self, _: &GroupSite) -> Option<OutboxTime> {
        None
    }

    fn gap(&self, group: &Group) -> Option<Gap> {
        self.router().gap(group)
    }
}

fn group_at(end: usize) -> Group {
    format!("shop/{}", MEMBERS[end][0].cell).parse().unwrap()
}

fn end_of(group: &Group) -> usize {
    usize::from(*group == group_at(1))
}

impl Run {
    fn view(&self, at: At) -> View {
        let ends = (0..2).filter(|end| *end == at.0 || self.is_in_port);
        let up = ends.flat_map(|end| self.up(end)).map(|at| self.node(at).member.id);
        View { me: self.node(at).member.id, up: up.collect() }
    }

    pub(super) fn publish(&mut self, at: At) {
        let (to, topic) = (1 - at.0, self.rng.random_range(0..2));
        let subject: Subject = format!("{}.t{topic}", MEMBERS[to][0].cell).parse().unwrap();
        let (node, group, number) =
            (&mut self.ends[at.0][at.1], group_at(to), self.published.len());
        let sequence =
            node.outbox.publish(TIME, &subject, SIZE, &[group.clone()].into(), None).unwrap();
        node.disk.queues.keep(
            (sequence, None),
            &group,
            subject.clone(),
            number.to_le_bytes().into(),
        );
        node.outbox.written(sequence, true);
        self.published.push(Published { by: at, subject, sequence, is_excused: false });
        self.note(|| format!("{at:?} publishes message {number} as {sequence}"));
    }

    /// Delivers what a node holds for the subscribers that it reaches. If `is_lossy`, some replies are lost.
    pub(super) fn deliver_messages(&mut self, at: At, is_lossy: bool) {
        loop {
            let (view, node, mut actions) = (self.view(at), &mut self.ends[at.0][at.1], Vec::new());
            node.now = node.now.plus(Duration::from_secs(120));
            node.outbox.step(node.now, TIME, &view, &mut actions);
            if actions.is_empty() || !self.act(at, actions, is_lossy) {
                return;
            }
        }
    }

    /// Executes the actions of an outbox. Returns whether no reply was lost.
    fn act(&mut self, at: At, mut actions: Vec<Action>, is_lossy: bool) -> bool {
        let mut is_answered = true;
        while !actions.is_empty() {
            let node = &mut self.ends[at.0][at.1];
            let (queues, me) = (&mut node.disk.queues, node.member.id);
            match actions.remove(0) {
                Action::Save(row) => queues.save(row.key, row.value),
                Action::Assign { group, node } => {
                    queues.groups.entry(group).or_default().node = Some(node)
                }
                Action::Settle { group, sequence, how } => {
                    assert_eq!(how, Settled::Handled);
                    queues.messages.remove(&sequence);
                    node.outbox.settled(&group, sequence, how);
                }
                Action::Deliver(sending) => {
                    let bodies =
                        sending.sequences.iter().map(|it| (*it, queues.messages[it].1.clone()));
                    let mut delivery = sending.delivery(me, me, bodies.collect());
                    if self.mutant == Some(Mutant::DeliveredUnderOwnId) {
                        delivery.first = None;
                    }
                    let mut outcome =
                        SendOutcome::Answered(self.handle(end_of(&sending.group), delivery));
                    if is_lossy && self.rng.random_bool(0.2) {
                        (outcome, is_answered) = (SendOutcome::Lost("timeout".into()), false);
                    }
                    let node = &mut self.ends[at.0][at.1];
                    node.outbox.outcome(node.now, &sending, outcome, &mut self.rng, &mut actions);
                }
            }
        }
        is_answered
    }

    fn handle(&mut self, end: usize, delivery: Delivery) -> DeliveryReply {
        let node = &mut self.ends[end][0];
        let mut handling = Handling::begin(Time::ZERO, delivery, &mut node.inbox).unwrap();
        let conditions = Conditions { is_awaited: true, is_available: true };
        loop {
            match handling.next(Time::ZERO, &node.inbox, conditions) {
                Next::Handle(_, body) => {
                    let (Remembered { id, floor, .. }, queues) =
                        (handling.handled(&mut node.inbox).unwrap(), &mut node.disk.queues);
                    queues.handled.push(usize::from_le_bytes(body.try_into().unwrap()));
                    queues.inbox.push((group_at(end), id.publisher, floor, id.sequence));
                    handling.written(Ok::<(), &str>(()));
                }
                Next::Repeated => {}
                Next::End => break,
            }
        }
        handling.end(&mut node.inbox);
        handling.reply()
    }

    pub(super) fn confirm(&mut self, at: At, theirs: &[Holding]) {
        let (view, mut actions) = (self.view(at), Vec::new());
        self.ends[at.0][at.1].outbox.confirm(view.me, theirs, &view, &mut actions);
        self.act(at, actions, false);
    }

    /// The frames of one node for which there is `room`.
    pub(super) fn pack_messages(
        &mut self,
        at: At,
        theirs: &[Holding],
        room: &mut usize,
    ) -> Vec<Batch> {
        self.confirm(at, theirs);
        let (view, node) = (self.view(at), &mut self.ends[at.0][at.1]);
        let (mut frames, mut actions) = (Vec::new(), Vec::new());
        let request =
            PackRequest { me: view.me, key: &node.member.key, site: site(), theirs, one_way: None };
        let mut packing = node.outbox.begin_packing(TIME, request, &view, &mut actions);
        while let Some(draft) =
            node.outbox.next_frame(&mut packing, &mut actions).filter(|_| take_room(room))
        {
            let bodies =
                draft.sequences().iter().map(|it| Some(node.disk.queues.messages[it].1.clone()));
            let bodies = bodies.collect();
            frames.push(node.outbox.finish_frame(&mut packing, draft, bodies, &mut actions));
        }
        if self.mutant == Some(Mutant::SentMessagesLeave) {
            let (group, how) = (group_at(1 - at.0), Settled::Handled);
            let sent = node.outbox.drop_waiting(&group).into_iter();
            actions.extend(sent.map(|sequence| Action::Settle {
                group: group.clone(),
                sequence,
                how: how.clone(),
            }));
        }
        self.act(at, actions, false);
        frames
    }

    pub(super) fn take_messages(&mut self, at: At, batch: Batch) {
        let (view, node) = (self.view(at), &mut self.ends[at.0][at.1]);
        let intake = node.outbox.take(TIME, site(), batch, view.router()).unwrap();
        let queues = &mut node.disk.queues;
        let count = intake.messages.len();
        for (sequence, origin, message) in intake.messages {
            queues.keep(
                (sequence, Some(origin)),
                &intake.stream.group,
                message.subject,
                message.body.into(),
            );
        }
        queues.save(intake.row.key, intake.row.value);
        node.outbox.taken(&intake.stream, true);
        self.note(|| format!("{at:?} takes {count} messages; {:?}", intake.problems));
    }

    /// After a restore of `at`, excuses the messages that it has lost: its own ones that were not handled yet, and the
    /// effects of those that it has handled. `before` is its previous disk.
    pub(super) fn excuse_messages(&mut self, at: At, before: &Queues) {
        let (now, far) = (&self.ends[at.0][at.1].disk.queues, &self.ends[1 - at.0][0].disk.queues);
        for (number, one) in self.published.iter_mut().enumerate() {
            let is_lost = one.by == at && !now.messages.contains_key(&one.sequence);
            one.is_excused |= is_lost && !far.handled.contains(&number);
            one.is_excused |= before.handled.contains(&number) && !now.handled.contains(&number);
        }
    }

    /// No message is handled twice. Unless it is excused, each is handled, and in the order of its publisher and subject.
    pub(super) fn check_messages(&self) -> Result<(), Violation> {
        let (mut handled, mut last) = (BTreeSet::new(), BTreeMap::new());
        for number in self.ends.iter().flat_map(|nodes| &nodes[0].disk.queues.handled) {
            ensure(handled.insert(*number), || format!("message {number} is handled twice"))?;
            let Published { by, subject, is_excused, .. } = &self.published[*number];
            let is_in_order = *is_excused || last.insert((by, subject), number) < Some(number);
            ensure(is_in_order, || format!("message {number} is handled out of order"))?;
        }
        let mut due = self.published.iter().enumerate().filter(|(_, one)| !one.is_excused);
        let lost = due.find(|(number, _)| !handled.contains(number)).map(|(number, _)| number);
        ensure(lost.is_none(), || format!("message {} is not handled", lost.unwrap_or(0)))
    }
}

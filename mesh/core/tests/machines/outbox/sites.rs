//! Per-site subscribers.

use std::cell::Cell;
use std::collections::BTreeMap;

use proptest::prelude::*;
use wattle_contracts::id::{ComponentId, Digest, Labels, PublisherKey};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    App, ComponentSpec, Declaration, Hlc, ProviderKind, ProviderSpec, Record, RecordBody,
    RecordKey, Retention, SubscriptionSpec, Update, UpdatePolicy,
};
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::routing::{KnownNode, MeshView, RouteCandidate};
use wattle_mesh_core::statement::Runs;

use super::cases::answered;
use super::*;

struct Member {
    id: NodeId,
    labels: Labels,
    runs: Runs,
}

impl KnownNode for &Member {
    fn id(&self) -> NodeId {
        self.id
    }

    fn is_reachable(&self) -> bool {
        true
    }

    fn status(&self) -> NodeStatus {
        NodeStatus::Alive
    }

    fn labels(&self) -> &Labels {
        &self.labels
    }

    fn serves(&self, target: &ComponentId) -> Option<&Declaration> {
        self.runs.components.get(target)
    }

    fn fails(&self, _: &ComponentId) -> Option<&Declaration> {
        None
    }

    fn candidate(&self, _: &ComponentId) -> RouteCandidate {
        RouteCandidate { node: self.id, rtt: None, detour: false, in_other_cell: false, busy: 0 }
    }
}

struct Members(Vec<Member>);

impl MeshView for Members {
    fn known_nodes(&self) -> impl Iterator<Item = impl KnownNode> {
        self.0.iter()
    }

    fn known_node(&self, id: NodeId) -> Option<impl KnownNode> {
        self.0.iter().find(|member| member.id == id)
    }
}

impl Members {
    fn directory(&self, subscriptions: &Subscriptions) -> SiteDirectory {
        let mut sites = SiteDirectory::default();
        for Member { id, labels, runs } in &self.0 {
            sites.hear(OutboxTime(0), (*id, labels, runs), subscriptions);
        }
        sites
    }
}

fn id(number: usize) -> NodeId {
    NodeId::from_bytes([number as u8; 32])
}

fn version(millis: u64) -> Hlc {
    Hlc { millis, counter: 0 }
}

fn printer() -> ComponentId {
    "chain/printer".parse().unwrap()
}

fn cell(name: &str) -> GroupSite {
    GroupSite::new("cell", name)
}

/// A node that runs the printer in this version.
fn member(number: usize, cell: &str, role: &str, millis: u64) -> Member {
    let labels = [("cell".into(), cell.into()), ("role".into(), role.into())].into();
    let components = [(printer(), Declaration { app: version(millis), config: 0 })].into();
    Member { id: id(number), labels, runs: Runs { components, ..Runs::default() } }
}

/// A shared office that subscribes to everything, and a printer on the tills of each cell that subscribes to `subject`.
pub(super) fn chain(subject: &str) -> App {
    let mut app = App::new("chain".parse().unwrap());
    let spec = serde_json::json!({
        "digest": Digest::of(b""), "publisher": PublisherKey::from_bytes([1; 32]), "size": 1, "exports": [], "imports": [],
        "replicas": 1, "on": { "role": "till" }, "config": {}, "limits": {}, "per": "cell",
    });
    let spec: ComponentSpec = serde_json::from_value(spec).unwrap();
    app.components.insert("office".parse().unwrap(), ComponentSpec { per: None, ..spec.clone() });
    app.components.insert(printer().name, spec);
    for (name, subject) in [("office", ">"), ("printer", subject)] {
        app.subscriptions.push(SubscriptionSpec {
            component: name.parse().unwrap(),
            subjects: vec![subject.parse().unwrap()],
            group: name.parse().unwrap(),
            provider: None,
            inbox: None,
            retries: Default::default(),
        });
    }
    app
}

/// The subscriptions during an update from version 1 to version 2.
fn updated(previous: App, next: App) -> Subscriptions {
    let policy = UpdatePolicy::default();
    let update = Update::new("2".into(), previous, version(1), policy, UnixMillis(9));
    let app = App { update: Some(Box::new(update)), ..next };
    let (signer, key) = (SigningKey::from_seed([1; 32]).unwrap(), RecordKey::App(app.name.clone()));
    let record = Record::sign(&signer, key, version(2), RecordBody::of_app(app)).unwrap();
    let records = BTreeMap::from([(record.key.clone(), record)]);
    Subscriptions::declared(|| records.values())
        .with_versions(&Subscriptions::default(), |key| records.get(key))
}

fn recipients(router: MessageRouter<'_>, from: Option<&str>, subject: &str) -> Vec<String> {
    let (from, nobody) = (PublishedFrom::operator(from.map(cell)), Members(Vec::new()));
    let groups = router.recipients(&from, &subject.parse().unwrap(), &nobody);
    groups.iter().map(ToString::to_string).collect()
}

proptest! {
    #[test]
    fn a_message_reaches_each_addressed_site_once_and_no_other(
        nodes in prop::collection::vec((0..5_u8, any::<bool>()), 1..12),
        from in prop::option::of(0..5_u8),
    ) {
        let one = |(number, (cell, is_till)): (usize, &(u8, bool))| {
            member(number, &cell.to_string(), if *is_till { "till" } else { "other" }, 1)
        };
        let members = Members(nodes.iter().enumerate().map(one).collect());
        let subscriptions = &Subscriptions::new([&chain(">")]);
        // After a restart the view is empty, and the directory comes from the disk.
        let stored = members.directory(subscriptions).take_changes().unwrap();
        let sites = &SiteDirectory::from_bytes(&stored).unwrap();
        let router = |me| MessageRouter { me, subscriptions, sites };
        let addressed = nodes.iter().filter(|(cell, is_till)| *is_till && from.is_none_or(|from| from == *cell));
        let addressed: BTreeSet<String> = addressed.map(|(cell, _)| format!("chain/printer:cell={cell}")).collect();
        let expected: Vec<String> = ["chain/office".into()].into_iter().chain(addressed.clone()).collect();
        prop_assert_eq!(recipients(router(id(0)), from.map(|cell| cell.to_string()).as_deref(), "a"), expected);
        for group in addressed.iter().map(|text| text.parse::<Group>().unwrap()) {
            let serving = router(id(0)).serving(&group, &members, |_| true);
            for member in &members.0 {
                let is_there = group.site.as_ref().unwrap().contains(&member.labels);
                let accepts = router(member.id).check_site(group.site.as_ref(), &printer(), &"a".parse().unwrap(), id(0));
                prop_assert_eq!((serving.contains(&member.id), accepts.is_ok()), (is_there, is_there));
            }
        }
    }
}

#[test]
fn a_site_lasts_through_key_rotations_until_its_last_member_is_revoked() {
    let members = Members(vec![member(1, "north", "till", 1), member(2, "north", "till", 1)]);
    let subscriptions = &Subscriptions::new([&chain(">")]);
    let mut sites = members.directory(subscriptions);
    sites.update_members(OutboxTime(5), |node| (node == id(1)).then_some(id(3)));
    assert!(sites.nodes_at(&cell("north")).map(|(node, _)| node).eq([id(3)]));
    assert_eq!(sites.vacated(&cell("north")), None);
    sites.update_members(OutboxTime(7), |_| None);
    assert_eq!(sites.vacated(&cell("north")), Some(OutboxTime(7)));
    let router = MessageRouter { me: id(0), subscriptions, sites: &sites };
    assert_eq!(recipients(router, None, "a"), ["chain/office"]);
    sites.presume(id(4), &members.0[0].labels);
    assert_eq!(sites.vacated(&cell("north")), None);
}

#[test]
fn a_site_on_an_older_version_keeps_its_subscriptions_and_gets_the_new_ones_later() {
    let subscriptions = &updated(chain("old"), chain("new"));
    let members = Members(vec![member(1, "east", "till", 1), member(2, "north", "till", 2)]);
    let sites = &members.directory(subscriptions);
    let router = |me| MessageRouter { me: id(me), subscriptions, sites };
    assert_eq!(recipients(router(0), None, "old")[1..], ["chain/printer:cell=east"]);
    assert_eq!(recipients(router(0), None, "new").len(), 3);
    let accepts = |me, site, subject: &str| {
        router(me).check_site(Some(&cell(site)), &printer(), &subject.parse().unwrap(), id(0))
    };
    assert!(matches!(accepts(1, "east", "new"), Err(Refused::OtherVersion { .. })));
    for (me, site, subject) in [(1, "east", "old"), (2, "north", "old"), (2, "north", "new")] {
        assert_eq!(accepts(me, site, subject), Ok(()));
    }
}

#[test]
fn a_message_from_before_the_subscriber_had_sites_stays_at_the_publishers_site() {
    let members = Members(vec![member(1, "east", "till", 1), member(2, "north", "till", 1)]);
    let subscriptions = &Subscriptions::new([&chain(">")]);
    let router =
        MessageRouter { me: id(1), subscriptions, sites: &members.directory(subscriptions) };
    assert_eq!(router.serving(&"chain/printer".parse().unwrap(), &members, |_| true), [id(1)]);
    let accepts =
        |from| router.check_site(None, &printer(), &"a".parse().unwrap(), id(from)).is_ok();
    assert!(accepts(1) && !accepts(2));
}

/// Reaches all sites but `cell=0`, and counts the searches for a node.
#[derive(Default)]
struct AllButOne(Cell<usize>);

impl Reach for AllButOne {
    fn connected(&self, _: NodeId) -> bool {
        true
    }

    fn serving(&self, group: &Group) -> Vec<NodeId> {
        self.0.set(self.0.get() + 1);
        if group.site == Some(cell("0")) { Vec::new() } else { vec![RECEIVERS[0]] }
    }

    fn vacated(&self, _: &GroupSite) -> Option<OutboxTime> {
        None
    }
}

#[test]
fn an_absent_site_holds_up_no_other_and_the_work_grows_with_the_sites() {
    let mut outbox = Outbox::new(Config::default(), 1, [], []);
    let groups = (0..500).map(|number| group().at(cell(&number.to_string()))).collect();
    let sequence = outbox.publish(OutboxTime(0), &"a".parse().unwrap(), 10, &groups, None).unwrap();
    outbox.written(sequence, true);
    let (reach, mut actions) = (AllButOne::default(), Vec::new());
    outbox.step_changed(at(0), OutboxTime(0), &reach, &mut actions);
    for action in actions {
        let Action::Deliver(sent) = action else { continue };
        answered(&mut outbox, 1, &sent, DeliveryReply { handled: 1, stopped: None });
        outbox.settled(&sent.group, sequence, Settled::Handled);
        outbox.step_changed(at(1), OutboxTime(1), &reach, &mut Vec::new());
    }
    assert_eq!(reach.0.get(), 500);
    let waiting = outbox.status(OutboxTime(1)).into_iter().filter(|status| status.waiting > 0);
    assert!(waiting.map(|status| status.group).eq([group().at(cell("0"))]));
    assert_eq!(outbox.queues_of(&group()).len(), 500);
}

#[test]
fn a_message_that_would_miss_its_sites_is_refused() {
    let members = Members(vec![member(1, "north", "till", 1)]);
    let subscriptions = &Subscriptions::new([&chain("prices")]);
    let router =
        MessageRouter { me: id(1), subscriptions, sites: &members.directory(subscriptions) };
    let on_leaf = |site: Option<&str>, subject: &str| {
        let from = PublishedFrom::operator(site.map(cell));
        let groups = router.checked_recipients(&from, &subject.parse().unwrap(), &members, true);
        groups.map(|groups| groups.len())
    };
    assert_eq!((on_leaf(Some("north"), "prices"), on_leaf(None, "sales")), (Ok(2), Ok(1)));
    assert!(matches!(on_leaf(None, "prices"), Err(SitePublishError::UnknownSites(_))));
    assert!(matches!(on_leaf(Some("nort"), "prices"), Err(SitePublishError::NoInstance { .. })));
}

#[test]
fn an_update_that_the_office_has_not_taken_loses_none_of_its_messages() {
    let (mut previous, mut next) = (chain("a"), chain("a"));
    let mut sales = ProviderSpec::new(ProviderKind::Messaging { subjects: Vec::new() });
    next.providers.insert("sales".parse().unwrap(), sales.clone());
    sales.queue.keep = Some(Retention::UntilHandled);
    previous.providers.insert("sales".parse().unwrap(), sales);
    next.subscriptions.remove(0);
    let subscriptions = &updated(previous, next);
    let (office, sale): (ComponentId, Subject) =
        ("chain/office".parse().unwrap(), "sales".parse().unwrap());
    for (millis, is_kept) in [(1, true), (2, false)] {
        let mut node = member(1, "hq", "office", millis);
        node.runs.components =
            [(office.clone(), Declaration { app: version(millis), config: 0 })].into();
        let members = Members(vec![node]);
        let router =
            MessageRouter { me: id(1), subscriptions, sites: &members.directory(subscriptions) };
        let groups = router.recipients(&PublishedFrom::operator(None), &sale, &members);
        assert_eq!(groups.len(), usize::from(is_kept));
        assert!(groups.iter().all(|group| router.serving(group, &members, |_| true) == [id(1)]));
        assert_eq!(router.check_site(None, &office, &sale, id(0)), Ok(()));
        let limits = router.limits(&"chain/sales".parse().unwrap(), &Config::default()).unwrap();
        assert_eq!(limits.keep.is_some(), is_kept);
    }
}

//! The bytes that a metered shop pays for events at other shops, and for updates of `examples/retail`.
//!
//! The counts are those of the messages, without packet headers and keep-alives.

use std::ops::Range;
use std::path::Path;

use wattle_contracts::id::{CellName, InviteKey, MeshId};
use wattle_contracts::record::{
    App, AppVersion, MembershipRecord, Record, RecordBody, RecordKey, Revocation, Revoked, Site,
    SiteClosing, SiteRecord as _, UpdatePolicy,
};
use wattle_contracts::trust::{Invitation, InvitationBody, Invited, NodeCertificate, UnixMillis};
use wattle_contracts::wire;
use wattle_mesh_core::records::RecordScope;
use wattle_sim::{GossipBy, Scenario};

use super::*;

const SCENARIO: &str = r#"
name = "chain"
run = "1h"
[[nodes]]
group = "hq"
count = 3
labels = { cell = "hq" }
[[nodes]]
group = "north"
count = 2
labels = { cell = "north", role = "till" }
[[nodes]]
group = "kiosk"
labels = { cell = "kiosk", role = "kiosk" }
[[app]]
manifest = "app.toml"
change.component.office.secrets.password.from_node = "password"
[[app]]
manifest = "kiosk.toml"
"#;

const KIOSK_APP: &str = r#"
app = "kiosk"
[component.screen]
wasm = "screen.wasm"
on = { role = "kiosk" }
per = "cell"
"#;

const OFFICE: Range<usize> = 0..3;
/// The pilot shop.
const PILOT: Range<usize> = 3..5;
/// A shop with one till, so that all its traffic is on the line.
const SHOP: usize = 5;
/// A leaf that runs only another app.
const KIOSK: usize = 6;
/// A shop that opens later. One of its tills is no bridge.
const EAST: Range<usize> = 7..10;

/// The time for which bytes are counted. It includes the comparisons that follow a change.
const WINDOW: Duration = Duration::from_secs(100);

struct Chain {
    mesh: SimulatedMesh,
    retail: App,
    policy: UpdatePolicy,
    updates: u64,
}

impl Chain {
    fn new() -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/retail/app.toml");
        let read = |name: &str| match name {
            "app.toml" => Ok((path.display().to_string(), std::fs::read_to_string(&path).unwrap())),
            _ => Ok((name.into(), KIOSK_APP.into())),
        };
        let apps = Scenario::parse("chain.toml", SCENARIO, &read).unwrap().apps;

        let plan = |number: usize| {
            let (cell, role) = match number {
                SHOP => ("south", "till"),
                KIOSK => ("kiosk", "kiosk"),
                _ if OFFICE.contains(&number) => ("hq", "office"),
                _ if PILOT.contains(&number) => ("north", "till"),
                _ => ("east", "till"),
            };
            let mut labels = [("cell".into(), cell.into()), ("role".into(), role.into())].into();
            if !OFFICE.contains(&number) {
                metered::announce(&mut labels);
            }
            let join = if number == 0 { Vec::new() } else { vec![0] };
            NodePlan { name: format!("n{number}"), labels, join, ..NodePlan::default() }
        };
        let plans: Vec<NodePlan> = (0..EAST.end).map(plan).collect();
        let links = Quality { latency: 40 * MILLI, ..Quality::default() };
        let settings = Settings { gossip_by: GossipBy::StandIn, ..Settings::default() };
        let mut mesh = SimulatedMesh::new(1, &plans, links, settings);

        OFFICE.for_each(|number| mesh.start(number));
        mesh.run_for(5 * SECOND);
        apps.iter().for_each(|one| assert!(mesh.declare(0, &one.app, &one.update)));
        (PILOT.start..EAST.start).for_each(|number| mesh.start(number));
        mesh.run_for(2 * WINDOW);
        for leaf in [SHOP, KIOSK] {
            assert!(matches!(mesh.scope_of(leaf), Some(RecordScope::Leaf(_))));
        }
        Self { mesh, retail: apps[0].app.clone(), policy: apps[0].update.clone(), updates: 0 }
    }

    /// The bytes that the shop and the kiosk each send and receive in a window that begins with `event`.
    fn cost(&mut self, event: impl FnOnce(&mut Self)) -> [u64; 2] {
        let total = |mesh: &SimulatedMesh, number| mesh.bytes_of(number) + mesh.bytes_to(number);
        let before = [SHOP, KIOSK].map(|number| (number, total(&self.mesh, number)));
        let end = self.mesh.now().plus(WINDOW);
        event(self);
        self.mesh.run_until(end);
        self.mesh.take_seen();
        assert!(self.mesh.records_agree());
        before.map(|(number, before)| total(&self.mesh, number) - before)
    }

    /// Stops the eastern tills in this way, and starts them again after `pause`.
    fn restart_east(&mut self, stop: fn(&mut SimulatedMesh, usize), pause: Duration) {
        EAST.for_each(|till| stop(&mut self.mesh, till));
        self.mesh.run_for(pause);
        EAST.for_each(|till| self.mesh.start(till));
    }

    fn eastern_bridges(&self) -> Vec<usize> {
        EAST.filter(|till| OFFICE.into_iter().any(|hub| self.mesh.is_linked(*till, hub))).collect()
    }

    /// Changes the tax rate as `wattle app apply` does, which first keeps the replaced declaration.
    fn update(&mut self) {
        self.updates += 1;
        let name = self.retail.name.clone();
        let key = RecordKey::App(name.clone());
        let replaced = AppVersion::new(self.updates, self.mesh.record(0, &key).unwrap());
        let (slot, kept) = replaced.to_record(&name);
        assert!(self.mesh.edit(0, slot, kept));
        self.mesh.run_for(20 * MILLI);

        let till = self.retail.components.get_mut(&"till".parse().unwrap()).unwrap();
        till.config.insert("tax-percent".into(), (19 + self.updates).to_string());
        assert!(self.mesh.declare(0, &self.retail, &self.policy));
    }
}

fn size(record: &Record) -> u64 {
    wire::encode(record).unwrap().len() as u64
}

/// The records that a real office writes when the eastern tills join. Simulated nodes have none.
fn memberships() -> Vec<(RecordKey, RecordBody)> {
    let keys: Vec<_> = SimulatedMesh::keys_of(EAST.end + 2).collect();
    let (authority, invite) = (&keys[EAST.end], &keys[EAST.end + 1]);
    let issued = UnixMillis(1 << 40);
    let body = InvitationBody {
        mesh: MeshId::from_bytes(authority.public()),
        key: InviteKey::from_bytes(invite.public()),
        invited: Invited::Node,
        labels: [("cell".into(), "east".into()), ("role".into(), "till".into())].into(),
        uses: 3,
        issued,
        expires: issued.plus(HOUR),
        certificate_lifetime: None,
    };
    let invitation = Invitation::sign(authority, body).unwrap();
    let record = |till| {
        let first_certificate =
            NodeCertificate::by_invitation(invitation.clone(), invite, till, issued).unwrap();
        let key = RecordKey::Membership(first_certificate.node());
        (key, RecordBody::Membership(Box::new(MembershipRecord { first_certificate })))
    };
    keys[EAST].iter().map(record).collect()
}

/// The records that close the eastern shop.
fn removal(mesh: &SimulatedMesh) -> Vec<(RecordKey, RecordBody)> {
    let revoke = |till| {
        let key = RecordKey::Revocation(Revoked::Node(mesh.id_of(till).unwrap()));
        let revocation = Revocation { reason: "closed".into(), retained: [].into() };
        (key, RecordBody::Revocation(revocation))
    };
    let closing = SiteClosing { at: UnixMillis(1 << 40) };
    EAST.map(revoke).chain([(SiteClosing::key(&east()), closing.to_body())]).collect()
}

fn east() -> CellName {
    "east".parse().unwrap()
}

#[test]
fn a_leaf_pays_only_for_the_signed_records_about_another_leaf() {
    let mut chain = Chain::new();
    let mut quiet = Chain::new();
    let mut extra_cost = |chain: &mut Chain, event: &dyn Fn(&mut Chain)| {
        let idle = quiet.cost(|_| {});
        let cost = chain.cost(event);
        [0, 1].map(|leaf| cost[leaf].saturating_sub(idle[leaf]))
    };

    let connects = extra_cost(&mut chain, &|it| EAST.for_each(|till| it.mesh.start(till)));
    let crashes = extra_cost(&mut chain, &|it| it.restart_east(SimulatedMesh::kill, 60 * SECOND));
    let restarts = extra_cost(&mut chain, &|it| it.restart_east(SimulatedMesh::leave, 10 * SECOND));
    let bridges = chain.eastern_bridges();
    let changes_bridge = extra_cost(&mut chain, &|it| it.mesh.kill(bridges[0]));
    assert!(chain.eastern_bridges().iter().any(|bridge| !bridges.contains(bridge)));
    assert_eq!([connects, crashes, restarts, changes_bridge], [[0; 2]; 4]);

    // Every node needs these to tell who is a member, and what a site is called.
    let name = Site { name: "Eastgate".parse().unwrap() };
    for records in [memberships(), vec![(Site::key(&east()), name.to_body())], removal(&chain.mesh)]
    {
        let cost = extra_cost(&mut chain, &|it| {
            records
                .iter()
                .for_each(|(key, body)| assert!(it.mesh.edit(0, key.clone(), body.clone())));
        });
        let signed: u64 =
            records.iter().map(|(key, _)| size(chain.mesh.record(KIOSK, key).unwrap())).sum();
        // Each record is offered and requested, and a few comparisons follow.
        let limit = signed + 100 * records.len() as u64 + 250;
        assert!(cost.iter().all(|cost| *cost < limit), "{cost:?} for {signed} bytes");
    }
}

#[test]
fn an_update_costs_a_metered_site_a_fraction_of_the_declaration() {
    let mut chain = Chain::new();
    let app = RecordKey::App(chain.retail.name.clone());
    let till = "chain/till".parse().unwrap();

    // The first update also adds the previous version to the app's record.
    for _ in 0..2 {
        let [shop, kiosk] = chain.cost(Chain::update);
        assert!(shop < 6_500 && kiosk < 5_000, "{shop} and {kiosk} bytes");
        assert_eq!(chain.mesh.record(SHOP, &app), chain.mesh.record(0, &app));
        assert!(chain.mesh.running(SHOP).contains(&till));
    }

    // The kiosk misses one update, and then so many that it has none of their bases.
    for (missed, limit) in [(1, 7_000), (4, 56_000)] {
        chain.mesh.kill(KIOSK);
        for _ in 0..missed {
            chain.update();
            chain.mesh.run_for(20 * SECOND);
        }
        let [_, kiosk] = chain.cost(|it| it.mesh.start(KIOSK));
        assert!(kiosk < limit, "{kiosk} bytes after {missed} updates");
        assert_eq!(chain.mesh.record(KIOSK, &app), chain.mesh.record(0, &app));
    }
}

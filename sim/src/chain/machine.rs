//! One machine of the chain: its identity, its records, and what a restart keeps.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::id::{CellName, InviteKey, Labels, MeshId, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    MembershipRecord, Record, RecordBody, RecordKey, SiteClosing, SiteRecord as _,
};
use wattle_contracts::trust::{
    Invitation, InvitationBody, Invited, KeyRotationChain, NodeCertificate, UnixMillis,
};
use wattle_mesh_core::records::{Limits, Records, Stored};
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::roster::Roster;
use wattle_mesh_core::time::Time;

use super::Run;
use super::sales::Receipts;
use super::updates::{AppState, Program};
use crate::rng::Seeded;

/// The mesh's key, with which the operator signs.
pub(super) static AUTHORITY: LazyLock<SigningKey> =
    LazyLock::new(|| SigningKey::from_seed([1; 32]).unwrap());

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Power {
    On,
    Off,
    /// It is gone with its disk.
    Burnt,
    /// It was revoked, and switched off for good.
    Retired,
}

pub(super) struct Machine {
    pub(super) id: NodeId,
    pub(super) key: SigningKey,
    pub(super) certificate: NodeCertificate,
    /// The site at which it runs.
    pub(super) cell: CellName,
    pub(super) first_site: CellName,
    pub(super) has_moved: bool,
    pub(super) power: Power,
    /// Whether the operator has explicitly given up its messages.
    pub(super) is_abandoned: bool,
    /// Its monotonic clock.
    pub(super) now: Time,
    pub(super) records: Records,
    pub(super) app: AppState,
    pub(super) program: Program,
    pub(super) receipts: Receipts,
}

impl Machine {
    /// A machine that has accepted an invitation to `cell`, and has yet to start.
    pub(super) fn invited(cell: &CellName, wall: UnixMillis, rng: &mut Seeded) -> Self {
        let key = SigningKey::from_seed(rng.random::<[u8; 32]>()).unwrap();
        let invite = SigningKey::from_seed(rng.random::<[u8; 32]>()).unwrap();
        let body = InvitationBody {
            mesh: mesh(),
            key: InviteKey::from_bytes(invite.public()),
            invited: Invited::Node,
            labels: labels_at(cell),
            uses: 1,
            issued: wall,
            expires: wall.plus(Duration::from_secs(3600)),
            certificate_lifetime: None,
        };
        let invitation = Invitation::sign(&*AUTHORITY, body).unwrap();

        let id = NodeId::from_bytes(key.public());
        Self {
            id,
            certificate: NodeCertificate::by_invitation(invitation, &invite, &key, wall).unwrap(),
            key,
            cell: cell.clone(),
            first_site: cell.clone(),
            has_moved: false,
            power: Power::Off,
            is_abandoned: false,
            now: Time::ZERO,
            records: Records::load(id, Limits::default(), [], &mut Vec::new()),
            app: AppState::new(id),
            program: Program::new(),
            receipts: Receipts::new(),
        }
    }

    pub(super) fn membership(&self) -> (RecordKey, RecordBody) {
        let body = MembershipRecord { first_certificate: self.certificate.clone() };
        (RecordKey::Membership(self.id), RecordBody::Membership(Box::new(body)))
    }

    pub(super) fn current(&self) -> impl Iterator<Item = &Record> {
        self.records.iter().map(Arc::as_ref)
    }

    pub(super) fn lost(&self) -> impl Iterator<Item = &Record> {
        self.records.lost().map(Arc::as_ref)
    }

    pub(super) fn get(&self, key: &RecordKey) -> Option<&Record> {
        self.records.get(key).map(Arc::as_ref)
    }

    pub(super) fn rights(&self) -> &Rights {
        self.records.rights().unwrap()
    }

    pub(super) fn roster(&self) -> Roster {
        Roster::of(self.current(), self.rights(), [])
    }

    /// The site to which `node` belongs, unless it is revoked or unknown here.
    pub(super) fn site_of(&self, node: NodeId) -> Option<CellName> {
        self.rights().bound_labels(node).site().filter(|_| self.rights().is_on_roster(node))
    }

    pub(super) fn knows_closing_of(&self, site: &CellName) -> bool {
        self.get(&SiteClosing::key(site)).is_some()
    }

    /// Whether it accepts a connection of `other`.
    pub(super) fn admits(&self, other: &Self, wall: UnixMillis) -> bool {
        self.rights().belongs(other.id, &other.certificate, wall, 0).is_ok()
            && self.rights().bound_labels(other.id).admits(&other.cell)
    }

    /// Starts with what is on its disk.
    fn boot(&mut self, wall: UnixMillis) {
        let stored = |record: &Record, is_lost| Stored {
            record: record.clone(),
            is_lost,
            is_verified: true,
        };
        let mut disk: Vec<Stored> = self.current().map(|record| stored(record, false)).collect();
        disk.extend(self.lost().map(|record| stored(record, true)));

        self.records = Records::load(self.id, Limits::default(), disk, &mut Vec::new());
        self.records.set_cell(self.id, self.cell.clone());
        self.records.enforce_rights(mesh(), KeyRotationChain::default(), &mut Vec::new());

        self.power = Power::On;
        self.now = Time::ZERO;
        self.app.restart(self.id);
        self.program.restart();
        self.receipts.restart(wall);
    }
}

impl Run {
    pub(super) fn start(&mut self, number: usize) {
        self.log.push(format!("{number} starts at {}", self.machines[number].cell));
        self.machines[number].boot(self.wall);
    }

    pub(super) fn stop(&mut self, number: usize, power: Power) {
        self.log.push(format!("{number} is {power:?}"));
        self.machines[number].power = power;
        self.relink();
    }
}

/// The labels of a machine at `cell`.
pub(super) fn labels_at(cell: &CellName) -> Labels {
    let role = if *cell == super::office_cell() { "office" } else { "till" };
    Labels::from([(CellName::LABEL.to_owned(), cell.to_string()), ("role".into(), role.into())])
}

fn mesh() -> MeshId {
    MeshId::from_bytes(AUTHORITY.public())
}

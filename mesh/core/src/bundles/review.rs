//! The checks of a bundle before anything of it is taken.

use std::collections::BTreeMap;

use wattle_contracts::bundle::{Index, RecordBatch};
use wattle_contracts::id::{CellName, MeshId, NodeId};
use wattle_contracts::record::{Hlc, Record, RecordKey};
use wattle_contracts::trust::{NodeCertificate, NodeCertificateError, UnixMillis};

use super::selection::tag_of;
use super::{Route, Tags, acts_at, may_be_office};
use crate::clock;
use crate::rights::{NotAMember, Rights, Verifier};

/// The start of 2026, before which no clock that is right has packed a bundle.
pub const EARLIEST_TIME: UnixMillis = UnixMillis(1_767_225_600_000);

/// The node that takes a bundle.
#[derive(Debug, Clone, Copy)]
pub struct Receiver<'a> {
    /// Its cell.
    pub cell: &'a CellName,
    /// Its certificate.
    pub certificate: &'a NodeCertificate,
    /// The rights that its records grant.
    pub rights: &'a Rights,
    /// Its wall clock.
    pub now: UnixMillis,
}

/// The reason why nothing of a bundle is taken.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BundleRefusal {
    /// It is of another mesh.
    #[error("it belongs to {theirs}, but this node to {ours}")]
    OtherMesh {
        /// The bundle's mesh.
        theirs: MeshId,
        /// This node's mesh.
        ours: MeshId,
    },
    /// It is for another cell.
    #[error("it is for the cell {to}, but this node is in {own}")]
    OtherCell {
        /// The cell that it is for.
        to: CellName,
        /// This node's cell.
        own: CellName,
    },
    /// It was packed after now, so one of the two clocks is wrong.
    #[error("it was packed after the time of this machine's clock")]
    Clocks {
        /// This node's clock.
        now: UnixMillis,
        /// The time of packing.
        packed: UnixMillis,
    },
    /// The signer's certificate is invalid or has expired.
    #[error("the certificate of its signer {0} is not valid: {1}")]
    Certificate(NodeId, Box<NodeCertificateError>),
    /// The signer is not a member, or no longer.
    #[error("its signer {0} is not a member: {1}")]
    NotAMember(NodeId, NotAMember),
    /// The signer belongs to another cell than the index states.
    #[error("its signer {0} does not belong to the cell {1}")]
    ForeignSigner(NodeId, CellName),
    /// The declared office of the site is not trusted with the data of other sites.
    #[error(
        "{via} is not a central site, so it can't exchange the bundles of {site} in a hardened mesh; \
         choose one that is: wattle bundle offline cell={site} --via SITE"
    )]
    OfficeNotCentral {
        /// The offline site.
        site: CellName,
        /// Its declared office.
        via: CellName,
    },
    /// No record declares an exchange between the two cells.
    #[error("neither {from} nor {to} is declared as an offline site of the other")]
    Undeclared {
        /// The cell that has packed it.
        from: CellName,
        /// This node's cell.
        to: CellName,
    },
}

/// An authenticated bundle, and the effect that its records will have.
#[derive(Debug)]
pub struct Review {
    /// The exchange that it belongs to.
    pub route: Route,
    /// The rights once it is taken.
    pub rights: Rights,
    /// The keys of this node's records that a revocation in it makes invalid.
    pub dropped: Vec<RecordKey>,
    /// Its reports of which this node has a newer version.
    pub declined: Tags,
    /// Whether it was packed after the time of this node's clock, so that its newest records are held back.
    pub is_from_future: bool,
}

impl Route {
    /// Checks that its office may act for its site.
    pub fn check_office(&self, rights: &Rights) -> Result<(), BundleRefusal> {
        let via = &self.declared.via;
        if may_be_office(via, rights) {
            return Ok(());
        }
        Err(BundleRefusal::OfficeNotCentral { site: self.site.clone(), via: via.clone() })
    }
}

impl Receiver<'_> {
    /// Checks what the index alone shows.
    pub fn check_index(&self, index: &Index) -> Result<(), BundleRefusal> {
        let (theirs, ours, signer) = (index.mesh(), self.rights.mesh(), index.signer());
        if theirs != ours {
            return Err(BundleRefusal::OtherMesh { theirs, ours });
        }
        if index.to != *self.cell {
            return Err(BundleRefusal::OtherCell { to: index.to.clone(), own: self.cell.clone() });
        }
        let proven = index.certificate.prove(ours, signer);
        proven.map_err(|why| BundleRefusal::Certificate(signer, Box::new(why)))?;
        // No certificate can be judged by a clock that was never set.
        if self.now < EARLIEST_TIME { self.check_clocks(index) } else { Ok(()) }
    }

    fn check_clocks(&self, index: &Index) -> Result<(), BundleRefusal> {
        clock::check(self.now, Hlc { millis: index.packed.0, counter: 0 })
            .map_err(|_| BundleRefusal::Clocks { now: self.now, packed: index.packed })
    }

    /// Authenticates a bundle by the records of both sides: its signer may be new here, or revoked by what it carries.
    /// `own` are this node's current records.
    pub fn review<'a>(
        &self,
        index: &Index,
        carried: &'a RecordBatch,
        own: impl Iterator<Item = &'a Record>,
    ) -> Result<Review, BundleRefusal> {
        self.check_index(index)?;
        let own: BTreeMap<&RecordKey, &Record> = own.map(|record| (&record.key, record)).collect();
        let is_genuine =
            |record: &&Record| record.verify().is_ok() && self.rights.prove(record).is_ok();
        let about_rights = carried.current.iter().filter(|one| Rights::is_about_rights(&one.key));
        let both = own.values().copied().chain(about_rights.filter(is_genuine));
        let rights = Rights::of(self.rights.mesh(), self.rights.known_rotations().clone(), both);
        let clocks = self.check_clocks(index);
        self.check_signer(index, &rights).map_err(|why| clocks.clone().err().unwrap_or(why))?;

        let newest = |key: &RecordKey| {
            let carried = carried.current.iter().filter(|record| record.key == *key);
            let both = own.get(key).copied().into_iter().chain(carried.filter(is_genuine));
            both.filter(|record| rights.check(record).is_ok()).max_by_key(|record| record.version)
        };
        let route = Route::between(self.cell, &index.from, newest).ok_or_else(|| {
            BundleRefusal::Undeclared { from: index.from.clone(), to: index.to.clone() }
        })?;
        route.check_office(&rights)?;

        // A site would hold back the declarations that the cargo belongs to. The office has its own, and can't have the
        // site's clock set without wasting the trip.
        if route.is_at_site {
            clocks.clone()?;
        } else {
            self.check_newcomer(index)?;
        }
        let dropped = own.values().filter(|record| rights.check(record).is_err());
        let dropped = dropped.filter(|record| !record.is_node_report());
        let is_outdated = |record: &&Record| {
            record.is_node_report()
                && own.get(&record.key).is_some_and(|known| known.version > record.version)
        };
        Ok(Review {
            route,
            dropped: dropped.map(|record| record.key.clone()).collect(),
            declined: carried.current.iter().filter(is_outdated).filter_map(tag_of).collect(),
            is_from_future: clocks.is_err(),
            rights,
        })
    }

    /// Checks a signer that only its own bundle records. It chooses the date of its certificate, so an invitation that has
    /// expired meanwhile counts only if it was made for that site. It also chooses the date of its record, which in a
    /// hardened mesh must not take the place of a known member's.
    fn check_newcomer(&self, index: &Index) -> Result<(), BundleRefusal> {
        let (signer, shown) = (index.signer(), &index.certificate);
        let invited = shown.invitation.as_ref().and_then(|by| by.body.labels.get(CellName::LABEL));
        let now = if invited.is_some() { UnixMillis(0) } else { self.now };
        match self.rights.belongs(signer, shown, now, 0) {
            Err(why @ NotAMember::InvitationExpired) => Err(BundleRefusal::NotAMember(signer, why)),
            Err(why @ (NotAMember::InvitationExposed | NotAMember::InvitationUsedUp { .. }))
                if self.rights.is_hardened() =>
            {
                Err(BundleRefusal::NotAMember(signer, why))
            }
            _ => Ok(()),
        }
    }

    fn check_signer(&self, index: &Index, rights: &Rights) -> Result<(), BundleRefusal> {
        let (signer, shown) = (index.signer(), &index.certificate);
        let effective = rights.certificate(signer, Some(shown)).unwrap_or_else(|| shown.clone());
        rights
            .belongs(signer, shown, self.now, 0)
            .and_then(|()| rights.check_authority(&effective, self.now))
            .map_err(|why| BundleRefusal::NotAMember(signer, why))?;
        let verifier = Verifier { certificate: self.certificate, reaches_renewer: false };
        let expiry = rights.check_expiry(&effective, self.now, verifier);
        expiry.map_err(|why| BundleRefusal::Certificate(signer, Box::new(why)))?;

        let is_of_sender = match rights.site_of(signer) {
            Some(_) => acts_at(signer, &index.from, rights),
            None => rights.bound_labels_by(shown).admits(&index.from),
        };
        if is_of_sender {
            Ok(())
        } else {
            Err(BundleRefusal::ForeignSigner(signer, index.from.clone()))
        }
    }
}

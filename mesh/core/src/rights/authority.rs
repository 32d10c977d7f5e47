//! The authority's current key, and the validity of what its old keys signed.
//!
//! Of two rotations of one key, a node keeps the first that it learns of: a holder of the old key
//! who comes later with another rotation is refused. A thief who rotates first owns the mesh, since
//! the mesh's id is that key and nothing ranks above it.
//!
//! Records signed by an old key stay valid if the rotation lists them, on every node alike.
//! Certificates, invitations and renewal rights are accepted until the time in the rotation, by the
//! clock of the verifying node. Members get new ones at once.

use std::collections::BTreeSet;
use std::sync::Arc;

use wattle_contracts::id::{AuthorityKey, Fingerprint, NodeId};
use wattle_contracts::record::{KeyRotationRecord, Operator, Record};
use wattle_contracts::trust::{KeyRotationChain, NodeCertificate, UnixMillis, ValidityPeriod};

use super::{NotAMember, Rights, Unauthorized};

/// The rotation of one of the authority's keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RotatedKey {
    successor: AuthorityKey,
    until: UnixMillis,
    /// `None` if the rotation is known only from something based on it, and its list has not
    /// arrived yet.
    retained: Option<Arc<BTreeSet<Fingerprint>>>,
}

impl Rights {
    /// The key that the authority has now.
    pub fn authority(&self) -> AuthorityKey {
        self.authorities().last().unwrap_or(KeyRotationChain::NONE.leads_to(self.mesh))
    }

    /// The authority's former keys, each with the time until which its certificates are accepted.
    pub fn former_authorities(&self) -> impl Iterator<Item = (AuthorityKey, UnixMillis)> + '_ {
        self.authorities().filter_map(|key| Some((key, self.rotated.get(&key)?.until)))
    }

    /// Whether this is a current or former key of the authority.
    pub fn is_of_authority(&self, writer: NodeId) -> bool {
        self.authorities().any(|key| key.as_bytes() == writer.as_bytes())
    }

    /// The authority's keys, oldest first.
    fn authorities(&self) -> impl Iterator<Item = AuthorityKey> + '_ {
        let first = KeyRotationChain::NONE.leads_to(self.mesh);
        let next = |key: &AuthorityKey| self.rotated.get(key).map(|rotated| rotated.successor);
        std::iter::successors(Some(first), next).take(KeyRotationChain::MAX + 1)
    }

    pub(super) fn rotate_key(&mut self, former: AuthorityKey, rotated: &KeyRotationRecord) {
        self.add_rotations(&rotated.key_rotations);
        if let Some(known) = self.rotated.get_mut(&former) {
            if let Some(last) = rotated.key_rotations.last() {
                known.until = last.body.until;
            }
            known.retained = Some(Arc::new(rotated.retained.clone()));
        }
    }

    /// Adds verified key rotations.
    pub(super) fn add_rotations(&mut self, key_rotations: &KeyRotationChain) {
        for rotation in key_rotations.iter() {
            let (successor, until) = (rotation.body.successor, rotation.body.until);
            let rotated = RotatedKey { successor, until, retained: None };
            self.rotated.entry(rotation.body.former).or_insert(rotated);
        }
    }

    /// Checks that this record's rotation is the known one, or the first. A key that was itself
    /// replaced can't restate a rotation, or a holder of two old keys could rewrite the list of
    /// retained records.
    pub(super) fn check_key_rotation(
        &self,
        rotated: &KeyRotationRecord,
        record: &Record,
    ) -> Result<(), Unauthorized> {
        self.check_chain(&rotated.key_rotations)?;
        self.is_retained(rotated.key_rotations.leads_to(self.mesh), record)
    }

    fn check_chain(&self, key_rotations: &KeyRotationChain) -> Result<(), Unauthorized> {
        match self.conflicting_rotation(key_rotations) {
            Some((former, successor)) => Err(Unauthorized::RotatedKey { former, successor }),
            None => Ok(()),
        }
    }

    /// Checks that a replacement certificate is based on the authority's current key. No clock is
    /// involved, so that all nodes hold the same certificate. During the transition period, the
    /// node keeps using the one that it has.
    pub(super) fn check_current_authority(
        &self,
        certificate: &NodeCertificate,
    ) -> Result<(), Unauthorized> {
        for chain in certificate.chains() {
            self.check_chain(chain)?;
            let key = chain.leads_to(self.mesh);
            if self.rotated.contains_key(&key) {
                return Err(Unauthorized::FormerAuthority(key));
            }
        }
        Ok(())
    }

    /// Whether a certificate is based on the key rotations that are known here.
    pub(super) fn is_on_chain(&self, certificate: &NodeCertificate) -> bool {
        self.rotated.is_empty()
            || certificate.chains().all(|chain| self.conflicting_rotation(chain).is_none())
    }

    /// The key and its known successor, if this chain names a different successor.
    fn conflicting_rotation(
        &self,
        key_rotations: &KeyRotationChain,
    ) -> Option<(AuthorityKey, AuthorityKey)> {
        key_rotations.iter().find_map(|rotation| {
            let former = rotation.body.former;
            let known = self.rotated.get(&former)?.successor;
            (known != rotation.body.successor).then_some((former, known))
        })
    }

    /// Checks a record that the authority wrote; `None` if its writer is not the authority.
    pub(super) fn by_authority(&self, record: &Record) -> Option<Result<(), Unauthorized>> {
        let writer = record.version.writer;
        let key = self.authorities().find(|key| key.as_bytes() == writer.as_bytes())?;
        Some(self.is_retained(key, record))
    }

    /// Checks the authority's key behind the invitation in a record.
    pub(super) fn check_inviter(
        &self,
        operator: &Operator,
        record: &Record,
    ) -> Result<(), Unauthorized> {
        let Some(invitation) = operator.invitation() else { return Ok(()) };
        self.check_chain(&invitation.key_rotations)?;
        self.is_retained(invitation.key_rotations.leads_to(self.mesh), record)
    }

    fn is_retained(&self, key: AuthorityKey, record: &Record) -> Result<(), Unauthorized> {
        let Some(retained) = self.rotated.get(&key).and_then(|rotated| rotated.retained.as_ref())
        else {
            return Ok(());
        };
        let is_retained =
            record.fingerprint().is_ok_and(|fingerprint| retained.contains(&fingerprint));
        if is_retained { Ok(()) } else { Err(Unauthorized::FormerAuthority(key)) }
    }

    /// The time until which the key at the end of this chain is accepted; `None` for the current
    /// key.
    fn until(&self, chain: &KeyRotationChain) -> Option<UnixMillis> {
        self.rotated.get(&chain.leads_to(self.mesh)).map(|rotated| rotated.until)
    }

    /// The validity period of a verified certificate, limited by that of the key on which it is
    /// based.
    pub fn validity(&self, certificate: &NodeCertificate) -> Option<ValidityPeriod> {
        let until = certificate.chains().filter_map(|chain| self.until(chain)).min();
        match (certificate.validity(), until) {
            (Some(own), Some(until)) => Some(ValidityPeriod { until: own.until.min(until), ..own }),
            (None, Some(until)) => Some(ValidityPeriod { from: certificate.body.issued, until }),
            (own, None) => own,
        }
    }

    /// Checks that a verified certificate is based on a key of the authority that is valid at
    /// `now`.
    pub fn check_authority(
        &self,
        certificate: &NodeCertificate,
        now: UnixMillis,
    ) -> Result<(), NotAMember> {
        // Fast path: this runs for each peer several times a second, and usually there are no
        // rotations.
        if self.rotated.is_empty() {
            return Ok(());
        }
        for chain in certificate.chains() {
            if let Some((_, known)) = self.conflicting_rotation(chain) {
                return Err(NotAMember::OtherAuthority(known));
            }
            if self.until(chain).is_some_and(|until| now > until) {
                return Err(NotAMember::FormerAuthority);
            }
        }
        Ok(())
    }
}

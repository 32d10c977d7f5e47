//! The effective certificate of a node, and the right to renew it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::id::{Fingerprint, NodeId};
use wattle_contracts::record::{Hlc, RecordKey, Revoked, Version};
use wattle_contracts::trust::{
    Delegation, KeyRotationChain, NodeCertificate, UnixMillis, ValidityPeriod,
};

use super::{Rights, Unauthorized};

/// Time before the end of a renewer's right from which operators are warned. A short right gets its last quarter.
const RENEWER_NOTICE: Duration = Duration::from_secs(30 * 24 * 3600);

impl Rights {
    /// The effective certificate of `node`: the one that supersedes the others, among the recorded
    /// ones and the one that it has `shown`. Renewals by a revoked renewer are ignored.
    pub fn certificate(
        &self,
        node: NodeId,
        shown: Option<&NodeCertificate>,
    ) -> Option<NodeCertificate> {
        // Include the certificates of its earlier keys.
        let names = std::iter::once(node).chain(self.before(node).map(|(before, _)| before));
        let recorded = names.flat_map(|name| {
            let invited = self.admitted.get(&name).map(|admitted| &admitted.first_certificate);
            invited.into_iter().chain(self.renewed.get(&name).map(Arc::as_ref))
        });
        let recorded = recorded.filter_map(|certificate| {
            if certificate.node() == node {
                Some(certificate.clone())
            } else {
                self.for_current_key(certificate, node)
            }
        });
        let counts = |certificate: NodeCertificate| match self.check_renewal(&certificate) {
            Ok(()) => certificate,
            Err(_) => certificate.unrenewed(),
        };
        let all = shown.cloned().into_iter().chain(recorded);
        let all = all.filter(|certificate| self.is_on_chain(certificate)).map(counts);
        all.reduce(|best, other| if other.supersedes(&best) { other } else { best })
    }

    /// The nodes of which a certificate is recorded.
    pub fn recorded(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.admitted.keys().chain(self.renewed.keys()).copied()
    }

    /// The certificate records of invited nodes that have no membership record. The holder of an
    /// invitation's key can create these for any number of keys.
    pub fn without_membership(&self) -> impl Iterator<Item = RecordKey> + '_ {
        let without_membership = self
            .renewed
            .iter()
            .filter(|(_, certificate)| !self.is_membership_recorded(certificate));
        without_membership.map(|(node, _)| RecordKey::Renewed(*node))
    }

    /// Whether the certificate's node has a membership record, or needs none because it did not
    /// join by invitation.
    pub fn is_membership_recorded(&self, certificate: &NodeCertificate) -> bool {
        certificate.invitation.is_none() || self.admitted.contains_key(&certificate.body.node)
    }

    /// The right of `node` to renew certificates, if it has that.
    pub fn renewer(&self, node: NodeId) -> Option<&Arc<Delegation>> {
        let is_revoked = self.is_revoked(node) || self.revoked(&Revoked::Renewer(node));
        self.renewers.get(&node).filter(|_| !is_revoked)
    }

    /// The nodes that may renew certificates at `now`.
    pub fn renewers(&self, now: UnixMillis) -> impl Iterator<Item = NodeId> + '_ {
        let all = self.renewers.keys().copied();
        all.filter(move |node| {
            self.renewer(*node).is_some_and(|delegation| now <= delegation.body.expires)
        })
    }

    /// The renewers whose right ends soon or has ended at `now`, each with the time of that.
    pub fn ending_renewers(&self, now: UnixMillis) -> impl Iterator<Item = (NodeId, UnixMillis)> {
        self.renewers.keys().filter_map(move |node| {
            let body = &self.renewer(*node)?.body;
            let right = ValidityPeriod { from: body.issued, until: body.expires };
            (right.is_late(now) && right.left(now) <= RENEWER_NOTICE)
                .then_some((*node, right.until))
        })
    }

    /// Whether `node` may have this certificate: nobody gives a revoked node one, and a revoked
    /// renewer gives none.
    pub(super) fn check_renewed(
        &self,
        node: NodeId,
        certificate: &NodeCertificate,
    ) -> Result<(), Unauthorized> {
        if self.revoked(&Revoked::Node(node)) {
            return Err(Unauthorized::Revoked(Revoked::Node(node)));
        }
        self.check_current_authority(certificate)?;
        self.check_renewal(certificate)
    }

    fn check_renewal(&self, certificate: &NodeCertificate) -> Result<(), Unauthorized> {
        let Some(renewal) = &certificate.renewal else { return Ok(()) };
        let renewer = renewal.renewer();
        // Lazy: this runs for each peer several times a second, and usually there is no list to
        // search.
        let is_retained = |retained: &BTreeSet<Fingerprint>| {
            let fingerprint = certificate.renewal_fingerprint().ok().flatten();
            fingerprint.is_some_and(|fingerprint| retained.contains(&fingerprint))
        };
        if self
            .replaced_keys
            .get(&renewer)
            .is_some_and(|replaced_keys| !is_retained(&replaced_keys.retained))
        {
            return Err(Unauthorized::KeyReplaced(renewer));
        }
        for revoked in [Revoked::Node(renewer), Revoked::Renewer(renewer)] {
            let Some(retained) = self.revoked.get(&revoked) else { continue };
            if !is_retained(retained) {
                return Err(Unauthorized::Revoked(revoked));
            }
        }
        Ok(())
    }
}

/// The timestamp of a record with this certificate: the certificate's own date, with ties broken by
/// the latest key of the authority. So an older certificate never replaces a newer one, whichever
/// node rewrites it.
pub fn certificate_hlc(certificate: &NodeCertificate) -> Hlc {
    let keys = certificate.chains().map(KeyRotationChain::len).max().unwrap_or(0);
    Hlc { millis: certificate.dated().0, counter: u32::try_from(keys).unwrap_or(u32::MAX) }
}

pub(super) fn check_date(
    certificate: &NodeCertificate,
    version: Version,
) -> Result<(), Unauthorized> {
    if version.at == certificate_hlc(certificate) { Ok(()) } else { Err(Unauthorized::WrongDate) }
}

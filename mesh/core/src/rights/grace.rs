//! The grace period of certificates that have expired because they could not be renewed.
//!
//! A known member stays one for [`GRACE_PERIOD`] after its certificate has expired, so that a
//! renewer can still renew it. While a node reaches no renewer, that period does not run: the node
//! judges by the date of the latest certificate that it knows. So the nodes of a site stay together
//! however long it is partitioned, and still refuse a machine that was lost long before.
//!
//! A certificate's start date is not enforced between nodes: it would only shut out nodes whose clocks are behind.

use std::time::Duration;

use wattle_contracts::trust::{NodeCertificate, NodeCertificateError, UnixMillis};

use super::Rights;

/// The time after its expiry in which a certificate can still be renewed.
pub const GRACE_PERIOD: Duration = Duration::from_secs(30 * 24 * 3600);

/// The node that checks the certificate of another.
#[derive(Debug, Clone, Copy)]
pub struct Verifier<'a> {
    /// Its own certificate.
    pub certificate: &'a NodeCertificate,
    /// Whether it is a renewer, or sees one alive.
    pub reaches_renewer: bool,
}

impl Rights {
    /// Checks that a proven certificate has not expired at `now`, or is within its grace period.
    pub fn check_expiry(
        &self,
        certificate: &NodeCertificate,
        now: UnixMillis,
        verifier: Verifier<'_>,
    ) -> Result<(), NodeCertificateError> {
        let Some(validity) = certificate.validity() else { return Ok(()) };
        let is_valid = now <= validity.until.plus(NodeCertificate::CLOCK_TOLERANCE);
        let is_in_grace = || {
            let start = self.grace_time(now, verifier);
            self.is_recorded(certificate.node())
                && start.is_some_and(|time| time <= validity.until.plus(GRACE_PERIOD))
        };
        if is_valid || is_in_grace() {
            return Ok(());
        }
        let ago = Duration::from_millis(now.0.saturating_sub(validity.until.0));
        Err(NodeCertificateError::Expired(ago))
    }

    /// The time by which grace periods are measured; `None` if there are none. In a mesh without
    /// renewers, expiry is an end that the authority chose, unless the verifier's own certificate
    /// is overdue too.
    fn grace_time(&self, now: UnixMillis, verifier: Verifier<'_>) -> Option<UnixMillis> {
        if verifier.reaches_renewer {
            return Some(now);
        }
        let is_overdue = verifier.certificate.validity().is_some_and(|own| own.is_late(now));
        if !is_overdue && self.renewers(now).next().is_none() {
            return None;
        }
        let dates = self.renewed.values().map(|certificate| certificate.dated());
        Some(dates.fold(verifier.certificate.dated(), Ord::max).min(now))
    }
}

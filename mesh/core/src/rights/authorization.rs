//! Checks that the writer of a record is authorized by the known rights.

use std::collections::BTreeSet;

use wattle_contracts::id::{AppName, Fingerprint, NodeId, OperatorKey};
use wattle_contracts::record::{
    MembershipRecord, Operator, Record, RecordBody, RecordKey, Revoked, Right, SiteCertificate,
    SiteRecord as _, Version,
};
use wattle_contracts::trust::{Invited, NodeCertificate, UnixMillis};

use super::{AdmissionOrder, Rights, Unauthorized, certificates};

impl Rights {
    /// Checks the signatures inside a record, which no other record changes.
    pub fn prove(&self, record: &Record) -> Result<(), Unauthorized> {
        match (&record.key, &record.body) {
            (RecordKey::Membership(node), RecordBody::Membership(admitted)) => {
                Ok(admitted.first_certificate.prove(self.mesh, *node)?)
            }
            (RecordKey::Renewed(node), RecordBody::Renewed(certificate)) => {
                certificate.prove(self.mesh, *node)?;
                certificates::check_date(certificate, record.version)
            }
            (RecordKey::NodeKeyRotation(_), RecordBody::NodeKeyRotation(rotated)) => {
                Ok(rotated.rotation.verify(self.mesh)?)
            }
            (RecordKey::KeyRotation(_), RecordBody::KeyRotation(rotated)) => {
                rotated.key_rotations.authority(self.mesh)?;
                Ok(())
            }
            (RecordKey::Renewer(_), RecordBody::Renewer(delegation)) => {
                Ok(delegation.verify(self.mesh)?)
            }
            (RecordKey::Operator(key), RecordBody::Operator(operator)) => {
                let Some(accepted) = &operator.accepted else { return Ok(()) };
                accepted.invitation.verify(self.mesh)?;
                if accepted.is_by(*key, record.version.at) {
                    Ok(())
                } else {
                    Err(Unauthorized::NotAccepted { operator: *key })
                }
            }
            // Its signer was shown the operators of another mesh as proof of the previous version.
            (RecordKey::App(_), RecordBody::Open(_)) => {
                match record.app().and_then(|app| app.update.as_ref()?.mesh) {
                    Some(mesh) if mesh != self.mesh => Err(Unauthorized::ForeignRollback),
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// Checks that the writer of `record` is authorized to write it.
    pub fn check(&self, record: &Record) -> Result<(), Unauthorized> {
        let writer = record.version.writer;
        if let RecordBody::KeyRotation(rotated) = &record.body {
            return self.check_key_rotation(rotated, record);
        }
        if let Some(stands) = self.by_authority(record) {
            return stands;
        }
        // A node's certificate is its own proof. Revoking a node does not affect the members whose
        // certificates it recorded, since their invitation may have expired since.
        if !matches!(record.body, RecordBody::Membership(_) | RecordBody::Renewed(_)) {
            self.check_not_revoked(record)?;
        }
        // This lists the apps that the record affects, even if its format is unknown here.
        if let RecordBody::Open(open) = &record.body {
            open.also.iter().try_for_each(|app| self.check_declares(record, Some(app)))?;
        }
        match (&record.key, &record.body) {
            (key, _) if SiteCertificate::site_of(key).is_some() && self.may_issue(writer) => Ok(()),
            (RecordKey::Other(key), _) => match &key.right {
                Right::Authority => Err(Unauthorized::OnlyAuthority),
                Right::Admin => self.check_admin(writer),
                Right::Mesh => self.check_declares(record, None),
                Right::App(app) => self.check_declares(record, Some(app)),
                Right::Member => self.check_report(record),
            },
            (RecordKey::OperatorsOnly | RecordKey::Admin(_) | RecordKey::Renewer(_), _) => {
                Err(Unauthorized::OnlyAuthority)
            }
            (RecordKey::Revocation(Revoked::Admin(_)), _) => Err(Unauthorized::OnlyAuthority),
            (RecordKey::Revocation(_), _) => self.check_admin(writer),
            (RecordKey::Operator(key), RecordBody::Operator(operator)) => {
                match operator.invitation() {
                    None => self.check_admin(writer),
                    Some(_) => {
                        self.check_inviter(operator, record)?;
                        self.check_invited(*key, operator, record.version)
                    }
                }
            }
            (RecordKey::Membership(node), RecordBody::Membership(admitted)) => {
                self.check_invitation_use(*node, admitted, self.admission_order(record))
            }
            (RecordKey::Renewed(node), RecordBody::Renewed(certificate)) => {
                self.check_renewed(*node, certificate)
            }
            (RecordKey::NodeKeyRotation(former), RecordBody::NodeKeyRotation(rotated)) => {
                self.check_node_key_rotation(*former, &rotated.rotation, record.version)
            }
            (RecordKey::Cell(site), _) => self.check_summary(site, record),
            (RecordKey::App(app), _) => self.check_declares(record, Some(app)),
            (RecordKey::Link(link), body) => {
                self.check_declares(record, Some(&link.from.app))?;
                // The link grants access to the target's app, so the writer needs rights to that
                // app too.
                let RecordBody::Link(opened) = body else { return Ok(()) };
                let app = &opened.to.app;
                self.check_declares(record, Some(app)).map_err(|why| match why {
                    Unauthorized::OtherApps { operator, apps } => {
                        Unauthorized::LinksElsewhere { operator, apps, to: app.clone() }
                    }
                    why => why,
                })
            }
            (RecordKey::Config(key), _) => self.check_declares(record, Some(&key.component.app)),
            (RecordKey::Secret(key), _) => self.check_declares(record, Some(&key.component.app)),
            // This includes publishers: only admins decide whose components run.
            _ => self.check_declares(record, None),
        }
    }

    /// Checks that the writer was not revoked, or that the revocation retains this record.
    fn check_not_revoked(&self, record: &Record) -> Result<(), Unauthorized> {
        let writer = record.version.writer;
        let operator = OperatorKey::from_bytes(*writer.as_bytes());
        let (is_admin, is_operator) =
            (self.admins.contains(&operator), self.grant(&operator).is_some());
        // A lower rank can't revoke an admin, whatever kind of revocation it uses. A revoked node
        // gains nothing by also being an operator.
        let names: &[Revoked] = match (is_admin, is_operator) {
            (true, _) => &[Revoked::Admin(operator)],
            (false, true) => &[Revoked::Operator(operator), Revoked::Node(writer)],
            (false, false) => &[Revoked::Node(writer)],
        };
        let is_retained = |retained: &BTreeSet<Fingerprint>| {
            record.fingerprint().is_ok_and(|fingerprint| retained.contains(&fingerprint))
        };
        // As with revocations, a node key rotation does not affect an admin's or an operator's key.
        if !is_admin
            && !is_operator
            && let Some(replaced_keys) = self.replaced_keys.get(&writer)
            && !is_retained(&replaced_keys.retained)
        {
            return Err(Unauthorized::KeyReplaced(writer));
        }
        let is_revoked =
            |name: &&Revoked| self.revoked.get(name).is_some_and(|retained| !is_retained(retained));
        match names.iter().find(is_revoked) {
            Some(name) => Err(Unauthorized::Revoked(*name)),
            None => Ok(()),
        }
    }

    /// Checks that `writer` has a membership record: a node without a certificate has no rights in
    /// this mesh.
    pub(super) fn check_member(&self, writer: NodeId) -> Result<(), Unauthorized> {
        if self.is_recorded(writer) { Ok(()) } else { Err(Unauthorized::NotAMember { writer }) }
    }

    fn check_admin(&self, writer: NodeId) -> Result<(), Unauthorized> {
        if self.admins.contains(&OperatorKey::from_bytes(*writer.as_bytes())) {
            Ok(())
        } else {
            Err(Unauthorized::OnlyAdmin { writer })
        }
    }

    /// Whether the key of an invitation may make `key` an operator.
    fn check_invited(
        &self,
        key: OperatorKey,
        operator: &Operator,
        version: Version,
    ) -> Result<(), Unauthorized> {
        let Some(invitation) = operator.invitation() else {
            return self.check_admin(version.writer);
        };
        let body = &invitation.body;
        if version.writer.as_bytes() != body.key.as_bytes() {
            return Err(Unauthorized::BeyondInvitation("it is not signed by the invitation's key"));
        }
        if body.invited != Invited::Operator(operator.apps.clone()) {
            return Err(Unauthorized::BeyondInvitation("it grants different rights"));
        }
        if UnixMillis(version.at.millis) > body.expires.plus(NodeCertificate::CLOCK_TOLERANCE) {
            return Err(Unauthorized::BeyondInvitation("it had expired"));
        }
        if let Some(retained) = self.revoked.get(&Revoked::Invitation(body.key))
            && !retained.contains(&Fingerprint::of_member(key.as_bytes()))
        {
            return Err(Unauthorized::Revoked(Revoked::Invitation(body.key)));
        }
        let before = self.operators.iter().filter(|(other, granted)| {
            **other != key && granted.by == Some(body.key) && granted.version < version
        });
        if before.count() < body.uses as usize {
            Ok(())
        } else {
            Err(Unauthorized::BeyondInvitation("it is used up"))
        }
    }

    /// The position of this membership record in the order of admissions.
    pub(super) fn admission_order(&self, record: &Record) -> AdmissionOrder {
        (self.check_not_revoked(record).is_err(), record.version)
    }

    /// Checks that `node` is among the first nodes that used its invitation. The certificate proves
    /// that it joined, whichever node records it.
    fn check_invitation_use(
        &self,
        node: NodeId,
        admitted: &MembershipRecord,
        admission_order: AdmissionOrder,
    ) -> Result<(), Unauthorized> {
        let Some(invitation) = &admitted.first_certificate.invitation else { return Ok(()) };
        let invited = self.by_invitation.get(&invitation.body.key).into_iter().flatten();
        let before =
            invited.filter(|(recorded, other)| *other != node && *recorded < admission_order);
        if before.count() < invitation.body.uses as usize {
            Ok(())
        } else {
            Err(Unauthorized::BeyondInvitation("it is used up"))
        }
    }

    /// Whether more nodes are recorded for this record's invitation than it allows, so that the
    /// last one must be dropped.
    pub fn is_overfull(&self, record: &Record) -> bool {
        let RecordBody::Membership(admitted) = &record.body else { return false };
        admitted.first_certificate.invitation.as_ref().is_some_and(|invitation| {
            let invited = self.by_invitation.get(&invitation.body.key).map_or(0, BTreeSet::len);
            invited > invitation.body.uses as usize
        })
    }

    /// Whether the writer may declare something of `app`; of no app in particular, if `None`.
    fn check_declares(&self, record: &Record, app: Option<&AppName>) -> Result<(), Unauthorized> {
        let writer = record.version.writer;
        let operator = OperatorKey::from_bytes(*writer.as_bytes());
        if self.admins.contains(&operator) {
            return Ok(());
        }
        if let Some(granted) = self.grant(&operator) {
            return match app {
                _ if granted.site.is_some() => Err(Unauthorized::SiteOperator { operator }),
                Some(app) if granted.apps.contains(app) => Ok(()),
                _ if granted.apps.is_empty() => Err(Unauthorized::ReadOnly { viewer: operator }),
                _ => Err(Unauthorized::OtherApps { operator, apps: granted.apps.clone() }),
            };
        }
        let Some(retained) = &self.operators_only else { return Ok(()) };
        let is_retained =
            record.fingerprint().is_ok_and(|fingerprint| retained.contains(&fingerprint));
        if is_retained { Ok(()) } else { Err(Unauthorized::NoOperator { writer }) }
    }
}

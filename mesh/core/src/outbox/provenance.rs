//! Verifies the origin of a message on the node that receives it.
//!
//! A connection or a signature proves the node that has published a message. Its site and its app are claims, which
//! [`OriginCheck::verify`] accepts if the receiver's own records bear them out: the node is at that site, and may run a publisher
//! of that app with a grant for the subject. Nothing in a message says that an operator has published it, so that is no way around.
//!
//! A hardened mesh checks every message, and believes its central nodes. Any other mesh checks only subjects that are private or
//! bound to a site. An honest node can still send forged rows, from an outbox that other sites may write. So such an outbox proves
//! no other site, and must not use the ids of another store.
//!
//! A refused message stays with its sender, which tries again: the receiver may only lack a record.

mod grants;
mod peer;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{AppName, CellName, ComponentId, NodeId, Subject};
use wattle_contracts::message::{
    Delivery, DeliveryReply, DeliveryStop, Envelope, Group, GroupSite, IdOwner, MessageId,
    OutboxTag, OwnerTag, Stamp,
};
use wattle_contracts::wire::reasons::Reason;

pub use self::grants::MessageGrants;
use self::grants::PublishGrant;
pub use self::peer::MessagePeer;
use super::{MessageRouter, PublishedThrough};
use crate::desired_state::DesiredState;
use crate::rights::Rights;

/// The verified origin of a message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Provenance {
    /// The site at which it was published, if that is known.
    pub site: Option<CellName>,
    /// The app through whose provider it was published, if that is known.
    pub app: Option<AppName>,
    /// The scope of its id.
    pub id_scope: IdScope,
}

/// The outboxes within which the id of a row counts, if it names no owner. Any other message has the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IdScope {
    /// The outboxes from which the row may come.
    pub(super) outboxes: BTreeSet<OutboxTag>,
    /// Whether it must not make the rows of other outboxes look like duplicates.
    pub(super) is_confined: bool,
}

/// One message as its sender describes it.
#[derive(Debug, Clone, Copy)]
pub struct OriginClaim<'a> {
    /// The node that is proven to have sent it.
    pub sender: NodeId,
    /// The node that has published it. That is another one for a message from a bundle, or one that is relayed unsigned.
    pub publisher: NodeId,
    /// The site, unless it is the publisher's.
    pub site: Option<&'a CellName>,
    /// The app.
    pub app: Option<&'a AppName>,
    /// The subject.
    pub subject: &'a Subject,
    /// The receiving component or outlet; `None` for any subscriber.
    pub target: Option<&'a ComponentId>,
    /// The site of a per-site subscriber.
    pub to: Option<&'a GroupSite>,
}

/// The reason why a message is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OriginRefusal {
    /// The sender has no right to pass on the publisher's messages.
    #[error("node {} may not pass on the messages of node {} (rule: speaker)", sender.short(), publisher.short())]
    Carrier {
        /// The node that has sent it.
        sender: NodeId,
        /// The node that it names.
        publisher: NodeId,
    },
    /// The publisher is not at the site that it names.
    #[error("node {} does not belong to the site `{site}` (rule: site)", node.short())]
    Site {
        /// The publisher.
        node: NodeId,
        /// The site.
        site: CellName,
    },
    /// No grant covers it.
    #[error(
        "no app lets node {} publish `{subject}` to this subscriber. Grant the subject to a component that may run there, \
         or publish at a central site of a hardened mesh (rule: subject)",
        node.short()
    )]
    Subject {
        /// The publisher.
        node: NodeId,
        /// The subject.
        subject: Subject,
    },
    /// Its publisher or its subscriber may not use the subject.
    #[error("the app `{owner}` is `private`, so `{app}` can't use `{subject}`")]
    Private {
        /// The private app.
        owner: AppName,
        /// The other app.
        app: AppName,
        /// The subject.
        subject: Subject,
    },
    /// Its id or its bookmark could make real messages look like duplicates.
    #[error(
        "its id belongs to another node than {}, or to a database that may not be there. If the database has moved, \
         its new home sends the message: drop this copy. If it came with another store's backup, first check that the other \
         store has delivered it, and that --from-site was right (rule: speaker)",
        .0.short()
    )]
    Id(NodeId),
    /// Its outbox is shared, and its id could make the messages of another store look like duplicates.
    #[error(
        "its outbox is shared, and its id belongs to another store. If this outbox has taken that one's place at a central \
         site, give it `writers` at central sites only. Otherwise the message is forged or a copy: drop it (rule: writers)"
    )]
    BorrowedId,
}

/// The receiver's knowledge.
#[derive(Clone, Copy)]
pub struct OriginCheck<'a> {
    /// The declared apps.
    pub desired: &'a DesiredState,
    /// The members.
    pub rights: &'a Rights,
    /// This node, and the sites that exchange bundles.
    pub router: MessageRouter<'a>,
    /// Returns [`MessagePeer::new`] of a node.
    pub peer: &'a dyn Fn(NodeId) -> Arc<MessagePeer>,
}

impl OriginCheck<'_> {
    /// Whether the publishers of `subject` need a grant.
    pub fn applies_to(&self, subject: &Subject) -> bool {
        self.rights.is_hardened() || self.desired.message_grants().is_site_bound(subject)
    }

    /// Verifies the origin of one message of any kind.
    pub fn verify(&self, claim: OriginClaim<'_>) -> Result<Provenance, OriginRefusal> {
        let grants = self.desired.message_grants();
        let apps = claim.app.into_iter().chain(claim.target.map(|target| &target.app));
        for app in apps {
            // A broker's subjects are not the mesh's.
            check_privacy(self.desired, app, claim.subject).or_else(|refusal| {
                let mut covering = grants.covering(claim.subject, claim.target);
                covering
                    .find(|it| it.only_to.is_some() && it.provider.app == *app)
                    .map(drop)
                    .ok_or(refusal)
            })?;
        }

        let publisher = (self.peer)(claim.publisher);
        if self.applies_to(claim.subject) {
            self.check_carrier(claim.sender, claim.publisher)?;
            if !self.believes(&publisher) {
                let own = claim.target.and_then(|target| self.own_instance(target));
                let claim = OriginClaim { to: own.as_ref().or(claim.to), ..claim };
                let (grant, site) = self.find_grant(&publisher, claim)?;
                return Ok(Provenance {
                    site,
                    app: Some(grant.provider.app.clone()),
                    ..Provenance::default()
                });
            }
        }
        Ok(Provenance {
            site: claim.site.or(publisher.site()).cloned(),
            app: claim.app.cloned(),
            ..Provenance::default()
        })
    }

    /// Verifies the messages of a delivery for `target`, and returns their origins by sequence. It ends the delivery before the first
    /// one that is refused, and fails if none is left.
    pub fn verify_delivery(
        &self,
        delivery: &mut Delivery,
        target: &ComponentId,
    ) -> Result<BTreeMap<u64, Provenance>, OriginRefusal> {
        // Even a delivery without messages raises the floor of its publisher.
        if self.rights.is_hardened() {
            self.check_carrier(delivery.publisher, delivery.remembered_as())?;
        }

        let mut origins = BTreeMap::new();
        let mut count = 0;
        for (sequence, body) in &delivery.messages {
            // Otherwise one message would be handled with the origin of another.
            if origins.contains_key(sequence) {
                break;
            }
            match self.verify_durable(delivery, target, body) {
                Ok(origin) => origins.extend(origin.map(|origin| (*sequence, origin))),
                Err(refusal) if count == 0 => return Err(refusal),
                Err(_) => break,
            }
            count += 1;
        }
        delivery.messages.truncate(count);
        Ok(origins)
    }

    /// Checks an operator's message for `groups` on the node that publishes it, as their nodes will. Returns the provider whose
    /// grant it uses, if it needs one.
    pub fn authorize_operator(
        &self,
        subject: &Subject,
        groups: &BTreeSet<Group>,
    ) -> Result<Option<PublishedThrough>, OriginRefusal> {
        let me = self.router.me;
        let peer = (self.peer)(me);
        if peer.is_trusted || !self.applies_to(subject) {
            return Ok(None);
        }

        let claim = OriginClaim {
            sender: me,
            publisher: me,
            site: None,
            app: None,
            subject,
            target: None,
            to: None,
        };
        let provider = &self.find_grant(&peer, claim)?.0.provider;
        for group in groups {
            self.find_grant(
                &peer,
                OriginClaim { app: Some(&provider.app), to: group.site.as_ref(), ..claim },
            )?;
        }

        let limits = self.router.subscriptions.limits(provider).unwrap_or_default();
        Ok(Some(PublishedThrough { provider: provider.clone(), limits, relayed: None }))
    }

    /// Verifies one body of a delivery. The question of a log reaches no handler, and has no origin.
    fn verify_durable(
        &self,
        delivery: &Delivery,
        target: &ComponentId,
        body: &[u8],
    ) -> Result<Option<Provenance>, OriginRefusal> {
        let (envelope, stamped) = Envelope::split(body);
        let log = envelope.log.as_ref();
        if let Some(bookmark) = log.and_then(|log| log.bookmark) {
            self.check_bookmark(delivery, target, bookmark)?;
        }
        if envelope.is_question() {
            return Ok(None);
        }

        // The handler's side reads the stamp in the same two steps.
        let (formers, stamped) = Stamp::split_formers(stamped);
        let stamp = Stamp::split(stamped).0;
        let publisher = envelope.published_by.unwrap_or(delivery.remembered_as());
        self.check_id(publisher, stamp.map(|stamp| stamp.id))?;

        let claim = OriginClaim {
            sender: delivery.publisher,
            publisher,
            site: log.and_then(|log| log.site.as_ref()),
            app: envelope.app.as_ref(),
            subject: &delivery.subject,
            target: Some(target),
            to: delivery.group.site.as_ref(),
        };
        let mut origin = self.verify(claim)?;
        let Some(Stamp { id, .. }) = stamp else { return Ok(Some(origin)) };

        let named = log.and_then(|log| log.outbox);
        let owner = IdOwner::of(id.publisher);
        let inherited = log.map_or(&formers.inherited, |log| &log.inherited);
        let former: Vec<OutboxTag> = inherited.outboxes_of(id).collect();

        // An honest node sends whatever its outbox has, so believing it is not enough.
        if let Some(outbox) = named.or(formers.outbox).filter(|_| self.rights.is_hardened()) {
            let grants = self.desired.message_grants();
            let peer = (self.peer)(publisher);
            let mut owners = former.iter().copied().map(IdOwner::Store).chain(owner);
            if !owners.all(|owner| grants.may_use_ids(&peer, outbox, owner)) {
                return Err(OriginRefusal::BorrowedId);
            }
            if grants.is_exposed(&peer, outbox) {
                origin.site.take_if(|site| !peer.is_at(site));
            }
        }

        if owner.is_none() {
            origin.id_scope = self.id_scope(claim, named, formers.outbox)?;
            self.check_former_stores(publisher, &former)?;
            origin.id_scope.outboxes.extend(former);
        }
        Ok(Some(origin))
    }

    /// The scope of an id without an owner. Its log has `named` the outbox, unless it is a copy, as in a bundle.
    fn id_scope(
        &self,
        claim: OriginClaim<'_>,
        named: Option<OutboxTag>,
        of_copy: Option<OutboxTag>,
    ) -> Result<IdScope, OriginRefusal> {
        let grants = self.desired.message_grants();
        let peer = (self.peer)(claim.publisher);
        let is_checked = self.rights.is_hardened() && !self.believes(&peer);
        let is_allowed = |it: &OutboxTag| !is_checked || grants.may_record(self.rights, &peer, *it);

        // A copy may outlast its outbox, and must not be refused for that.
        let named = named.or(of_copy.filter(is_allowed));
        let mut outboxes: BTreeSet<OutboxTag> = named.into_iter().collect();
        if named.is_none() {
            for grant in grants.covering(claim.subject, claim.target) {
                outboxes
                    .extend(peer.places.iter().filter_map(|(_, labels)| grant.outbox_at(labels)));
            }
        }

        outboxes.retain(is_allowed);
        if is_checked && outboxes.is_empty() {
            return Err(OriginRefusal::Id(claim.publisher));
        }
        let is_confined = is_checked || (self.rights.is_hardened() && named.is_some());
        Ok(IdScope { outboxes, is_confined })
    }

    /// Checks that `node` may record a row under its `former` stores too. Those may still send it, and it would be booked twice.
    fn check_former_stores(&self, node: NodeId, former: &[OutboxTag]) -> Result<(), OriginRefusal> {
        let grants = self.desired.message_grants();
        let peer = (self.peer)(node);
        let is_allowed = !self.rights.is_hardened()
            || self.believes(&peer)
            || former.iter().all(|it| grants.may_record(self.rights, &peer, *it));
        if is_allowed { Ok(()) } else { Err(OriginRefusal::Id(node)) }
    }

    /// The grant that covers a message, and the site that it proves.
    fn find_grant<'c>(
        &'c self,
        peer: &MessagePeer,
        claim: OriginClaim<'c>,
    ) -> Result<(&'c PublishGrant, Option<CellName>), OriginRefusal> {
        let OriginClaim { publisher: node, subject, .. } = claim;
        let may_use = |app| self.desired.reservations().withholder(app, subject).is_none();
        let grants = self
            .desired
            .message_grants()
            .covering(subject, claim.target)
            .filter(|it| claim.app.is_none_or(|app| *app == it.provider.app));

        for grant in grants {
            if grant.only_to.is_none() && !(may_use(&grant.user) && may_use(&grant.provider.app)) {
                continue;
            }
            for place in peer.places.iter().filter(|it| {
                grant.allows(self.rights, peer, it, subject)
                    && grant.reaches(&it.1, claim.to, self.router.sites)
            }) {
                if claim.site.is_none_or(|site| *site == place.0) {
                    return Ok((grant, Some(place.0.clone())));
                }
                // Another site may well have written the row, but this node's word does not prove it.
                if grant.is_shared_outbox {
                    return Ok((grant, None));
                }
            }
        }

        Err(match claim.site.filter(|site| !peer.is_at(site)) {
            Some(site) => OriginRefusal::Site { node, site: site.clone() },
            None => OriginRefusal::Subject { node, subject: subject.clone() },
        })
    }

    /// Checks that `sender` may deliver the messages of `publisher`. It could alter them, so it must be the office of the
    /// publisher's site, or the node that has taken the bundle at this one's.
    fn check_carrier(&self, sender: NodeId, publisher: NodeId) -> Result<(), OriginRefusal> {
        if self.rights.first(sender) == self.rights.first(publisher) {
            return Ok(());
        }

        let carrier = (self.peer)(sender);
        let is_office =
            |site: &CellName| self.router.office_of(site).is_some_and(|it| carrier.is_at(it));
        let is_neighbour =
            |site: &CellName| self.router.office_of(site).is_some() && carrier.is_at(site);
        let is_allowed = self.believes(&carrier)
            || (self.peer)(publisher).sites().any(is_office)
            || (self.peer)(self.router.me).site().is_some_and(is_neighbour);
        if is_allowed { Ok(()) } else { Err(OriginRefusal::Carrier { sender, publisher }) }
    }

    /// The site of this node's instance of `target`, if it has one for each. A sender could address it by any label of this node.
    fn own_instance(&self, target: &ComponentId) -> Option<GroupSite> {
        let MessageRouter { me, subscriptions, sites } = self.router;
        GroupSite::of(subscriptions.per(target)?, sites.labels(me)?)
    }

    /// Checks that the sender of `delivery` may write `bookmark` into the inbox of `target`, which even a question does.
    fn check_bookmark(
        &self,
        delivery: &Delivery,
        target: &ComponentId,
        bookmark: MessageId,
    ) -> Result<(), OriginRefusal> {
        let node = delivery.publisher;
        let peer = (self.peer)(node);
        if !self.rights.is_hardened() || self.believes(&peer) {
            return Ok(());
        }

        if !matches!(IdOwner::of(bookmark.publisher), Some(IdOwner::Bookmarks(_))) {
            return Err(OriginRefusal::Id(node));
        }
        let to = self.own_instance(target);
        if !self.desired.message_grants().may_reach(
            self.rights,
            &peer,
            to.as_ref(),
            self.router.sites,
        ) {
            return Err(OriginRefusal::Subject { node, subject: delivery.subject.clone() });
        }
        self.check_id(node, Some(bookmark))
    }

    /// Checks that an `id` from a log of `node` has no other owner.
    fn check_id(&self, node: NodeId, id: Option<MessageId>) -> Result<(), OriginRefusal> {
        let rights = self.rights;
        let Some(id) = id.filter(|_| rights.is_hardened()) else { return Ok(()) };
        let peer = (self.peer)(node);
        if self.believes(&peer) {
            return Ok(());
        }

        let is_own = match IdOwner::of(id.publisher) {
            Some(IdOwner::NodeLog(tag) | IdOwner::Bookmarks(tag)) => {
                // A machine that has joined again may still have the rows of its revoked id.
                let has_tag =
                    |node| [node, rights.present(node)].map(OwnerTag::of_node).contains(&tag);
                has_tag(peer.first)
                    || rights.recorded().filter(|other| has_tag(*other)).all(|other| {
                        rights.first(other) == peer.first
                            || rights.is_expelled(rights.present(other))
                    })
            }
            Some(IdOwner::Store(outbox)) => {
                self.desired.message_grants().may_serve(rights, &peer, outbox)
            }
            None => !rights.is_recorded(id.publisher),
        };
        if is_own { Ok(()) } else { Err(OriginRefusal::Id(node)) }
    }

    /// Whether the claims of `peer` need no check. This node has checked its own messages when they were published.
    fn believes(&self, peer: &MessagePeer) -> bool {
        peer.is_trusted || peer.first == self.rights.first(self.router.me)
    }
}

impl From<OriginRefusal> for CallError {
    fn from(refusal: OriginRefusal) -> Self {
        Self::new(ErrorKind::NotAllowed, Reason::Unverified.with(refusal))
    }
}

/// The refusal counts as no attempt, and holds up no other subject.
impl From<OriginRefusal> for DeliveryReply {
    fn from(refusal: OriginRefusal) -> Self {
        Self { handled: 0, stopped: Some(DeliveryStop::Busy(Reason::Unverified.with(refusal))) }
    }
}

/// Checks that no private app keeps `app` from using `subject`.
pub(crate) fn check_privacy(
    desired: &DesiredState,
    app: &AppName,
    subject: &Subject,
) -> Result<(), OriginRefusal> {
    desired.reservations().withholder(app, subject).map_or(Ok(()), |owner| {
        Err(OriginRefusal::Private {
            owner: owner.clone(),
            app: app.clone(),
            subject: subject.clone(),
        })
    })
}

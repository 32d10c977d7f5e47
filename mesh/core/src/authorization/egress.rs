//! Authorization on the caller's node: the links that a component's call may take.

use wattle_contracts::id::{ComponentId, ContractId, Subject};
use wattle_contracts::record::{AccessRequest, Denial, ProviderKind, Rule};

use super::Granted;
use crate::desired_state::{DesiredState, Target};
use crate::links::{Import, ImportTarget};
use crate::outbox::check_privacy;

/// A call that a component of this node wants to make.
pub struct EgressCall<'a> {
    /// The calling component.
    pub source: &'a ComponentId,
    /// The contract that it imports.
    pub contract: &'a ContractId,
    /// The function that it calls.
    pub function: &'a str,
    /// The resource that the call accesses.
    pub asked: AccessRequest<'a>,
}

/// The receiver of a published message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageSink {
    /// The mesh's own subscribers.
    Mesh,
    /// An external broker.
    Broker,
    /// A component that exports the producer contract.
    Component,
}

impl<'a> EgressCall<'a> {
    /// The call by which `source` publishes a message.
    pub fn publish(
        source: &'a ComponentId,
        contract: &'a ContractId,
        subject: &'a Subject,
        is_durable: bool,
    ) -> Self {
        let function = if is_durable { "publish-durable" } else { "publish" };
        Self { source, contract, function, asked: AccessRequest::Publish(subject) }
    }

    /// Checks that `link` grants the call, leaving aside the size of its arguments and rate limits.
    pub fn fits(&self, link: &ImportTarget) -> Result<(), Denial> {
        link.options.grant.allows(self.function, &self.asked, 0)
    }

    /// The links of `import` that the call [fits](Self::fits). If there is none, returns the last
    /// denial and its link's target.
    pub fn fitting_links<'t>(
        &self,
        import: &'t Import,
    ) -> Result<Vec<&'t ImportTarget>, (Denial, &'t ComponentId)> {
        let mut denial = None;
        let mut links = Vec::with_capacity(import.targets().len());
        for link in import.targets() {
            match self.fits(link) {
                Ok(()) => links.push(link),
                Err(why) => denial = Some((why, &link.to)),
            }
        }
        denial.filter(|_| links.is_empty()).map_or(Ok(links), Err)
    }

    /// Chooses the target of a message about `subject` among the links of `import`. Returns it with
    /// the links that lead there, one of which must still [`authorize`](super::authorize) the call.
    pub fn publish_target<'t>(
        &self,
        desired: &DesiredState,
        import: &'t Import,
        subject: &Subject,
    ) -> Result<
        (&'t ComponentId, MessageSink, impl Iterator<Item = Granted<'t>> + use<'a, 't>),
        Denial,
    > {
        let accepting = |link: &'t ImportTarget| Some((link, sink(desired, link, subject)?));
        let targets: Vec<_> = import.targets().iter().filter_map(accepting).collect();
        let fitting = targets.iter().find(|(link, _)| self.fits(link).is_ok());
        let Some(&(chosen, chosen_sink)) = fitting.or(targets.first()) else {
            let names: Vec<String> =
                import.targets().iter().map(|link| format!("`{}`", link.to)).collect();
            let mut what = format!(
                "{} does not let `{}` publish to `{subject}`; its `subjects` say what may be \
                 published",
                names.join(", "),
                self.source,
            );
            if desired.message_grants().is_site_bound(subject) {
                what = format!("{what}, and `{{site}}` is `{}` on this node", desired.site_token());
            }
            return Err(Denial::new(Rule::Subject, what));
        };

        if chosen_sink == MessageSink::Mesh {
            for app in [&self.source.app, &chosen.to.app] {
                check_privacy(desired, app, subject)
                    .map_err(|why| Denial::new(Rule::Subject, why.to_string()))?;
            }
        }

        // All links to the mesh's own subjects lead to this node's outbox.
        let links = targets.into_iter().filter(move |(link, sink)| {
            link.to == chosen.to || (*sink == MessageSink::Mesh && chosen_sink == MessageSink::Mesh)
        });
        Ok((&chosen.to, chosen_sink, links.map(move |(link, _)| (import.contract(), link))))
    }
}

/// The kind of receiver to which `link` leads, if it accepts messages about `subject` from this node's site.
fn sink(desired: &DesiredState, link: &ImportTarget, subject: &Subject) -> Option<MessageSink> {
    let site = desired.site_token();

    // A grant by itself knows no site, and takes `{site}` for any.
    let mut granted =
        link.options.grant.subjects.iter().filter(|it| it.matches(subject)).peekable();
    if granted.peek().is_some() && !granted.any(|pattern| pattern.matches_at(subject, site)) {
        return None;
    }

    match desired.target(&link.to).ok()? {
        Target::Component(_) => Some(MessageSink::Component),
        Target::Provider(spec) => match &spec.kind {
            ProviderKind::Messaging { subjects } => subjects
                .iter()
                .any(|pattern| pattern.matches_at(subject, site))
                .then_some(MessageSink::Mesh),
            kind => kind.is_broker().then_some(MessageSink::Broker),
        },
    }
}

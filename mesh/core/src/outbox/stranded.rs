//! Warns about a change of an app that leaves messages without a receiver.
//!
//! A message waits in the queue of a group, so each group of the declared app is compared with its successor of the same
//! name. Another group that takes the same subjects is no successor: it has a queue of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use wattle_contracts::id::{LabelSelector, LocalName, SubjectPattern};
use wattle_contracts::message::Group;
use wattle_contracts::record::{App, BridgeDirection, LinkSpec, ProviderKind};

use super::Subscriptions;
use super::log::bereft_queue;

/// Maximum number of patterns that a warning lists.
const MAX_LISTED: usize = 5;

/// The warnings if `after` replaces the app `before`, or if that is removed. `apps` are all declared apps, with or
/// without it.
pub fn receiver_warnings<'a>(
    before: &App,
    after: Option<&App>,
    apps: impl IntoIterator<Item = &'a App>,
) -> Vec<String> {
    let others: Vec<&App> = apps.into_iter().filter(|app| app.name != before.name).collect();
    let continuing = Publishers::of(others.iter().copied().chain(after));
    // The messages of a removed app are expected to go with it.
    let all = Publishers::of(others.iter().copied().chain(after).chain(after.and(Some(before))));

    let previous = Receiver::all(before);
    let next = after.map(Receiver::all).unwrap_or_default();
    let mut warnings = Vec::new();
    for (name, receiver) in &previous {
        let group = Group::new(before.name.clone(), name.clone());
        let successor = next.get(name);
        let mut lost = receiver.lost(&all, successor);
        if after.is_some() {
            lost.extend(receiver.brokered.iter().filter(|one| !takes(successor, one)).cloned());
        }

        // The command that deletes the messages of a removed group covers all its subjects, so they share one warning.
        let mut by_heir = BTreeMap::<_, BTreeSet<SubjectPattern>>::new();
        for one in &lost {
            let judged = lost.iter().filter(|other| successor.is_none() || *other == one);
            let heir = heir_of(name, &judged.collect::<Vec<_>>(), &previous, &next);
            by_heir.entry(heir).or_default().insert(one.clone());
        }
        for (heir, lost) in by_heir {
            let loss = LostSubjects {
                group: &group,
                heir: heir.map(|name| Group::new(before.name.clone(), name.clone())),
                is_removed: successor.is_none(),
                is_published: !receiver.lost(&continuing, successor).is_disjoint(&lost),
                kept: successor.into_iter().flat_map(Receiver::patterns).collect(),
                has_sites: Subscriptions::new(after).has_sites(),
                lost: &lost,
            };
            warnings.push(loss.to_string());
        }
        if let Some(successor) = successor {
            warnings.extend(left_sites(&group, receiver, successor));
            warnings.extend(changed_inbox(&group, receiver, successor));
        }
    }
    warnings.extend(after.into_iter().flat_map(|after| left_rows(before, after)));
    warnings
}

/// The group among `next` that takes all of `lost` over from the group `name`.
fn heir_of<'a>(
    name: &LocalName,
    lost: &[&SubjectPattern],
    previous: &BTreeMap<LocalName, Receiver<'_>>,
    next: &'a BTreeMap<LocalName, Receiver<'_>>,
) -> Option<&'a LocalName> {
    let receiver = previous.get(name)?;
    // A group that took these subjects before has its own copies of the messages.
    let is_heir = |(name, heir): &(&LocalName, &Receiver<'_>)| {
        lost.iter().all(|one| takes(Some(heir), one) && !takes(previous.get(*name), one))
    };
    let is_rival = |(other, one): &(&LocalName, &Receiver<'_>)| {
        *other != name && lost.iter().any(|it| takes(Some(one), it) && !takes(next.get(*other), it))
    };
    let rivals: Vec<_> = previous.iter().filter(is_rival).collect();
    // As in a log, only the component tells which of several groups an heir succeeds.
    let succeeds = |(_, heir): &(&LocalName, &Receiver<'_>)| {
        rivals.iter().all(|(_, rival)| {
            heir.component == receiver.component && heir.component != rival.component
        })
    };
    let heirs = next.iter().filter(is_heir).filter(succeeds);
    heirs.min_by_key(|(_, heir)| heir.component != receiver.component).map(|(name, _)| name)
}

/// The subjects that may enter the mesh.
#[derive(Default)]
struct Publishers<'a> {
    /// Those of the mesh's own providers.
    published: BTreeSet<&'a SubjectPattern>,
    /// Those that bridges bring from brokers.
    bridged: BTreeSet<&'a SubjectPattern>,
}

impl<'a> Publishers<'a> {
    fn of(apps: impl Iterator<Item = &'a App>) -> Self {
        let mut all = Self::default();
        for app in apps {
            for provider in app.providers.values() {
                if let ProviderKind::Messaging { subjects } = &provider.kind {
                    all.published.extend(subjects);
                }
            }
            let inward = app.bridges.iter().filter(|one| one.direction == BridgeDirection::In);
            all.bridged.extend(inward.flat_map(|bridge| &bridge.subjects));
        }
        all
    }
}

/// A group of subscriptions, or the bridges to one broker.
#[derive(Default)]
struct Receiver<'a> {
    /// Its patterns on the mesh's own subjects.
    mesh: Vec<SubjectPattern>,
    /// Its patterns on brokers.
    brokered: Vec<SubjectPattern>,
    /// Whether it is a bridge, which gets nothing that came by a bridge.
    is_bridge: bool,
    /// The label that defines its sites, unless it is shared.
    per: Option<&'a str>,
    on: LabelSelector,
    inbox: Option<&'a LocalName>,
    component: Option<&'a LocalName>,
}

impl<'a> Receiver<'a> {
    /// The receivers of `app`, by the name of their group.
    fn all(app: &'a App) -> BTreeMap<LocalName, Self> {
        let mut all = BTreeMap::<LocalName, Self>::new();
        for spec in &app.subscriptions {
            let receiver = all.entry(spec.group.clone()).or_default();
            match spec.provider {
                Some(_) => receiver.brokered.extend_from_slice(&spec.subjects),
                None => receiver.mesh.extend_from_slice(&spec.subjects),
            }
            receiver.inbox = spec.inbox.as_ref();
            receiver.component = Some(&spec.component);
            if let Some(component) = app.components.get(&spec.component) {
                receiver.per = component.per.as_deref();
                receiver.on = component.on.clone();
            }
        }
        for (name, outlet) in app.outlets().filter(|(_, outlet)| outlet.is_bridge) {
            let Some(provider) = app.providers.get(outlet.provider) else { continue };
            let bridges = app.bridges.iter().filter(|bridge| {
                bridge.direction == BridgeDirection::Out && bridge.provider == *outlet.provider
            });
            let receiver = Self {
                mesh: bridges.flat_map(|bridge| &bridge.subjects).cloned().collect(),
                is_bridge: true,
                per: provider.per.as_deref(),
                on: provider.on.clone(),
                ..Self::default()
            };
            all.insert(name, receiver);
        }
        all
    }

    fn patterns(&self) -> impl Iterator<Item = &SubjectPattern> + Clone {
        self.mesh.iter().chain(&self.brokered)
    }

    /// The patterns of `publishers` that this receiver gets, and of which its `successor` misses some subjects.
    fn lost(
        &self,
        publishers: &Publishers<'_>,
        successor: Option<&Self>,
    ) -> BTreeSet<SubjectPattern> {
        let kept = successor.map(|next| next.mesh.as_slice()).unwrap_or_default();
        let mut lost = BTreeSet::new();
        for own in self.mesh.iter().filter(|own| !own.is_covered_by(kept)) {
            let published = publishers.published.iter().filter_map(|one| one.intersection(own));
            lost.extend(published.filter(|common| !common.is_covered_by(kept)));

            // The successor may subscribe at the broker instead.
            let bridged = publishers.bridged.iter().filter_map(|one| one.intersection(own));
            lost.extend(bridged.filter(|common| !self.is_bridge && !takes(successor, common)));
        }
        lost
    }
}

/// Whether `receiver` takes all subjects of `pattern`, from any source.
fn takes(receiver: Option<&Receiver<'_>>, pattern: &SubjectPattern) -> bool {
    receiver.is_some_and(|receiver| pattern.is_covered_by(receiver.patterns()))
}

/// The subjects that a group would no longer take.
struct LostSubjects<'a> {
    group: &'a Group,
    lost: &'a BTreeSet<SubjectPattern>,
    /// The patterns that the group would have.
    kept: Vec<&'a SubjectPattern>,
    is_removed: bool,
    /// Whether its app has per-site parts, so that it accepts the messages for earlier versions.
    has_sites: bool,
    /// Whether such messages can still be published afterwards.
    is_published: bool,
    /// A group that would begin to take all of them.
    heir: Option<Group>,
}

impl fmt::Display for LostSubjects<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, lost, kept, is_removed, has_sites, is_published, heir } = self;
        write!(f, "the group `{group}` stops receiving {}", listed(lost.iter()))?;
        let is_partly_kept = |kept: &&SubjectPattern| {
            lost.iter().any(|one| one.intersection(kept).is_some() && !one.is_covered_by([*kept]))
        };
        let exceptions: Vec<_> = kept.iter().copied().filter(is_partly_kept).collect();
        if !exceptions.is_empty() {
            write!(f, " (except {})", listed(exceptions.into_iter()))?;
        }

        if let Some(heir) = heir {
            return write!(f, ". `{heir}` takes its place, and also gets the messages that wait");
        }

        let which = match (is_published, is_removed) {
            (true, false) => ", which can still be published. Waiting and new messages stay",
            (true, true) => ", which can still be published. Waiting messages stay",
            (false, _) => ". Waiting messages stay",
        };
        // The name of a group that remains would also cover the subjects that it still takes.
        let dropped = if *is_removed { (*group).clone() } else { bereft_queue(group) };
        write!(
            f,
            "{which} in its queue for as long as `keep` says, and a later subscription that matches \
             gets them. To hand them to an existing one: wattle message outbox move {group} TO_GROUP; to \
             delete them: wattle message outbox drop {dropped} --waiting --everywhere"
        )?;
        if *has_sites && !is_removed {
            f.write_str(
                ". Since the app has `per`, the group may still get those that wait already",
            )?;
        }
        Ok(())
    }
}

fn listed<'a>(patterns: impl ExactSizeIterator<Item = &'a SubjectPattern>) -> String {
    let more = patterns.len().saturating_sub(MAX_LISTED);
    let listed: Vec<String> = patterns.take(MAX_LISTED).map(|one| format!("`{one}`")).collect();
    let listed = listed.join(", ");
    if more == 0 { listed } else { format!("{listed} and {more} more") }
}

/// The warning about the queues of sites at which `next` may have no instance.
fn left_sites(group: &Group, previous: &Receiver<'_>, next: &Receiver<'_>) -> Option<String> {
    let is_narrower = previous.on.and(&next.on) != previous.on;
    let change = match (previous.per, next.per) {
        (None, None) => return None,
        (Some(one), Some(other)) if one == other && !is_narrower => return None,
        (Some(one), Some(other)) if one == other => "gets another `on`".into(),
        (_, Some(label)) => format!("gets an instance for each `{label}`"),
        (Some(label), None) => format!("no longer has an instance for each `{label}`"),
    };
    Some(format!(
        "the subscriber of the group `{group}` {change}. Messages that wait for a site at which it \
         does not run stay in their queue for as long as `keep` says. To list them: wattle message \
         outbox; to hand them to another subscription: wattle message outbox move {group} TO_GROUP"
    ))
}

/// The warning of a hardened mesh if `after` may grant less than the app `before`, or if that is removed. Receivers then refuse
/// the messages that still wait.
pub fn grant_warning(before: &App, after: Option<&App>) -> Option<String> {
    // An empty list restricts nothing.
    let covers = |kept: &[SubjectPattern], old: &[SubjectPattern]| {
        kept.is_empty() || (!old.is_empty() && old.iter().all(|one| one.is_covered_by(kept)))
    };
    let is_kept = |link: &LinkSpec| {
        let after = after?;
        let next = after
            .links
            .iter()
            .find(|it| it.from == link.from && it.to == link.to && it.name == link.name)?;
        let provided = before.providers.get(&link.to)?.kind.subjects();
        Some(
            covers(after.providers.get(&link.to)?.kind.subjects(), provided)
                && covers(&next.options.grant.subjects, &link.options.grant.subjects)
                && after.components.get(&link.from)?.on == before.components.get(&link.from)?.on,
        )
    };

    let publishes =
        |link: &&LinkSpec| before.providers.get(&link.to).is_some_and(|it| it.kind.is_messaging());
    let LinkSpec { from, to, .. } =
        before.links.iter().filter(publishes).find(|link| is_kept(link) != Some(true))?;
    Some(format!(
        "`{}/{from}` may lose subjects of `{to}`, or nodes. Messages that wait outside the central sites are \
         refused without a grant, and expire with `keep`: if `wattle message outbox` lists any, grant them again",
        before.name
    ))
}

/// The warnings about rows of an outbox that their provider would no longer allow. A log skips such a row.
fn left_rows(before: &App, after: &App) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, provider) in &before.providers {
        let Some(outbox) = &provider.outbox else { continue };
        // No node serves the database any more, so its log ends at once.
        if !after.providers.contains_key(outbox) {
            warnings.push(format!(
                "the outbox `{0}/{outbox}` is removed. Messages that wait in it are not delivered, and `wattle message \
                 outbox` does not list them. Unless another outbox has a current copy of them, keep or declare this one as the \
                 outbox of `{0}/{name}` until none is left",
                before.name
            ));
            continue;
        }

        let next = after.providers.get(name).filter(|next| next.outbox == provider.outbox);
        let change = match (&provider.kind, next.map(|next| &next.kind)) {
            (_, None) => "stops using",
            (
                ProviderKind::Messaging { subjects },
                Some(ProviderKind::Messaging { subjects: kept }),
            ) if !subjects.iter().all(|one| one.is_covered_by(kept)) => "allows fewer subjects in",
            _ => continue,
        };
        warnings.push(format!(
            "the provider `{}/{name}` {change} the outbox `{outbox}`. Messages that it no longer allows are \
             delivered only until the app changes again, and then stay in the table `wattle_outbox`: \
             wait until `wattle message outbox` lists none",
            before.name
        ));
    }
    warnings
}

/// The warning about the record of handled messages, which stays in the previous inbox.
fn changed_inbox(group: &Group, previous: &Receiver<'_>, next: &Receiver<'_>) -> Option<String> {
    let inbox = previous.inbox.filter(|_| previous.inbox != next.inbox)?;
    Some(format!(
        "the group `{group}` stops using the inbox `{inbox}`, which records the messages that it has \
         handled. One that is delivered again then takes effect again: keep `inbox = \"{inbox}\"`, or \
         make sure that the handler tolerates this"
    ))
}

#[cfg(test)]
mod tests;

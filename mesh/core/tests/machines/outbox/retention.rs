//! The limits that a provider sets for its messages.

use wattle_contracts::record::{App, ProviderKind, ProviderSpec, QueueLimits, Retention};

use super::cases::{published, stepped};
use super::*;

const DAY: u64 = 24 * 3600 * 1000;

fn through(limits: QueueLimits) -> PublishedThrough {
    PublishedThrough { provider: "shop/sales".parse().unwrap(), limits, relayed: None }
}

fn keeping(keep: Retention) -> QueueLimits {
    QueueLimits { keep: Some(keep), ..QueueLimits::default() }
}

fn declared(queue: QueueLimits) -> Subscriptions {
    let mut app = App::new("shop".parse().unwrap());
    let kind = ProviderKind::Messaging { subjects: vec!["a".parse().unwrap()] };
    app.providers
        .insert("sales".parse().unwrap(), ProviderSpec { queue, ..ProviderSpec::new(kind) });
    Subscriptions::new([&app])
}

fn set_limits(outbox: &mut Outbox, subscriptions: &Subscriptions) {
    outbox.set_limits(MessageRouter {
        me: PUBLISHER,
        subscriptions,
        sites: &SiteDirectory::default(),
    });
}

fn publish(outbox: &mut Outbox, group: Group, limits: QueueLimits) -> Result<u64, Full> {
    let (subject, through) = ("a".parse().unwrap(), through(limits));
    let sequence = outbox.publish(OutboxTime(0), &subject, 10, &[group].into(), Some(&through))?;
    outbox.written(sequence, true);
    Ok(sequence)
}

fn expired(outbox: &mut Outbox, days: u64, roads: &Roads) -> Vec<u64> {
    let actions = stepped(outbox, days * DAY, roads);
    let settle = |action| {
        let Action::Settle { group, sequence, how: Settled::Expired } = action else { return None };
        outbox.settled(&group, sequence, Settled::Expired);
        Some(sequence)
    };
    actions.into_iter().filter_map(settle).collect()
}

#[test]
fn each_message_expires_by_the_current_setting_of_its_provider() {
    let (mut outbox, nobody) = (Outbox::new(Config::default(), 1, [], []), Roads::default());
    let sale = publish(&mut outbox, group(), QueueLimits::default()).unwrap();
    let other = published(&mut outbox, "a");
    set_limits(&mut outbox, &declared(keeping(Retention::UntilHandled)));
    assert_eq!(expired(&mut outbox, 8, &nobody), [other]);
    // Removing the app does not shorten the time.
    set_limits(&mut outbox, &Subscriptions::default());
    assert!(expired(&mut outbox, 89, &nobody).is_empty());
    set_limits(&mut outbox, &declared(keeping(Retention::Millis(90 * DAY))));
    assert!(expired(&mut outbox, 90, &nobody).is_empty());
    assert_eq!(expired(&mut outbox, 91, &nobody), [sale]);
    assert!(outbox.is_empty());
}

#[test]
fn a_message_without_a_provider_takes_the_limits_of_its_subscribers_app() {
    let limits = keeping(Retention::UntilHandled);
    let found = |subject: &str, group: &str| {
        let (subject, group) = (subject.parse().unwrap(), group.parse::<Group>().unwrap());
        declared(limits).limits_for(None, &subject, [&group], &Config::default())
    };
    assert_eq!(found("a", "shop/ledger"), Some(through(limits)));
    assert_eq!((found("b", "shop/ledger"), found("a", "bank/ledger")), (None, None));
}

#[test]
fn a_provider_with_a_size_has_that_space_to_itself() {
    let mut outbox = Outbox::new(Config { max_messages: 4, ..Config::default() }, 1, [], []);
    let limits = QueueLimits { max_messages: Some(10), ..QueueLimits::default() };
    assert_eq!(std::iter::from_fn(|| publish(&mut outbox, group(), limits).ok()).count(), 10);
    let full = publish(&mut outbox, group(), limits).unwrap_err().to_string();
    assert!(full.contains("the queue of `shop/sales` on this node is full: 10 messages"), "{full}");
    (0..3).for_each(|_| _ = published(&mut outbox, "a"));
    assert_eq!(outbox.status(OutboxTime(0))[0].waiting, 13);
}

#[test]
fn messages_for_a_site_without_members_expire_after_a_grace_period() {
    let mut outbox = Outbox::new(Config::default(), 1, [], []);
    let north = group().at(GroupSite::new("cell", "north"));
    let price = publish(&mut outbox, north, keeping(Retention::UntilHandled)).unwrap();
    let vacated = Roads { vacated: Some(OutboxTime(100 * DAY)), ..Roads::default() };
    assert!(expired(&mut outbox, 107, &vacated).is_empty());
    assert!(outbox.status(OutboxTime(0))[0].problem.as_ref().unwrap().contains("no members"));
    assert_eq!(expired(&mut outbox, 108, &vacated), [price]);
}

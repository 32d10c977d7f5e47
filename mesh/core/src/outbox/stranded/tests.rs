use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::{ComponentSpec, ProviderSpec};

use super::*;

const PARTS: &str = r#"
[component.office]
wasm = "a"
uses = ["books"]
[component.clerk]
wasm = "a"
uses = ["books"]
[component.archivist]
wasm = "a"
uses = ["archive"]
[component.tills]
wasm = "a"
per = "cell"
[component.northern]
wasm = "a"
per = "cell"
on = { region = "north" }
[provider.books]
contract = "wattle:sql"
[provider.archive]
contract = "wattle:sql"
[provider.plant]
contract = "wattle:messaging"
backend = "mqtt"
"#;

/// An app with the common parts, and `more`.
fn app(name: &str, more: &[&str]) -> App {
    let text = format!("app = \"{name}\"{PARTS}{}", more.concat());
    let manifest = Manifest::parse("app.toml", &text).unwrap();
    let mut app = App::new(manifest.app);
    for (name, declared) in manifest.components {
        let blank = crate::fault_tolerance::tests::component(Default::default());
        app.components.insert(name, ComponentSpec { on: declared.on, per: declared.per, ..blank });
    }
    for (name, declared) in manifest.providers {
        app.providers.insert(
            name,
            ProviderSpec { outbox: declared.outbox, ..ProviderSpec::new(declared.kind) },
        );
    }
    App { subscriptions: manifest.subscriptions, bridges: manifest.bridges, ..app }
}

fn list(subjects: &str) -> String {
    format!("subjects = {:?}\n", subjects.split(' ').collect::<Vec<_>>())
}

fn publishes(subjects: &str) -> String {
    format!(
        "[provider.news]\ncontract = \"wattle:messaging\"\noutbox = \"books\"\n{}",
        list(subjects)
    )
}

fn subscribes(component: &str, subjects: &str, keys: &str) -> String {
    format!("[[subscribe]]\ncomponent = \"{component}\"\n{}{keys}\n", list(subjects))
}

fn bridge(end: &str, subjects: &str) -> String {
    format!("[[bridge]]\n{end} = \"plant\"\n{}", list(subjects))
}

/// The warnings about a change of the app `chain`, which publishes `sales.>`.
fn changed(before: &[&str], after: &[&str]) -> Vec<String> {
    let sales = publishes("sales.>");
    let before = app("chain", &[&[sales.as_str()], before].concat());
    let after = app("chain", &[&[sales.as_str()], after].concat());
    receiver_warnings(&before, Some(&after), [&before])
}

fn resubscribed(before: &str, after: &str) -> Vec<String> {
    changed(&[&subscribes("office", before, "")], &[&subscribes("office", after, "")])
}

#[track_caller]
fn is_one_with(warnings: &[String], parts: &[&str]) {
    let [warning] = warnings else { panic!("{warnings:#?}") };
    assert!(parts.iter().all(|part| warning.contains(part)), "{warning}");
}

#[track_caller]
fn is_none(warnings: &[String]) {
    assert!(warnings.is_empty(), "{warnings:#?}");
}

#[test]
fn a_provider_without_an_outbox_gets_the_same_warning() {
    let plain = publishes("sales.>").replace("outbox = \"books\"\n", "");
    let [before, after] =
        ["sales.>", "sale.>"].map(|it| app("chain", &[&plain, &subscribes("office", it, "")]));
    assert_eq!(receiver_warnings(&before, Some(&after), []), resubscribed("sales.>", "sale.>"));
}

#[test]
fn a_typo_in_a_subject_is_reported_with_its_remedies() {
    let expected = "the group `chain/chain` stops receiving `sales.>`, which can still be published. \
        Waiting and new messages stay in its queue for as long as `keep` says, and a later \
        subscription that matches gets them. To hand them to an existing one: wattle message outbox \
        move chain/chain TO_GROUP; to delete them: wattle message outbox drop chain/chain:subscription=none --waiting \
        --everywhere. Since the app has `per`, the group may still get those that wait already";
    assert_eq!(resubscribed("sales.>", "sale.>"), [expected]);
}

#[test]
fn only_subjects_that_are_published_and_were_received_count() {
    is_none(&resubscribed("sales.north", "sales.north stock.>"));
    is_none(&resubscribed("sales.> stock.>", "sales.>"));
    is_none(&resubscribed(">", "sales.>"));
    is_none(&resubscribed("sales.>", "sales.* sales.*.>"));
    is_none(&resubscribed("sale.>", "sales.>"));
    is_none(&changed(&[], &[]));
}

#[test]
fn a_partial_overlap_names_what_is_lost_and_what_stays() {
    is_one_with(&resubscribed("*.north", "*.south"), &["receiving `sales.north`, which"]);
    is_one_with(&resubscribed("sales.>", "sales.*"), &["`sales.>` (except `sales.*`), which"]);
    let many = "sales.a sales.b sales.c sales.d sales.e sales.f sales.g";
    is_one_with(&resubscribed(many, "stock"), &["`sales.e` and 2 more"]);
}

#[test]
fn a_renamed_group_is_named_as_the_successor_and_one_with_its_own_copies_is_not() {
    let old = subscribes("office", "sales.>", "");
    let new = subscribes("clerk", "sales.>", "group = \"books\"");
    let parts = ["`chain/books` takes its place"];
    is_one_with(&changed(&[&old], &[&new]), &parts);
    is_one_with(&changed(&[&old, &new], &[&new]), &["move chain/chain TO_GROUP;"]);
}

#[test]
fn a_subject_that_moves_is_reported_apart_from_one_that_ends() {
    let [old, kept] = ["sales.a sales.b sales.c", "sales.a"].map(|it| subscribes("office", it, ""));
    let new = subscribes("clerk", "sales.c", "group = \"books\"");
    let warnings = changed(&[&old], &[&kept, &new]);
    let (ended, moved) = warnings.split_at(1);
    is_one_with(ended, &["receiving `sales.b`, which"]);
    is_one_with(moved, &["receiving `sales.c`. `chain/books` takes its place"]);
    is_one_with(&changed(&[&old], &[&new]), &["`sales.b`, `sales.c`", "drop chain/chain "]);
}

#[test]
fn groups_that_are_renamed_together_are_told_apart_by_their_components() {
    let group = |component, name| {
        subscribes(component, "sales.>", &format!("group = \"{name}\"\ninbox = \"books\""))
    };
    let (a, b) = (group("office", "a"), group("clerk", "b"));
    let (c, d) = (group("clerk", "c"), group("office", "d"));
    let warnings = changed(&[&a, &b], &[&c, &d]);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].contains("`chain/d` takes") && warnings[1].contains("`chain/c` takes"));

    // The log gives the messages of `a` to no group that succeeds `b`.
    let warnings = changed(&[&a, &b], &[&c]);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].contains("move chain/a TO_GROUP"), "{warnings:?}");

    // Neither the same component nor a new one tells two groups apart.
    for before in [[&b, &group("clerk", "e")], [&a, &group("office", "e")]] {
        let warnings = changed(&[before[0], before[1]], &[&c]);
        assert!(warnings.len() == 2 && warnings.iter().all(|one| one.contains("TO_GROUP")));
    }
}

#[test]
fn subjects_that_are_renamed_on_both_sides_leave_only_the_waiting_messages() {
    let version =
        |subjects| app("chain", &[&publishes(subjects), &subscribes("office", subjects, "")]);
    let warnings = receiver_warnings(&version("sales.>"), Some(&version("orders.>")), []);
    let (of_group, of_provider) = warnings.split_at(1);
    is_one_with(of_group, &["receiving `sales.>`. Waiting messages stay"]);
    is_one_with(of_provider, &["allows fewer subjects"]);
}

#[test]
fn a_provider_that_no_longer_allows_the_rows_of_its_outbox_is_reported() {
    let sales = publishes("sales.>");
    let before = app("chain", &[&sales]);
    let warnings = |after: &str| receiver_warnings(&before, Some(&app("chain", &[after])), []);
    is_none(&warnings(&publishes("sales.> stock")));
    is_one_with(&warnings(&publishes("sales.*")), &["`chain/news` allows fewer subjects in"]);
    for after in [
        sales.replace("books", "archive"),
        sales.replace("outbox = \"books\"\n", ""),
        sales.replace("news", "post"),
        String::new(),
    ] {
        is_one_with(&warnings(&after), &["`chain/news` stops using the outbox `books`"]);
    }

    let mut after = app("chain", &[&sales.replace("books", "archive")]);
    after.providers.retain(|name, _| name.as_str() != "books");
    is_one_with(&receiver_warnings(&before, Some(&after), []), &["`chain/books` is removed"]);
}

#[test]
fn a_removed_app_is_reported_only_for_the_messages_of_other_apps() {
    let subscription = subscribes("office", "sales.> stock.>", "");
    let of_broker = subscribes("office", "sensors.>", "from = \"plant\"");
    let office = app("office", &[&publishes("stock.>"), &subscription, &of_broker]);
    is_none(&receiver_warnings(&office, None, [&office]));

    let shops = app("shops", &[&publishes("sales.*")]);
    let warnings = receiver_warnings(&office, None, [&office, &shops]);
    is_one_with(&warnings, &["`office/office` stops receiving `sales.*`, which"]);
    is_none(&receiver_warnings(&shops, None, [&office, &shops]));
}

#[test]
fn another_component_keeps_the_messages_unless_it_leaves_sites_or_the_inbox() {
    let swapped = |(before, old), (after, new)| {
        changed(&[&subscribes(before, "sales.>", old)], &[&subscribes(after, "sales.>", new)])
    };
    let (books, archive) = ("inbox = \"books\"", "inbox = \"archive\"");
    is_none(&swapped(("office", ""), ("clerk", books)));
    is_none(&swapped(("office", books), ("clerk", books)));
    is_none(&swapped(("northern", ""), ("tills", "")));
    for new in [archive, ""] {
        is_one_with(&swapped(("office", books), ("archivist", new)), &["using the inbox `books`"]);
    }
    is_one_with(&swapped(("tills", ""), ("northern", "")), &["gets another `on`"]);
    is_one_with(&swapped(("tills", ""), ("office", "")), &["no longer has an instance for each"]);
    is_one_with(&swapped(("office", ""), ("tills", "")), &["gets an instance for each `cell`"]);
}

#[test]
fn brokers_and_bridges_are_publishers_and_receivers() {
    let direct = |subjects| subscribes("office", subjects, "from = \"plant\"");
    let own = |subjects| subscribes("office", subjects, "");
    let inward = bridge("from", "sensors.>");
    let lost = ["stops receiving `sensors.>`"];
    is_one_with(&changed(&[&direct("sensors.>")], &[&direct("sensor.>")]), &lost);
    is_one_with(&changed(&[&inward, &own("sensors.>")], &[&inward, &own("sensor.>")]), &lost);
    is_none(&changed(&[&inward, &own("sensors.>")], &[&direct("sensors.>")]));
    is_none(&changed(&[&direct("sensors.>")], &[&inward, &own("sensors.>")]));

    // The mesh's own messages do not come from the broker.
    is_one_with(&changed(&[&own("sales.>")], &[&direct("sales.>")]), &["`sales.>`, which"]);

    // What enters by a bridge never leaves by one.
    let warnings = changed(&[&inward, &bridge("to", ">")], &[&inward, &bridge("to", "stock")]);
    is_one_with(&warnings, &["`chain/plant-bridge` stops receiving `sales.>`, which"]);
}

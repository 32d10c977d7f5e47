use std::time::Duration;

use wattle_sdk::testing::{self, Service};
use wattle_sdk::websockets::Handler as _;
use wattle_sdk::{ErrorKind, sql};

use super::*;

#[test]
fn the_fakes_pass_the_checks_of_a_real_node() -> Result<()> {
    testing::set_config("tax", 19);
    testing::set_secret("token", "sesame");
    testing::respond("checks.shout", on_message);
    testing::use_outbox();
    checks::all()?;
    for (site, message) in testing::sent() {
        testing::deliver(on_message, message, &site);
    }
    assert_eq!(checks::outcomes()?, ["malformed parked", "sent handled"]);
    testing::published().into_iter().try_for_each(on_message)?;
    on_timer(timers::Firing::new("service"))?;
    assert_eq!(
        testing::request(route, "GET", "/events", "")?.body(),
        r#"["durable","later from default","scheduled","sent from default","timer service"]"#
    );
    assert_eq!(testing::logged(), vec![(log::Level::Info, "received checks.note".into()); 3]);
    Ok(())
}

#[test]
fn only_the_errors_of_a_request_are_shown_to_its_client() -> Result<()> {
    testing::set_available(Service::KeyValue, false);
    for (path, body, status, part) in [
        ("/echo/caf%C3%A9", "\"b\"", 200, r#"["café","b"]"#),
        ("/echo/a", "{", 400, "body is invalid"),
        ("/echo/%ff", "", 400, "path is invalid"),
        ("/echo/a", &" ".repeat(http::MAX_BODY + 1), 413, "16 MiB"),
        ("/other", "", 404, "not found"),
        ("/events", "", 500, "log has the reason"),
    ] {
        let response = testing::request(route, "POST", path, body)?;
        assert!(response.status() == status && response.body().contains(part), "{response:?}");
    }
    Ok(())
}

#[test]
fn a_counter_keeps_its_expiry() -> Result<()> {
    let bucket = kv::open("default")?;
    bucket.set_expiring("count", 1, Duration::from_secs(2))?;
    testing::advance(Duration::from_secs(1));
    assert_eq!(bucket.increment("count", 1)?, 2);
    testing::advance(Duration::from_secs(1));
    assert!(!bucket.exists("count")?);
    Ok(())
}

#[test]
fn migrations_are_applied_by_number_and_database() -> Result<()> {
    testing::migrate("../migrations")?;
    assert_eq!(sql::open("default")?.query::<u8>("SELECT id FROM notes", ())?, [1, 2]);
    assert_eq!(sql::open("archive")?.execute("DELETE FROM old_notes", ())?, 0);
    Ok(())
}

#[test]
fn only_the_forward_part_of_another_tools_folder_runs() -> Result<()> {
    let db = sql::open("default")?;
    for folder in std::fs::read_dir("../folders")? {
        let folder = folder?.path();
        testing::migrate(&folder)?;
        assert_eq!(db.execute("DELETE FROM steps WHERE done = 'abc'", ())?, 1, "{folder:?}");
        db.execute("DROP TABLE steps", ())?;
    }
    Ok(())
}

#[test]
fn an_outbox_publishes_only_what_commits() -> Result<()> {
    testing::use_outbox();
    let db = sql::open("default")?;
    let abandoned = db.begin()?;
    messages::publish_durable("abandoned", "")?;
    checks::fails(db.execute("CREATE TABLE outside (id)", ()), ErrorKind::Busy);
    drop(abandoned);
    db.transaction(|_| messages::publish_durable("committed", ""))?;
    let [message] = testing::published().try_into().unwrap();
    assert_eq!(message.subject, "committed");
    Ok(())
}

#[test]
fn the_clock_publishes_scheduled_messages_in_order_and_expires_sent_ones() -> Result<()> {
    let seconds = Duration::from_secs;
    checks::fails(messages::cancel("key"), ErrorKind::NotFound);
    testing::use_outbox();
    messages::schedule("b", seconds(3), "second", "")?;
    messages::schedule("a", seconds(2), "first", "")?;
    let id = messages::send(messages::Destination::new("north").deadline(seconds(2)), "a", "")?;

    testing::advance(seconds(1));
    assert_eq!(
        (testing::published(), messages::outcome(&id)?),
        (vec![], messages::Outcome::Waiting)
    );
    testing::advance(seconds(2));
    let subjects: Vec<_> = testing::published().into_iter().map(|one| one.subject).collect();
    assert_eq!(subjects, ["first", "second"]);
    assert_eq!(messages::outcome(&id)?, messages::Outcome::Expired);
    let (site, late) = testing::sent().remove(0);
    assert_eq!(testing::deliver(on_message, late, &site), messages::Outcome::Expired);
    assert!(!messages::cancel("a")?);
    Ok(())
}

#[test]
fn a_broadcast_reaches_the_open_connections_of_its_group() -> Result<()> {
    let all @ [member, left, closed] = &["a", "b", "c"].map(|id| Connection(id.into()));
    for connection in all {
        Chat::open(connection, Request::default())?;
        assert_eq!(testing::received(connection), ["welcome".into()]);
    }
    left.leave("/")?;
    closed.close(1000, "")?;
    Chat::message(member, "/", "hello".into())?;
    assert_eq!(all.each_ref().map(testing::received), [vec!["hello".into()], vec![], vec![]]);
    checks::fails(closed.send("late"), ErrorKind::NotFound);
    Ok(())
}

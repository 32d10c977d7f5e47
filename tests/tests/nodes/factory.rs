//! The example `factory`, as its README runs it: built from a copy, and with real servers and browsers.

mod erp;
mod project;
mod sites;

use std::collections::BTreeMap;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use wattle_tests::browser::{self, Browser};
use wattle_tests::clock::Clock;
use wattle_tests::network::Network;
use wattle_tests::requirement::{networks, programs};
use wattle_tests::servers::{self, modbus};
use wattle_tests::wait::{eventually, holds};

use self::project::Project;
use self::sites::{OFFICE, PLANT, SETPOINT, Sites, TEMPERATURE};
use crate::languages::has;

/// Timeout of a step, during which the nodes may still be optimising the engines of two languages.
const PATIENCE: Duration = Duration::from_secs(240);

/// Number of readings that a sensor sends while the line is down.
const BACKLOG: u16 = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plant_works_through_a_crash_and_a_cut_line_and_its_office_gets_everything() {
    let test = "the factory on real nodes";
    let tools = ["certutil", browser::PROGRAM, "curl", "keepalived", "mosquitto_pub"];
    if !(networks(test)
        && Clock::is_available(test)
        && programs(test, &tools)
        && has(test, &["npm"])
        && servers::is_installed(test, "mosquitto")
        && modbus::is_installed(test))
    {
        return;
    }
    let project = Project::set_up().await;
    let mut sites = Sites::start(&project).await;

    sites.add_user("north", PLANT).await;
    let mut tablet = sites.log_in(PLANT).await;
    shows_live_values(&sites, &mut tablet, 100).await;

    // The address moves, so each machine dies once, with whatever it runs and leads.
    for celsius in [150, 200] {
        let holder = sites.holder().await;
        sites.plant[holder].stop(Signal::KILL).await;
        shows_live_values(&sites, &mut tablet, celsius).await;
        sites.plant[holder].up(&[]).await;
    }
    sites.holder().await;
    // A failover may store a reading twice.
    let around_the_crashes = "SELECT DISTINCT CAST(celsius AS INTEGER) FROM readings \
        WHERE sensor = 'dryer' AND celsius IN (101, 151, 201) ORDER BY 1";
    sites.has("hq", around_the_crashes, "101 151 201").await;

    loses_no_reading_while_the_line_is_down(&sites, &mut tablet).await;

    sites.sense("kiln", 301).await;
    shows(&mut tablet, "Alarm: kiln has reached 301").await;
    sites.has("hq", "SELECT count(*) FROM escalations", "1").await;
    sites.add_user("hq", OFFICE).await;
    let mut desk = sites.log_in(OFFICE).await;
    shows(&mut desk, "kiln at north reached 301").await;

    assert_eq!(sites.plc.read(SETPOINT).await, 0);
    desk.submit("/recipes", &[("plant", "north"), ("name", "Rye"), ("celsius", "230")]).await;
    eventually("the PLC has the recipe's setpoint", PATIENCE, async || {
        let setpoint = sites.plc.read(SETPOINT).await;
        holds(setpoint == 230, setpoint)
    })
    .await;

    reports_the_backlog_to_the_erp(&sites).await;
    tokio::join!(tablet.close(), desk.close());
}

#[tokio::test]
async fn its_own_tests_and_its_rehearsal_pass() {
    let test = "the factory's own tests";
    if !networks(test) || !has(test, &["npm"]) {
        return;
    }
    let project = Project::set_up().await;
    // Without a network, since the manifest names a broker and an ERP system.
    let mut network = Network::new();
    let place = network.isolated_place();

    let tested = project.wattle_at(&place, &["test"]).await;
    for component in ["line", "web", "office"] {
        let calls = format!("factory/{component} got ");
        assert!(tested.contains(&calls) && !tested.contains(&format!("{calls}0")), "{tested}");
    }

    let rehearse = ["sim", "run", "--wasm", "--json", "rehearsal/scenario.toml"];
    let run: Value = serde_json::from_str(&project.wattle_at(&place, &rehearse).await).unwrap();
    for oracle in ["one-per-site", "messages-kept"] {
        let verdicts = run["verdicts"].as_array().unwrap();
        let verdict = verdicts.iter().find(|verdict| verdict["oracle"] == oracle).unwrap();
        assert!(verdict["checked"].as_u64() > Some(0), "{verdict}");
    }
    assert!(run["responses"]["200"].as_u64() > Some(10), "{}", run["responses"]);
}

/// Changes the temperatures at the PLC and at a sensor, to values above `celsius`, until the page follows both without a reload.
async fn shows_live_values(sites: &Sites, tablet: &mut Browser, mut celsius: u16) {
    eventually("the tablet is live", PATIENCE, async || {
        celsius += 1;
        tablet.try_value("window.isSamePage = true").await?;

        sites.plc.write(TEMPERATURE, celsius).await;
        sites.sense("dryer", celsius).await;
        shows(tablet, &format!("oven: {celsius} ")).await;
        shows(tablet, &format!("dryer: {celsius} ")).await;

        let is_live = "window.isSamePage && document.getElementById('connection').textContent";
        let state = tablet.try_value(is_live).await?;
        holds(state == "Live", state)
    })
    .await;
}

async fn loses_no_reading_while_the_line_is_down(sites: &Sites, tablet: &mut Browser) {
    let values = "SELECT CAST(celsius AS INTEGER) FROM readings WHERE sensor = 'press' ORDER BY 1";

    sites.network.unplug_link();
    for celsius in 1..=BACKLOG {
        sites.sense("press", celsius).await;
    }
    shows(tablet, &format!("press: {BACKLOG} ")).await;
    sites.plc.write(TEMPERATURE, 50).await;
    shows(tablet, "oven: 50 ").await;
    sites.plc.write(TEMPERATURE, 51).await;
    shows(tablet, "oven: 51 ").await;
    sites.has("hq", values, "").await;

    sites.network.plug_link();
    let sent: Vec<String> = (1..=BACKLOG).map(|celsius| celsius.to_string()).collect();
    sites.has("hq", values, &sent.join(" ")).await;
    let from_plc = "SELECT DISTINCT plant FROM readings WHERE sensor = 'oven' AND celsius = 50";
    sites.has("hq", from_plc, "north").await;
}

async fn reports_the_backlog_to_the_erp(sites: &Sites) {
    eventually("the ERP system has the summary", PATIENCE, async || {
        // A summary replaces earlier ones of its shift, and the shift may have changed in between.
        let summaries = sites.erp.summaries().into_iter();
        let of_press = summaries.filter(|one| one.plant == "north" && one.sensor == "press");
        let shifts: BTreeMap<_, _> = of_press.map(|one| (one.shift.clone(), one)).collect();

        let count: u16 = shifts.values().map(|one| one.readings).sum();
        let total: f64 = shifts.values().map(|one| one.mean * f64::from(one.readings)).sum();
        let expected: f64 = (1..=BACKLOG).map(f64::from).sum();
        holds(count == BACKLOG && (total - expected).abs() < 1e-6, shifts)
    })
    .await;
}

/// Waits until the text of the page contains `part`.
async fn shows(browser: &mut Browser, part: &str) {
    eventually(&format!("the page shows `{part}`"), PATIENCE, async || {
        let text = browser.try_value("document.body?.innerText").await?;
        holds(text.as_str().is_some_and(|text| text.contains(part)), text)
    })
    .await;
}

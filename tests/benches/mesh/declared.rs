//! Measures how a node scales to ten times as many apps, links and configuration values.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::Result;
use hyper::Method;
use serde_json::json;
use wattle_contracts::id::Digest;

use crate::commands::Options;
use crate::node::{Node, Site};
use crate::report::{Comparison, Report, Target};
use crate::statistics::median;

const GUESTS: [&str; 2] = ["relay", "echo"];

/// Number of listings per figure.
const LISTS: u32 = 10;

/// One of the figures.
type Figure = fn(&Figures) -> f64;

/// One node's timings at one scale, in milliseconds.
struct Figures {
    declare: f64,
    list: f64,
    call: f64,
}

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("apps, links and configuration values");
    let few = options.pick(30, 3);
    let many = 10 * few;
    let (mut of_few, mut of_many) = (Vec::new(), Vec::new());
    for _ in 0..options.pick(3, 1) {
        of_few.push(figures(few).await?);
        of_many.push(figures(many).await?);
    }
    let rows: [(&str, Figure); 3] = [
        ("apps, links and values: declaring ten times as many", |one| one.declare),
        ("apps, links and values: listing ten times as many", |one| one.list),
        ("a call along the link of each app: ten times as many", |one| one.call),
    ];
    for (what, figure) in rows {
        let of = |all: &[Figures]| median(&all.iter().map(figure).collect::<Vec<_>>());
        let (ours, theirs) = (of(&of_many), of(&of_few));
        report.compare(Comparison {
            what,
            ours: format!("{ours:.1} ms for {many}"),
            theirs: format!("{theirs:.1} ms for {few}"),
            found: Some(ours / theirs),
            target: Target::AtMost(11.0),
        });
    }
    Ok(())
}

async fn figures(count: u32) -> Result<Figures> {
    let site = Site::new()?;
    let node = site.start("a", false).await?;
    // The first one uploads and compiles the components.
    site.apply(&node, &manifest(0), &GUESTS)?;
    let files = GUESTS.map(|guest| fs::read(site.signed(guest)).map(|file| Digest::of(&file)));
    let [relay, echo] = files;
    let files = json!({ "relay": relay?.to_string(), "echo": echo?.to_string() });

    let begun = Instant::now();
    for number in 1..=count {
        declare(&node, number, &files).await?;
    }
    let declare = begun.elapsed();
    let call = |number: u32| (format!("app-{number}/relay"), "relay", "[7]");
    for number in 1..=count {
        // It may still be starting.
        let (component, function, payload) = call(number);
        node.call_when_ready(&component, function, payload).await?;
    }

    let begun = Instant::now();
    for _ in 0..LISTS {
        for path in ["/v1/apps", "/v1/links", "/v1/config"] {
            node.get(path).await?;
        }
    }
    let list = begun.elapsed() / LISTS;
    let begun = Instant::now();
    for number in 1..=count {
        let (component, function, payload) = call(number);
        node.call(&component, function, payload).await?;
    }
    let millis = |time: Duration| time.as_secs_f64() * 1e3;
    Ok(Figures { declare: millis(declare), list: millis(list), call: millis(begun.elapsed()) })
}

/// An app, a link of it that leads to another app, and a value of its configuration, as `wattle apply`, `wattle link
/// put` and `wattle config put` declare them.
async fn declare(node: &Node, number: u32, files: &serde_json::Value) -> Result<()> {
    let app = json!({ "file": "app.toml", "manifest": manifest(number), "artifacts": files });
    let link = json!({ "to": "app-0/echo" });
    let value = json!({ "values": { "greeting": "good evening" } });
    let relay = format!("app-{number}/relay");
    let link_path = format!("/v1/links/{relay}/default/wattle:bench/echo");
    node.ask(Method::POST, "/v1/apps", app.to_string()).await?;
    node.ask(Method::PUT, &link_path, link.to_string()).await?;
    node.ask(Method::PATCH, &format!("/v1/config/{relay}"), value.to_string()).await?;
    Ok(())
}

fn manifest(number: u32) -> String {
    format!(
        r#"app = "app-{number}"

[component.relay]
wasm = "relay.wasm"
config = {{ greeting = "good morning" }}

[component.echo]
wasm = "echo.wasm"

[[link]]
from = "relay"
contract = "wattle:bench/echo"
to = "echo"
"#
    )
}

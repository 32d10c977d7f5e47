//! Real components among scripted devices, HTTP servers and brokers.

use rand::RngExt as _;
use wattle_sim::RunResult;
use wattle_sim::outside::Pattern;
use wattle_sim::rng::Seeded;

use super::http_requests::ask;
use super::*;
use crate::verdicts::ends;

const SOCKETS: &str = r#"
[provider.plc]
contract = "wasi:sockets"
hosts = ["plc.example:502", "10.0.0.5:*", "other.example:7"]
[[link]]
from = "dialer"
contract = "wasi:sockets"
to = "plc"
[[subscribe]]
component = "dialer"
subjects = ["commands"]
"#;

const DEVICES: &str = r#"
[outside."plc.example"]
takes = "20ms"
reply = [
    { request-hex = "?? ?? 00 00 00 06 ?? 06 00 01 00 2a", body-hex = "?? ?? 0000 0006 ?? 06 0001 002a" },
    { request-hex = "?? ?? 00 00 00 06 ?? 03 *", body-hex = "?? ?? 0000 0009 ?? 03 06 0000 002a 005f" },
]
[outside."10.0.0.5"]
reply = [
    { port = 7, request = "p*g", body = "pong", takes = "1s" },
    { port = 8, silent = true },
    { port = 9, body = "no", close = true },
    { port = 10, request = "", body = "helo" },
]
[outside."10.0.0.6"]
"#;

fn played(scenario: &Scenario) -> RunOutcome {
    let code = Some(Code::load(scenario).unwrap());
    run(scenario, &Options { code, ..Options::default() }, |_| {})
}

/// A load that makes the dialer run `command`.
fn dial(command: &str) -> String {
    format!(
        "[[call]]\nto = 'a/dialer'\nfunction = 'run'\narguments = '\"{command}\"'\nevery = '5s'\n"
    )
}

#[test]
fn a_component_talks_to_scripted_devices_over_tcp_and_udp() {
    let mut mesh = mesh(&scenario(&["dialer"], SOCKETS, DEVICES));
    let mut dial = |command: &str| call(&mut mesh, "a/dialer", "run", &format!("\"{command}\""));
    for (command, result, millis) in [
        ("modbus plc.example 502", "[0, 42, 95]", 60..70),
        ("tcp 10.0.0.5 7", "pong", 1050..1060),
        ("udp 10.0.0.5 7", "pong", 1000..1010),
        ("tcp 10.0.0.5 10", "helo", 50..60),
    ] {
        let called = dial(command);
        let expected = Digest::of(format!("ok(\"{result}\")").as_bytes());
        assert_eq!(called.ran[0].2, Ok(expected), "{command}: {called:?}");
        assert!(millis.contains(&(called.micros / 1000)), "{command}: {called:?}");
    }
    assert_eq!(dial("tcp 10.0.0.5 8").ended, Err(ErrorKind::Deadline));
}

#[test]
fn a_socket_needs_its_grant_and_a_script() {
    let mut scenario = scenario(&["dialer"], SOCKETS, &format!("{DEVICES}{}", dial("")));
    let code = Some(Code::load(&scenario).unwrap());
    for (command, result, parts) in [
        ("tcp 10.0.0.6 7", RunResult::Failed, ["call a/dialer run", "PermissionDenied"]),
        ("tcp plc.example 503", RunResult::Failed, ["call a/dialer run", "PermissionDenied"]),
        ("listen 0.0.0.0 80", RunResult::Failed, ["call a/dialer run", "PermissionDenied"]),
        ("udp 10.0.0.6 7", RunResult::Failed, ["component a/dialer", "may not reach 10.0.0.6:7"]),
        ("tcp 10.0.0.5 9", RunResult::Failed, ["call a/dialer run", "UnexpectedEof"]),
        (
            "tcp other.example 7",
            RunResult::Inconclusive,
            ["component a/dialer", "[outside.\"other.example\"]"],
        ),
        (
            "tcp plc.example 502",
            RunResult::Inconclusive,
            ["component a/dialer", "\"ping\" to plc.example:502"],
        ),
        (
            "udp plc.example 502",
            RunResult::Inconclusive,
            ["component a/dialer", "\"ping\" to plc.example:502"],
        ),
    ] {
        let wattle_sim::scenario::LoadKind::Call(plan) = &mut scenario.load[0].what else {
            panic!()
        };
        plan.arguments = Some(format!("\"{command}\"").into());
        let options = Options { code: code.clone(), ..Options::default() };
        ends(&run(&scenario, &options, |_| {}), result, &parts);
    }
}

#[test]
fn a_subscriber_waits_for_a_device_that_is_off_and_the_run_is_deterministic() {
    for outage in ["refuse", "silence"] {
        let more = format!(
            "{DEVICES}[[publish]]\nsubject = 'commands'\ntext = 'modbus plc.example 502'\nevery = '5s'\n\
             [[fault]]\nat = '40s'\nfor = '30s'\n{outage} = 'plc.example'\n"
        );
        let scenario = scenario(&["dialer"], SOCKETS, &more);
        let outcome = played(&scenario);
        assert!(outcome.has_passed(), "{:#?}", outcome.verdict);
        assert_eq!(outcome.counts.handled, outcome.counts.published);
        let handled =
            |seconds| outcome.samples.iter().find(|it| it.at_seconds == seconds).unwrap().handled;
        assert!(handled(41) > 0 && handled(41) == handled(69), "{:?}", outcome.samples);
        let plc = &outcome.outside["plc.example"]["tcp 502"];
        assert!(plc.answered == 2 * outcome.counts.handled && plc.unanswered > 0, "{plc:?}");

        let again = std::thread::spawn(move || played(&scenario)).join().unwrap();
        assert_eq!(outcome.trace, again.trace);
    }
}

#[test]
fn a_device_is_reachable_only_from_the_nodes_of_its_script() {
    let script = |on| {
        format!("[outside.'10.0.0.5']\non = '{on}'\nbody = 'pong'\n{}", dial("tcp 10.0.0.5 7"))
    };
    let near = played(&scenario(&["dialer", "echo"], SOCKETS, &script("dialer")));
    assert!(near.has_passed(), "{:#?}", near.verdict);
    let far = played(&scenario(&["dialer", "echo"], SOCKETS, &script("echo")));
    ends(&far, RunResult::Failed, &["call a/dialer run", "ConnectionRefused"]);
    ends(&far, RunResult::Failed, &["outside 10.0.0.5", "never answered"]);
}

#[test]
fn a_handler_that_has_stopped_working_by_the_end_fails_the_run() {
    let more = format!(
        "{DEVICES}[[publish]]\nsubject = 'commands'\ntext = 'modbus plc.example 502'\nevery = '5s'\n\
         [[fault]]\nat = '40s'\nrefuse = 'plc.example'\n"
    );
    let outcome = played(&scenario(&["dialer"], SOCKETS, &more));
    ends(&outcome, RunResult::Failed, &["failed: app a", "fail on dialer"]);
}

#[test]
fn a_handler_that_only_times_out_by_the_end_fails_the_run() {
    let more = format!(
        "{DEVICES}[[publish]]\nsubject = 'commands'\ntext = 'modbus plc.example 502'\nevery = '5s'\n\
         [[fault]]\nat = '40s'\nsilence = 'plc.example'\n"
    );
    let app = format!("limits = {{ time = '2s' }}{SOCKETS}");
    let outcome = played(&scenario(&["dialer"], &app, &more));
    ends(&outcome, RunResult::Failed, &["failed: app a", "fail on dialer"]);
}

#[test]
fn a_scenario_can_accept_what_is_not_simulated() {
    let expect = "[expect]\nfailures = ['component a/dialer', 'call a/dialer run']\n";
    let outcome = played(&scenario(&["dialer"], SOCKETS, &(dial("tcp other.example 7") + expect)));
    ends(&outcome, RunResult::Passed, &["expected: component a/dialer", "has no script"]);
}

const WEB: &str = r#"
[provider.web]
contract = "wasi:http/outgoing-handler"
hosts = ["erp.example"]
[[link]]
from = "courier"
contract = "wasi:http/outgoing-handler"
to = "web"
[[http]]
component = "courier"
"#;

const ERP: &str = r#"
[outside."erp.example"]
reply = [
    { request = "GET /stock?*", body = "12", until = "60s" },
    { request = "GET /stock?*", body = "0" },
    { request = "POST /orders*", status = 409, body = "closed" },
]
"#;

#[test]
fn an_http_response_depends_on_the_request_and_the_time() {
    let mut mesh = mesh(&scenario(&["courier"], WEB, ERP));
    assert!(ask(&mut mesh, 0, "GET", "/erp.example/stock?of=tea", b"").is(200, "12"));
    assert!(ask(&mut mesh, 0, "POST", "/erp.example/orders", b"").is(409, "closed"));
    assert!(ask(&mut mesh, 0, "GET", "/erp.example/stock?of=tea", b"").is(200, "0"));
}

#[test]
fn a_route_fails_by_a_scripted_error_and_is_inconclusive_without_a_script() {
    let played = |script: &str, method: &str| {
        let load = format!(
            "[[request]]\nmethod = '{method}'\npath = '/erp.example/orders'\nevery = '5s'\n"
        );
        played(&scenario(&["courier"], WEB, &format!("{script}{load}")))
    };
    ends(
        &played(ERP, "POST"),
        RunResult::Failed,
        &["request POST /erp.example/orders", "status 409"],
    );
    ends(&played(ERP, "GET"), RunResult::Inconclusive, &["GET /orders", "no reply fits"]);
    ends(&played("", "GET"), RunResult::Inconclusive, &["request GET /erp.example/orders", "502"]);
}

const BROKER: &str = r#"
[provider.devices]
contract = "wattle:messaging"
backend = "mqtt"
settings = { url = "mqtt://broker.example" }
on = { at = "dialer" }
[[link]]
from = "announcer"
contract = "wattle:messaging"
to = "devices"
[[subscribe]]
component = "dialer"
group = "from-broker"
from = "devices"
subjects = ["orders.>"]
[[bridge]]
to = "devices"
subjects = ["reports.>"]
"#;

const TRAFFIC: &str = r#"
[outside."a/devices"]
[[publish]]
from = "a/devices"
subject = "orders.new"
text = "tcp 10.0.0.5 7"
every = "5s"
[[publish]]
subject = "reports.day"
text = "fine"
every = "5s"
[[call]]
to = "a/announcer"
function = "keep"
arguments = '"valves.a", "open"'
every = "5s"
[[call]]
to = "a/announcer"
function = "announce"
arguments = '"lamps.a", "red"'
every = "5s"
[[fault]]
at = "40s"
for = "30s"
refuse = "a/devices"
"#;

#[test]
fn a_scripted_broker_sends_messages_and_accounts_for_those_that_it_gets() {
    let app = [SOCKETS, BROKER].concat();
    let more = [DEVICES, TRAFFIC].concat();
    let outcome = played(&scenario(&["announcer", "dialer"], &app, &more));
    assert!(outcome.has_passed(), "{:#?}", outcome.verdict);
    let work = |name: &str| outcome.verdict.work.iter().find(|it| it.name == name).unwrap();
    let got = &outcome.outside["a/devices"];

    // Durable messages wait for the broker, while live ones fail.
    let kept = work("call a/announcer keep");
    let live = work("call a/announcer announce");
    assert_eq!((got["valves.a"].answered, got["valves.a"].last.as_str()), (kept.tried, "\"open\""));
    assert_eq!(got["reports.day"].answered, work("publish reports.day").tried);
    assert!(got["lamps.a"].answered == live.succeeded && live.succeeded < live.tried, "{live:?}");

    let sent = work("publish orders.new");
    assert!(sent.succeeded < sent.tried, "{sent:?}");
    assert_eq!(work("subscription a/from-broker").succeeded, sent.succeeded);
}

#[test]
fn an_error_in_a_script_names_its_key_and_the_remedy() {
    let manifest = manifest(&["announcer", "dialer"], BROKER);
    for (text, part) in [
        ("[[outside.h.reply]]\nrequest-hex = '0g'", "`request-hex`: `0g` is not a byte"),
        ("[[outside.h.reply]]\nbody-hex = '001'", "`body-hex`: `1` is not a byte"),
        ("[[outside.h.reply]]\nbody-hex = '00 *'", "`*` belongs in a request"),
        ("[[outside.h.reply]]\nbody = 'a'\nbody-hex = '00'", "either `body` or `body-hex`"),
        ("[[outside.h.reply]]\nbody = 'a'\nsilent = true", "has no body"),
        ("[[outside.h.reply]]\nstart = '9s'\nuntil = '2s'", "later than `start`"),
        ("[outside.h]\n[outside.H]", "has a script already"),
        ("[outside.'a/dialer']", "the backend of a broker"),
        ("[outside.'a/devices']\nbody = 'a'", "and no `body`"),
        ("[[fault]]\nat = '1s'\nrefuse = 'plc'", "add [outside.\"plc\"]"),
        (
            "[[publish]]\nfrom = 'a/devices'\nsubject = 'a'\nevery = '1s'",
            "add [outside.\"a/devices\"]",
        ),
        ("[expect]\nfailures = ['poll']", "as the verdict prints it"),
    ] {
        let text = format!(
            "name = 's'\nrun = '3min'\n[[nodes]]\ngroup = 'n'\n[[app]]\nmanifest = 'm'\n{text}"
        );
        let error = Scenario::parse("s.toml", &text, &|_| Ok(("m.toml".into(), manifest.clone())));
        let error = error.map(drop).unwrap_err();
        assert!(error.message.contains(part) && error.line > 6, "{text}\n{error}");
    }
}

#[test]
fn a_pattern_matches_what_its_definition_says() {
    fn matches(pattern: &[&str], request: &[u8]) -> bool {
        match (pattern, request) {
            (["*", rest @ ..], _) => (0..=request.len()).any(|at| matches(rest, &request[at..])),
            ([first, rest @ ..], [byte, more @ ..]) => {
                (*first == "??" || *first == format!("{byte:02x}")) && matches(rest, more)
            }
            _ => pattern.is_empty() && request.is_empty(),
        }
    }

    let mut rng = Seeded::new(1);
    for _ in 0..20_000 {
        let tokens =
            (0..rng.random_range(0..6)).map(|_| ["00", "01", "??", "*"][rng.random_range(0..4)]);
        let tokens: Vec<&str> = tokens.collect();
        let request: Vec<u8> =
            (0..rng.random_range(0..7)).map(|_| rng.random_range(0..2)).collect();
        let pattern = Pattern::hex(&tokens.join(" ")).unwrap();
        assert_eq!(pattern.matches(&request), matches(&tokens, &request), "{tokens:?} {request:?}");
    }
}

use super::*;

const APP: &str = "app = \"shop\"\n[component.web]\nwasm = \"web.wasm\"\nreplicas = 2\n[[http]]\n\
    component = \"web\"\nhost = \"shop.example\"\npath = \"/shop\"\n";

const GOOD: &str = "name = \"x\"\nrun = \"10min\"\n[[nodes]]\ngroup = \"store\"\ncount = 3\n\
    labels = { site = \"store\" }\n[[nodes]]\ngroup = \"dc\"\n[[app]]\nmanifest = \"shop.toml\"\n";

fn read(text: &str) -> Result<Scenario, ScenarioError> {
    Scenario::parse("s.toml", text, &|name| match name {
        "shop.toml" => Ok((name.into(), APP.into())),
        _ => Err(format!("can't read {name}: not found")),
    })
}

#[test]
fn a_scenario_is_read() {
    let fault =
        "[[fault]]\nat = \"1min\"\nfor = \"2min\"\ncut = \"site=store\"\none-way = \"in\"\n";
    let scenario = read(&format!("{GOOD}{fault}")).unwrap();
    assert_eq!(scenario.nodes.len(), 4);
    assert_eq!(scenario.nodes[1].name, "store/1");
    let fault = &scenario.faults[0];
    assert_eq!(fault.on, NodeSet::of([0, 1, 2]));
    let fault::FaultKind::Cut { others, out, inward, .. } = &fault.what else { panic!() };
    assert_eq!((others, *out, *inward), (&NodeSet::of([3]), false, true));
    assert_eq!(fault.ends(), Some(Duration::from_secs(180)));
}

#[test]
fn a_node_value_comes_from_the_scenario_or_defaults_to_its_name() {
    let app = "app = \"shop\"\n[component.web]\nwasm = \"web.wasm\"\n[component.web.config]\n\
        host = { from_node = \"db-host\" }\nport = { from_node = \"db-port\" }\n";
    let read = |values: &str| {
        let text = format!("{GOOD}values = {{ {values} }}\n");
        Scenario::parse("s.toml", &text, &|name| Ok((name.into(), app.into())))
    };
    let rehearsed = read("db-host = \"localhost\"").unwrap();
    let config = &rehearsed.apps[0].app.components[&"web".parse().unwrap()].config;
    assert_eq!((&*config["host"], &*config["port"]), ("localhost", "db-port"));
    let error = read("db-hots = \"x\"").unwrap_err();
    assert_eq!((error.line, error.column), (11, 12));
    assert!(error.message.contains("no component of `shop` has `db-hots`"), "{error}");
}

#[test]
fn a_scenario_gives_all_sites_a_value_that_fits_its_use() {
    let app = "app = \"shop\"\n[site]\nplc = { required = true }\n[component.web]\nwasm = \"web.wasm\"\n\
        [provider.net]\ncontract = \"wasi:sockets\"\nhosts = [{ from_site = \"plc\" }]\n";
    let read = |value: &str| {
        let text = format!("{GOOD}values = {{ plc = \"{value}\" }}\n");
        Scenario::parse("s.toml", &text, &|name| Ok((name.into(), app.into())))
    };
    let site = &read("10.0.0.5:502").unwrap().apps[0].app.site;
    assert_eq!(site.default_of(&"plc".parse().unwrap()), Some("10.0.0.5:502"));
    let error = read("no port").unwrap_err();
    assert!(error.message.contains("the value `plc` is invalid"), "{error}");
}

#[test]
fn a_request_is_for_a_route_of_an_app() {
    let more = "[[request]]\non = \"dc\"\nmethod = \"POST\"\nhost = \"Shop.example\"\npath = \"/shop/x?y=1\"\n\
                headers = { accept = \"text/plain\" }\nbody = \"tea\"\nevery = \"1s\"\ndeadline = \"5s\"\n";
    let scenario = read(&format!("{GOOD}{more}")).unwrap();
    let ScheduledLoad { on, what: LoadKind::Request(plan), .. } = &scenario.load[0] else {
        panic!()
    };
    assert_eq!((on, plan.host(), plan.path()), (&NodeSet::of([3]), "Shop.example", "/shop/x"));
}

#[test]
fn a_request_with_a_time_is_made_once_and_before_the_load_ends() {
    let request = |timing: &str| {
        read(&format!("{GOOD}[[request]]\nhost = \"shop.example\"\npath = \"/shop\"\n{timing}"))
    };
    let load = &request("at = \"90s\"").unwrap().load[0];
    assert_eq!((load.start, load.every), (Duration::from_secs(90), None));
    for (timing, line, part) in [
        ("", 11, "missing field `every`"),
        ("at = \"90s\"\nevery = \"1s\"", 15, "is made once"),
        ("at = \"9min\"", 14, "a time before 540s"),
    ] {
        let error = request(timing).unwrap_err();
        assert!(error.line == line && error.message.contains(part), "{error}");
    }
}

#[test]
fn an_error_gives_its_position_and_the_expected_value() {
    for (more, place, part) in [
        ("colour = 1\n", "11:1", "unknown field `colour`"),
        ("[[fault]]\nat = \"soon\"\ncut = \"dc\"\n", "12:6", "expected a time such as"),
        ("[[fault]]\nat = \"1s\"\ncut = \"moon\"\n", "13:7", "`all`, a group (`dc`, `store`)"),
        ("[[fault]]\nat = \"1s\"\n", "12:6", "exactly one of cut, degrade"),
        ("[[fault]]\nat = \"1s\"\ncut = \"dc\"\ncrash = \"dc\"\n", "14:9", "exactly one of"),
        ("[[fault]]\nat = \"1s\"\ncrash = \"dc\"\nflap = \"2s\"\n", "14:8", "belongs to `cut`"),
        ("[[fault]]\nat = \"1s\"\nslow = \"dc\"\n", "13:8", "expected `by` beside `slow`"),
        ("[[call]]\nto = \"shop/db\"\nfunction = \"f\"\nevery = \"1s\"\n", "12:6", "`shop/web`"),
        ("[[request]]\npath = \"/shop\"\nevery = \"1s\"\n", "12:8", "`/shop` at shop.example"),
        ("[[request]]\nhost = \"a b\"\nevery = \"1s\"\n", "12:8", "expected a host"),
        ("[[request]]\npath = \"shop\"\nevery = \"1s\"\n", "12:8", "starts with `/`"),
        ("[[request]]\nmethod = \"G T\"\nevery = \"1s\"\n", "12:10", "expected a method"),
        (
            "[[request]]\nhost = \"shop.example\"\npath = \"/shop\"\nheaders = { \"x y\" = \"1\" }\n\
             every = \"1s\"\n",
            "14:13",
            "the name of a header",
        ),
        ("[outside.\"a.example\"]\nstatus = 99\n", "12:10", "from 200 to 599"),
        ("[outside.\"a.example:80\"]\n", "11:10", "the name of a host"),
        ("[[app]]\nmanifest = \"other.toml\"\n", "12:12", "can't read other.toml"),
        ("[[fault]]\nat = \"1s\"\nlose-stick = \"dc\"\n", "13:14", "has a [[courier]]"),
        ("[expect]\noff = [\"luck\"]\n", "12:8", "converge"),
        ("[[nodes]]\ngroup = \"dc\"\n", "12:9", "there is a group `dc` already"),
        ("[[nodes]]\ngroup = \"sea\"\nlabels = { cell = \"\" }\n", "12:9", "the label `cell`"),
    ] {
        let text = format!("{GOOD}{more}");
        let error = read(&text).unwrap_err();
        let shown = error.to_string();
        assert!(shown.starts_with(&format!("s.toml:{place}:")), "{more:?} gave {shown}");
        assert!(shown.contains(part), "{more:?} gave {shown}");
    }
}

#[test]
fn a_courier_needs_two_cells_and_time_for_its_trips() {
    let read = |site: &str, every: &str| {
        let ship = "[[nodes]]\ngroup = \"ship\"\nlabels = { cell = \"ship\" }\n[[nodes]]\n\
            group = \"hq\"\nlabels = { cell = \"hq\" }\n[[courier]]\nvia = \"hq\"\ntravel = \"10s\"\n";
        read(&format!("{GOOD}{ship}site = \"{site}\"\nevery = \"{every}\"\n"))
    };
    let scenario = read("ship", "1min").unwrap();
    assert_eq!(scenario.expect.converge, Duration::from_secs(30 + 2 * 60 + 30));
    assert!(scenario.nodes[4].join.is_empty() && !scenario.nodes[5].join.contains(&4));
    for (site, every, part) in [
        ("moon", "1min", "no node is at the site `moon`"),
        ("hq", "1min", "expected a connected site"),
        ("ship", "30s", "expected at least 40s"),
        ("ship", "5min", "for two round trips"),
    ] {
        let error = read(site, every).unwrap_err();
        assert!(error.message.contains(part), "{error}");
    }
}

#[test]
fn a_mistake_in_a_manifest_is_reported_against_the_manifest() {
    let bad = |_: &str| Ok(("apps/shop.toml".into(), "app = \"Shop!\"\n".into()));
    let error = Scenario::parse("s.toml", GOOD, &bad).unwrap_err();
    assert!(error.to_string().starts_with("apps/shop.toml:1:7:"), "{error}");
}

#[test]
fn a_run_too_short_for_its_invariants_is_refused() {
    let error = read(&GOOD.replace("10min", "30s")).unwrap_err();
    assert!(error.to_string().contains("expected a run longer than"), "{error}");
}

#[test]
fn a_ring_is_connected_and_each_node_knows_few_peers() {
    let text = GOOD.replace("count = 3", "count = 300") + "[mesh]\nknown-peers = 10\n";
    let scenario = read(&text).unwrap();
    let known: Vec<&Vec<usize>> =
        scenario.nodes.iter().filter_map(|plan| plan.known_peers.as_ref()).collect();
    assert!(known.iter().all(|peers| (4..=12).contains(&peers.len())));
    let (mut reached, mut next) = (NodeSet::of([0]), vec![0]);
    while let Some(number) = next.pop() {
        for other in known[number] {
            if !reached.has(*other) {
                reached.insert(*other);
                next.push(*other);
            }
        }
    }
    assert_eq!(reached.len(), 301);
}

#[test]
fn every_key_that_version_0_1_had_is_read() {
    let manifest = include_str!("../../../tests/released/manifest.toml");
    let read = |name: &str| Ok((name.to_owned(), manifest.to_owned()));
    let text = include_str!("../../../tests/released/scenario.toml");
    let scenario = Scenario::parse("scenario.toml", text, &read).unwrap();
    assert_eq!((scenario.nodes.len(), scenario.load.len(), scenario.faults.len()), (6, 6, 9));
    assert_eq!((scenario.expect.records, scenario.expect.off.len()), (10_000, 1));
}

#[test]
fn nodes_of_an_older_version_are_upgraded_when_they_leave() {
    let old = GOOD.replace("count = 3\n", "count = 3\nversion = \"0.1\"\n");
    let fault = |text: &str| format!("{old}[[fault]]\nat = \"1min\"\nfor = \"1min\"\n{text}\n");
    let scenario = read(&fault("leave = \"store\"\nupgrade = true")).unwrap();
    assert_eq!(scenario.nodes.iter().filter(|node| node.reads.is_some()).count(), 3);
    assert!(scenario.faults[0].text.contains("upgrade store"));
    let error = read(&fault("crash = \"store\"\nupgrade = true")).unwrap_err().to_string();
    assert!(error.contains("belongs to `leave`"), "{error}");
    let same_wire = read(&old.replace("version = \"0.1\"", "version = \"0.3\"")).unwrap();
    assert!(same_wire.nodes.iter().all(|node| node.reads.is_none()));
    let error = read(&old.replace("0.1", "3")).unwrap_err().to_string();
    assert!(error.contains("a version of Wattle"), "{error}");
}

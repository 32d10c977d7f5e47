//! The startup probe of a new version.

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::record::HttpRoute;

use super::*;

#[test]
fn a_component_is_probed_by_a_request_if_a_route_leads_to_it() {
    let web: LocalName = "web".parse().unwrap();
    let mut shop = app(2, 1);
    let policy = UpdatePolicy { probe: Some("/health".into()), ..UpdatePolicy::default() };
    assert_eq!(StartupProbe::of(&shop, &policy, &web), StartupProbe::Instantiate);
    let (host, path) = (Some("*.example".into()), "/".into());
    shop.http = vec![HttpRoute {
        host,
        path,
        component: web.clone(),
        on: Default::default(),
        is_pattern: false,
        origins: Vec::new(),
    }];
    let StartupProbe::Request(request) = StartupProbe::of(&shop, &policy, &web) else {
        panic!("no request")
    };
    assert_eq!(request.uri(), "http://probe.example/health");
}

#[test]
fn only_errors_caused_by_the_component_fail_the_probe() {
    let request = ProbeRequest { host: "h".into(), path: "/health".into() };
    assert_eq!(request.judge(Ok(302_u16)), Ok(()));
    let why = request.judge(Ok(503_u16)).unwrap_err().to_string();
    assert_eq!(why, "the request for /health was answered with 503");

    let with_body = |body| request.judge(Ok(503_u16)).unwrap_err().with_body(body).to_string();
    assert_eq!(with_body(b"\nno PLC\r\nat all".as_slice()), format!("{why}: no PLC"));
    assert_eq!(with_body(b" ".as_slice()), why);
    let trapped = || CallError::new(ErrorKind::Trapped, "unreachable");
    let why = request.judge::<u16>(Err(trapped())).unwrap_err().to_string();
    assert_eq!(why, "the request for /health has failed: trapped: unreachable");
    assert!(StartupProbe::judge_instance(Err(trapped())).is_err());
    let busy = CallError::new(ErrorKind::Overloaded, "no instance is free");
    assert_eq!(StartupProbe::judge_instance(Err(busy)), Ok(()));
}

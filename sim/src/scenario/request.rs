//! Parses external requests.

use std::ops::Range;
use std::time::Duration;

use http::{HeaderName, HeaderValue, Method, Request, Uri, header};
use toml::Spanned;
use wattle_contracts::manifest::Text;
use wattle_contracts::record::{App, Version};
use wattle_mesh_core::routes::Routes;

use super::ScenarioError;
use super::quantity::time_or;
use super::raw::RawRequest;
use crate::simulated_mesh::RequestPlan;
use crate::wasm::http::BODY;

type Written = Spanned<String>;

/// The default timeout of a request, as at a node's gateway.
const DEFAULT_DEADLINE: Duration = Duration::from_secs(30);

/// Parses a request, for which one of the apps must have a route. Errors without their own span point at `timing`.
pub(super) fn plan<'a>(
    at: Text<'_>,
    raw: &RawRequest,
    timing: &Written,
    apps: impl Iterator<Item = &'a App> + Clone,
) -> Result<RequestPlan, ScenarioError> {
    let all = || timing.span();
    let span = |text: &Option<Written>| text.as_ref().map_or_else(all, Spanned::span);
    let or = |text: &Option<Written>, usual: &str| {
        text.as_ref().map_or_else(|| usual.to_owned(), |text| text.get_ref().clone())
    };
    let method: Method = or(&raw.method, "GET").parse().map_err(|_| {
        at.error(span(&raw.method), "expected a method such as \"GET\" or \"POST\"")
    })?;
    let (host, path) = (or(&raw.host, "localhost"), or(&raw.path, "/"));
    if host.is_empty() || host.contains(['/', '@', '?', '#']) {
        return Err(at.error(span(&raw.host), EXPECTED_HOST));
    }
    if !path.starts_with('/') {
        return Err(at.error(span(&raw.path), "expected a path that starts with `/`"));
    }
    let authority: http::uri::Authority =
        host.parse().map_err(|_| at.error(span(&raw.host), EXPECTED_HOST))?;
    let uri = Uri::builder().scheme("http").authority(authority).path_and_query(path.as_str());
    let uri = uri.build().map_err(|error| at.error(span(&raw.path), error.to_string()))?;
    let body = or(&raw.body, "").into_bytes();
    if body.len() > BODY {
        let message = format!("expected a body of at most {BODY} bytes");
        return Err(at.error(span(&raw.body), message));
    }
    let found = Routes::new(apps.clone().map(|app| (app, Version::LEAST)))
        .find(uri.host().unwrap_or(""), uri.path())
        .cloned();
    if found.is_none() {
        let place = raw.path.as_ref().or(raw.host.as_ref());
        return Err(no_route(at, place.map_or_else(all, Spanned::span), &uri, apps));
    }
    let mut request = Request::builder().method(method).uri(uri).header(header::HOST, host);
    if !body.is_empty() {
        request = request.header(header::CONTENT_LENGTH, body.len());
    }
    for (name, value) in &raw.headers {
        let place = |text: &Written, what| at.error(text.span(), what);
        let key: HeaderName = name
            .get_ref()
            .parse()
            .map_err(|_| place(name, "expected the name of a header, such as \"accept\""))?;
        let value = HeaderValue::from_str(value.get_ref())
            .map_err(|_| place(value, "expected a header's value: visible characters"))?;
        request = request.header(key, value);
    }
    let time = time_or(at, &raw.deadline, DEFAULT_DEADLINE)?;
    let wrong = |error: &dyn std::fmt::Display| at.error(all(), error.to_string());
    let request = request.body(body).map_err(|error| wrong(&error))?;
    RequestPlan::new(&request, time).map_err(|error| wrong(&error))
}

const EXPECTED_HOST: &str = "expected a host such as \"shop.example\"";

fn no_route<'a>(
    at: Text<'_>,
    place: Range<usize>,
    uri: &Uri,
    apps: impl Iterator<Item = &'a App>,
) -> ScenarioError {
    let routes = apps.flat_map(|app| {
        app.http.iter().map(|route| {
            let host = route.host.as_deref().unwrap_or("any host");
            format!("`{}` at {host}", route.path)
        })
    });
    let all: Vec<String> = routes.collect();
    let has = if all.is_empty() {
        "no app of this scenario has an [[http]] route".into()
    } else {
        format!("the apps have {}", all.join(", "))
    };
    let (host, path) = (uri.host().unwrap_or(""), uri.path());
    at.error(place, format!("no route matches `{path}` at `{host}`: {has}"))
}

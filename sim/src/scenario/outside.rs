//! Parses the scripts of hosts and brokers outside the mesh.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use toml::Spanned;
use wattle_contracts::id::ComponentId;
use wattle_contracts::manifest::Text;

use super::nodes::Nodes;
use super::quantity::{share, time_or};
use super::raw::{RawOutside, RawReply};
use super::{Declared, Fault, FaultKind, ScenarioError};
use crate::outside::{HexError, OutsideHost, Pattern, Reply, Scope, Template};

type Written = Spanned<String>;

/// The default response time of an external host.
const DEFAULT_RESPONSE_TIME: Duration = Duration::from_millis(50);

/// Parses the scripts, by name, and adds the `faults` that affect them.
pub(super) fn read(
    at: Text<'_>,
    raw: &BTreeMap<Written, RawOutside>,
    (nodes, apps): (&Nodes, &[Declared]),
    faults: &[Fault],
) -> Result<BTreeMap<String, OutsideHost>, ScenarioError> {
    let mut hosts = BTreeMap::new();
    for (written, raw) in raw {
        let name = canonical(written.get_ref());
        if name.contains('/') {
            check_broker(at, written, raw, apps)?;
        } else if name.is_empty()
            || name.contains([':', '*', ' ']) && name.parse::<IpAddr>().is_err()
        {
            let message = "expected the name of a host without a port, such as \"bank.example\", \
                           an IP address, or a broker's provider as \"APP/PROVIDER\"";
            return Err(at.error(written.span(), message));
        }

        let mut host = host(at, raw, nodes)?;
        for fault in faults {
            if let FaultKind::Outage { host: affected, how } = &fault.what
                && *affected == name
            {
                let during = fault.at..fault.ends().unwrap_or(Duration::MAX);
                host.outages.push((Scope { on: fault.on.clone(), during }, *how));
            }
        }
        if hosts.insert(name, host).is_some() {
            return Err(at.error(written.span(), "this host has a script already"));
        }
    }
    Ok(hosts)
}

/// The name by which the script of `written` is found.
pub(super) fn canonical(written: &str) -> String {
    written.parse::<IpAddr>().map_or_else(|_| written.to_ascii_lowercase(), |ip| ip.to_string())
}

/// The name of the script that `written` refers to, if the scenario has it.
pub(super) fn named(
    at: Text<'_>,
    raw: &BTreeMap<Written, RawOutside>,
    written: &Written,
) -> Result<String, ScenarioError> {
    let name = canonical(written.get_ref());
    if raw.keys().any(|known| canonical(known.get_ref()) == name) {
        return Ok(name);
    }
    Err(at.error(written.span(), format!("`{name}` has no script: add [outside.\"{name}\"]")))
}

fn check_broker(
    at: Text<'_>,
    name: &Written,
    raw: &RawOutside,
    apps: &[Declared],
) -> Result<(), ScenarioError> {
    let is_broker = name.get_ref().parse().is_ok_and(|id: ComponentId| {
        let apps = apps.iter().map(|declared| &declared.app).filter(|app| app.name == id.app);
        apps.filter_map(|app| app.providers.get(&id.name)).any(|spec| spec.kind.is_broker())
    });
    if !is_broker {
        let message = "expected the name of a host, or \"APP/PROVIDER\" for a messaging provider \
                       with the backend of a broker, such as `mqtt`";
        return Err(at.error(name.span(), message));
    }

    let keys = [
        ("status", raw.status.is_some()),
        ("body", raw.body.is_some()),
        ("fails", raw.fails.is_some()),
        ("reply", !raw.reply.is_empty()),
    ];
    let Some((key, _)) = keys.into_iter().find(|(_, is_set)| *is_set) else { return Ok(()) };
    let message = format!(
        "a broker has only `on` and `takes`, and no `{key}`: its messages are a [[publish]] with \
         `from`, and its outages a [[fault]] with `refuse`"
    );
    Err(at.error(name.span(), message))
}

fn host(at: Text<'_>, raw: &RawOutside, nodes: &Nodes) -> Result<OutsideHost, ScenarioError> {
    let takes = time_or(at, &raw.takes, DEFAULT_RESPONSE_TIME)?;
    // With replies, a request that none of them fits is reported instead of getting an empty response.
    let has_default = raw.reply.is_empty() || raw.status.is_some() || raw.body.is_some();
    let default =
        RawReply { status: raw.status.clone(), body: raw.body.clone(), ..RawReply::default() };
    let replies = raw.reply.iter().chain(has_default.then_some(&default));

    Ok(OutsideHost {
        on: nodes.named_or_all(at, &raw.on)?,
        takes,
        fails_ppm: raw.fails.as_ref().map_or(Ok(0), |text| share(at, text))?,
        replies: replies.map(|raw| reply(at, raw, nodes, takes)).collect::<Result<_, _>>()?,
        outages: Vec::new(),
    })
}

fn reply(
    at: Text<'_>,
    raw: &RawReply,
    nodes: &Nodes,
    takes: Duration,
) -> Result<Reply, ScenarioError> {
    let status = match &raw.status {
        Some(status) if !(200..=599).contains(status.get_ref()) => {
            return Err(at.error(status.span(), "expected a status from 200 to 599"));
        }
        status => status.as_ref().map_or(200, |status| *status.get_ref()),
    };
    if let Some(body) = raw.body.as_ref().or(raw.body_hex.as_ref()).filter(|_| raw.silent) {
        return Err(at.error(body.span(), "a reply with `silent = true` has no body"));
    }

    let during = time_or(at, &raw.start, Duration::ZERO)?..time_or(at, &raw.until, Duration::MAX)?;
    if let Some(until) = raw.until.as_ref().filter(|_| during.is_empty()) {
        return Err(at.error(until.span(), "expected `until` to be later than `start`"));
    }

    let request = (&raw.request, &raw.request_hex);
    let body = bytes(at, "body", (&raw.body, &raw.body_hex), Template::text, Template::hex)?;
    Ok(Reply {
        scope: Scope { on: nodes.named_or_all(at, &raw.on)?, during },
        port: raw.port,
        request: bytes(at, "request", request, Pattern::text, Pattern::hex)?,
        status,
        body: body.unwrap_or_default(),
        takes: time_or(at, &raw.takes, takes)?,
        is_silent: raw.silent,
        closes: raw.close,
    })
}

/// Parses the value of `key`, or of its twin in hex.
fn bytes<T>(
    at: Text<'_>,
    key: &str,
    written: (&Option<Written>, &Option<Written>),
    from_text: fn(&str) -> T,
    from_hex: fn(&str) -> Result<T, HexError>,
) -> Result<Option<T>, ScenarioError> {
    match written {
        (Some(_), Some(hex)) => {
            Err(at.error(hex.span(), format!("expected either `{key}` or `{key}-hex`")))
        }
        (None, Some(hex)) => from_hex(hex.get_ref())
            .map(Some)
            .map_err(|why| at.error(hex.span(), format!("`{key}-hex`: {why}"))),
        (text, None) => Ok(text.as_ref().map(|text| from_text(text.get_ref()))),
    }
}

//! Parses and validates a scenario.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use toml::Spanned;
use wattle_contracts::id::ComponentId;
use wattle_contracts::manifest::{Manifest, Text, as_toml, is_url, with_hint};
use wattle_contracts::record::App;

use super::nodes::Nodes;
use super::quantity::{rate, share, size, time, time_or};
use super::raw::{
    RawApp, RawCall, RawEdit, RawExpect, RawGossip, RawOutside, RawPublish, RawQuality, RawRequest,
    RawScenario,
};
use super::{
    Courier, Declared, Download, Expect, LoadKind, Read, Scenario, ScenarioError, ScheduledLoad,
    app, courier, fault, outside, request,
};
use crate::machine::{Behaviour, GossipBy};
use crate::oracle;
use crate::simulated_mesh::CallPlan;
use crate::simulated_mesh::fabric::{NetworkLink, Quality};
use crate::simulated_mesh::nodes::NodeSet;

type Written = Spanned<String>;

/// The default time of an app's declaration. The nodes know each other by then.
const DECLARED_AT: Duration = Duration::from_secs(10);
/// Number of nodes above which the stand-in replaces chitchat by default: chitchat's traffic and CPU time grow
/// with the square of the nodes.
const CHITCHAT_NODES: usize = 100;
/// The default start time of a load.
const LOAD_FROM: Duration = Duration::from_secs(20);

pub(super) fn scenario(
    file: &str,
    text: &str,
    read: &Read<'_>,
    download: &Download<'_>,
) -> Result<Scenario, ScenarioError> {
    let text = &*as_toml(text);
    let at = Text { file, text };
    let raw: RawScenario = toml::from_str(text)
        .map_err(|error| at.error(error.span().unwrap_or(0..0), with_hint(error.message())))?;
    let run = time(at, &raw.run)?;
    let known_peers = raw.mesh.known_peers.as_ref().map(|count| *count.get_ref());
    let mut nodes = Nodes::read(at, &raw.nodes, known_peers)?;
    let couriers = courier::read(at, &raw.courier, &mut nodes)?;
    let usual = fault::quality(at, &raw.mesh.links, Quality::default())?;
    let trips = couriers.iter().map(Courier::two_round_trips).max().unwrap_or_default();
    let expect = expect(at, &raw.expect, trips)?;
    let quiet = expect.deliver.max(expect.converge);
    let Some(until) = run.checked_sub(quiet).filter(|until| *until > LOAD_FROM) else {
        let why = if trips.is_zero() { "" } else { ", for two round trips of the courier" };
        let message = format!(
            "expected a run longer than {:?}: the load runs first, and the final checks need the last {quiet:?}{why}",
            quiet + LOAD_FROM
        );
        return Err(at.error(raw.run.span(), message));
    };
    let links = raw.link.iter().map(|link| {
        let [one, other] = &link.between;
        let quality = RawQuality {
            latency: link.latency.clone(),
            jitter: link.jitter.clone(),
            loss: link.loss.clone(),
            duplicate: link.duplicate.clone(),
            reorder: link.reorder.clone(),
            bandwidth: link.bandwidth.clone(),
        };
        Ok(NetworkLink {
            one: nodes.named(at, one)?,
            other: nodes.named(at, other)?,
            quality: fault::quality(at, &quality, usual)?,
        })
    });
    let links = links.collect::<Result<Vec<_>, _>>()?;
    let apps = raw.app.iter().map(|app| declared(at, app, (&nodes, &raw.outside), read, download));
    let apps: Vec<Declared> = apps.collect::<Result<_, _>>()?;
    let names = Names { at, nodes: &nodes, apps: &apps, until };
    let behaviours = names.behaviours(&raw)?;
    let made_up = raw.component.iter().filter(|(_, component)| component.made_up);
    let made_up = made_up.map(|(name, _)| names.component(name)).collect::<Result<_, _>>()?;
    let calls = raw.call.iter().map(|call| names.call(call));
    let requests = raw.request.iter().map(|request| names.request(request));
    let publishes = raw.publish.iter().map(|publish| names.publish(publish, &raw.outside));
    let edits = raw.edit.iter().map(|edit| names.edit(edit));
    let load = calls.chain(requests).chain(publishes).chain(edits).collect::<Result<_, _>>()?;
    let faults = raw
        .fault
        .iter()
        .map(|fault| fault::read(at, (&nodes, &couriers, &raw.outside), usual, fault));
    let faults: Vec<_> = faults.collect::<Result<_, _>>()?;
    let outside = outside::read(at, &raw.outside, (&nodes, &apps), &faults)?;
    let pace = raw.mesh.pace.as_ref();
    if let Some(pace) = pace.filter(|pace| !(1..=1000).contains(pace.get_ref())) {
        return Err(at.error(pace.span(), "expected a pace from 1 (a real node) to 1000"));
    }
    Ok(Scenario {
        name: raw.name.get_ref().clone(),
        about: raw.about.trim().into(),
        run,
        seed: raw.seed.unwrap_or(1),
        pace: pace.map_or(1, |pace| *pace.get_ref()),
        gossip: raw.mesh.gossip.map_or(known_peers.is_none(), |gossip| gossip != RawGossip::Off),
        gossip_by: match raw.mesh.gossip {
            Some(RawGossip::StandIn) => GossipBy::StandIn,
            None if nodes.plans.len() > CHITCHAT_NODES => GossipBy::StandIn,
            _ => GossipBy::Chitchat,
        },
        nodes: nodes.plans,
        starts: nodes.starts,
        groups: nodes.groups,
        nats: nodes.nats,
        usual,
        links,
        couriers,
        apps,
        behaviours,
        made_up,
        outside,
        load,
        faults,
        expect,
    })
}

fn parsed<T: FromStr<Err: std::fmt::Display>>(
    at: Text<'_>,
    text: &Written,
) -> Result<T, ScenarioError> {
    text.get_ref().parse().map_err(|error: T::Err| at.error(text.span(), error.to_string()))
}

fn declared(
    at: Text<'_>,
    raw: &RawApp,
    (nodes, outside): (&Nodes, &BTreeMap<Written, RawOutside>),
    read: &Read<'_>,
    download: &Download<'_>,
) -> Result<Declared, ScenarioError> {
    let place = raw.manifest.span();
    let (file, text) = read(raw.manifest.get_ref()).map_err(|why| at.error(place.clone(), why))?;
    let mut manifest = Manifest::parse(&file, &text)?;
    if let Some(change) = &raw.change {
        let invalid = |why: &str| at.error(place.clone(), format!("with its `change`: {why}"));
        let text = super::change::apply(&text, change).map_err(|why| invalid(why.message()))?;
        manifest = Manifest::parse(&file, &text).map_err(|why| invalid(&why.message))?;
    }
    let folder = Path::new(&file).parent().unwrap_or(Path::new(""));
    app::link_used(&mut manifest, folder, download).map_err(|why| at.error(place.clone(), why))?;
    let migrations = super::migrations::read(&mut manifest, folder)
        .map_err(|why| at.error(place.clone(), why))?;
    let components = || manifest.components.iter();
    let located = |path: &PathBuf| if is_url(path) { path.clone() } else { folder.join(path) };
    let files = components().map(|(name, one)| (name.clone(), located(&one.wasm))).collect();
    let adapters = components().map(|(name, one)| {
        let paths = one.adapters.iter().chain(&one.files);
        (name.clone(), paths.map(located).collect())
    });
    let adapters = adapters.collect();
    let update = manifest.update.clone();
    let is_scripted =
        |id: &ComponentId| outside.keys().any(|name| *name.get_ref() == id.to_string());
    let manifest = app::with_scripted_brokers(manifest, is_scripted);
    let mut app = app::declared(manifest, &nodes.plans).map_err(|why| at.error(place, why))?;
    if let Some(change) = &raw.change {
        super::change::mark_versions(&mut app, change);
    }
    for (name, value) in &raw.values {
        app::set_value(&mut app, name.get_ref(), value)
            .map_err(|why| at.error(name.span(), why))?;
    }
    let on = nodes.named_or_all(at, &raw.on)?;
    let fails_on = match &raw.fails_on {
        Some(text) => nodes.named(at, text)?,
        None => NodeSet::default(),
    };
    let when = time_or(at, &raw.at, DECLARED_AT)?;
    Ok(Declared { app, files, adapters, migrations, update, fails_on, at: when, on })
}

/// The expectations, with `trips` added to their times.
fn expect(at: Text<'_>, raw: &RawExpect, trips: Duration) -> Result<Expect, ScenarioError> {
    let usual = Expect::default();
    for name in &raw.off {
        if !oracle::NAMES.contains(&name.get_ref().as_str()) {
            let all = oracle::NAMES.join(", ");
            return Err(at.error(name.span(), format!("unknown oracle; expected one of {all}")));
        }
    }
    Ok(Expect {
        converge: time_or(at, &raw.converge, usual.converge)? + trips,
        deliver: time_or(at, &raw.deliver, usual.deliver)? + trips,
        place: time_or(at, &raw.place, usual.place)? + trips,
        loss_ppm: raw.alive_under.as_ref().map_or(Ok(usual.loss_ppm), |text| share(at, text))?,
        bytes: raw.bytes.as_ref().map_or(Ok(usual.bytes), |text| rate(at, text))?,
        records: raw.records.as_ref().map_or(usual.records, |count| *count.get_ref() as usize),
        off: raw.off.iter().map(|name| name.get_ref().clone()).collect(),
        failures: raw.failures.iter().map(|name| parsed(at, name)).collect::<Result<_, _>>()?,
    })
}

/// The names that a scenario's load may refer to.
struct Names<'a> {
    at: Text<'a>,
    nodes: &'a Nodes,
    apps: &'a [Declared],
    until: Duration,
}

impl Names<'_> {
    fn component(&self, text: &Written) -> Result<ComponentId, ScenarioError> {
        let id: ComponentId = parsed(self.at, text)?;
        let has = |app: &App| {
            app.name == id.app
                && (app.components.contains_key(&id.name) || app.providers.contains_key(&id.name))
        };
        if self.apps.iter().any(|declared| has(&declared.app)) {
            return Ok(id);
        }
        let all = self.apps.iter().flat_map(|declared| {
            let names = declared.app.components.keys().chain(declared.app.providers.keys());
            names.map(|name| format!("`{}/{name}`", declared.app.name))
        });
        let all: Vec<String> = all.collect();
        let message = if all.is_empty() {
            format!("`{id}` not found: the scenario declares no [[app]]")
        } else {
            format!("`{id}` not found; the apps have {}", all.join(", "))
        };
        Err(self.at.error(text.span(), message))
    }

    fn behaviours(
        &self,
        raw: &RawScenario,
    ) -> Result<BTreeMap<ComponentId, Behaviour>, ScenarioError> {
        let one = |(name, component): (&Written, &super::raw::RawComponent)| {
            let usual = Behaviour::default();
            let fails = component.fails.as_ref();
            let behaviour = Behaviour {
                takes: time_or(self.at, &component.takes, usual.takes)?,
                fails_ppm: fails.map_or(Ok(0), |text| share(self.at, text))?,
            };
            Ok((self.component(name)?, behaviour))
        };
        raw.component.iter().map(one).collect()
    }

    fn load(
        &self,
        on: NodeSet,
        (every, start, until): (&Written, &Option<Written>, &Option<Written>),
        what: LoadKind,
    ) -> Result<ScheduledLoad, ScenarioError> {
        let apart = time(self.at, every)?;
        if apart.is_zero() {
            return Err(self.at.error(every.span(), "expected a time above zero"));
        }
        let start = time_or(self.at, start, LOAD_FROM)?;
        let until = time_or(self.at, until, self.until)?.min(self.until);
        Ok(ScheduledLoad { on, every: Some(apart), start, until, what })
    }

    fn call(&self, raw: &RawCall) -> Result<ScheduledLoad, ScenarioError> {
        let from = raw.from.as_ref().map(|text| self.component(text)).transpose()?;
        let to = raw.to.as_ref().map(|text| self.component(text)).transpose()?;
        let contract = match (&raw.contract, &from, &to) {
            (Some(text), _, _) => parsed(self.at, text)?,
            (None, None, Some(_)) => parsed(self.at, &Spanned::new(0..0, "wattle:any".into()))?,
            _ => {
                let message = "expected `from` with the `contract` that it imports, or `to`";
                return Err(self.at.error(raw.every.span(), message));
            }
        };
        if let (Some(from), Some(_)) = (&raw.from, &raw.to) {
            let message = "a call goes `from` a component along its link, or from outside `to` one";
            return Err(self.at.error(from.span(), message));
        }
        let bytes = raw.size.as_ref().map_or(Ok(200), |text| size(self.at, text))?;
        let plan = CallPlan {
            from,
            to,
            contract,
            function: raw.function.clone(),
            bytes: usize::try_from(bytes).unwrap_or(usize::MAX),
            arguments: raw.arguments.as_deref().map(Into::into),
            time: time_or(self.at, &raw.deadline, Duration::from_secs(5))?,
        };
        let on = self.nodes.named_or_all(self.at, &raw.on)?;
        self.load(on, (&raw.every, &raw.start, &raw.until), LoadKind::Call(plan))
    }

    fn request(&self, table: &Spanned<RawRequest>) -> Result<ScheduledLoad, ScenarioError> {
        let raw = table.get_ref();
        let Some(timing) = raw.at.as_ref().or(raw.every.as_ref()) else {
            return Err(self.at.error(table.span(), "missing field `every`"));
        };
        let apps = self.apps.iter().map(|declared| &declared.app);
        let what = LoadKind::Request(request::plan(self.at, raw, timing, apps)?);
        let on = self.nodes.named_or_all(self.at, &raw.on)?;
        if raw.at.is_none() {
            return self.load(on, (timing, &raw.start, &raw.until), what);
        }
        if let Some(extra) = [&raw.every, &raw.start, &raw.until].into_iter().flatten().next() {
            let message =
                "a request with `at` is made once, and has no `every`, `start` or `until`";
            return Err(self.at.error(extra.span(), message));
        }
        let start = time(self.at, timing)?;
        if start >= self.until {
            let message = format!("expected a time before {:?}, when the load ends", self.until);
            return Err(self.at.error(timing.span(), message));
        }
        Ok(ScheduledLoad { on, every: None, start, until: self.until, what })
    }

    fn publish(
        &self,
        raw: &RawPublish,
        scripts: &BTreeMap<Written, RawOutside>,
    ) -> Result<ScheduledLoad, ScenarioError> {
        let broker =
            |text| outside::named(self.at, scripts, text).and_then(|_| self.component(text));
        let bytes = raw.size.as_ref().map_or(Ok(200), |text| size(self.at, text))?;
        let what = LoadKind::Publish {
            subject: parsed(self.at, &raw.subject)?,
            size: usize::try_from(bytes).unwrap_or(usize::MAX),
            text: raw.text.as_deref().map(Into::into),
            broker: raw.from.as_ref().map(broker).transpose()?,
        };
        let on = self.nodes.named_or_all(self.at, &raw.on)?;
        self.load(on, (&raw.every, &raw.start, &raw.until), what)
    }

    fn edit(&self, raw: &RawEdit) -> Result<ScheduledLoad, ScenarioError> {
        let what = LoadKind::Edit {
            keys: raw.keys.as_ref().map_or(10, |keys| *keys.get_ref()).max(1),
            deletes_ppm: raw.deletes.as_ref().map_or(Ok(0), |text| share(self.at, text))?,
        };
        let on = self.nodes.named_or_all(self.at, &raw.on)?;
        self.load(on, (&raw.every, &raw.start, &raw.until), what)
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;

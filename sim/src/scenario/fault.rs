//! Faults, with their start times and durations.

use std::collections::BTreeMap;
use std::time::Duration;

use toml::Spanned;
use wattle_contracts::manifest::Text;

use super::nodes::Nodes;
use super::quantity::{drift, offset, share, time, time_or};
use super::raw::{RawFault, RawOutside, RawQuality};
use super::{Courier, ScenarioError, outside};
use crate::outside::Outage;
use crate::simulated_mesh::fabric::Quality;
use crate::simulated_mesh::nodes::NodeSet;

/// One fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The start time.
    pub at: Duration,
    /// The duration, or `None` for a permanent fault.
    pub lasts: Option<Duration>,
    /// The affected nodes.
    pub on: NodeSet,
    /// The kind of fault.
    pub what: FaultKind,
    /// The description.
    pub text: String,
}

/// The kinds of faults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FaultKind {
    /// A partition between the affected nodes and others.
    Cut {
        /// The other side.
        others: NodeSet,
        /// Whether outgoing packets are blocked.
        out: bool,
        /// Whether incoming packets are blocked.
        inward: bool,
        /// For a flapping partition, the durations of the blocked phase and of the open phase.
        flap: Option<(Duration, Duration)>,
    },
    /// A firewall drops UDP between the affected nodes and others. TCP passes.
    BlockUdp {
        /// The other side.
        others: NodeSet,
    },
    /// Links are degraded.
    Degrade {
        /// The other side.
        others: NodeSet,
        /// The degraded quality.
        quality: Quality,
    },
    /// The nodes are killed, and restart when the fault ends.
    Crash {
        /// The interval between one node and the next.
        each: Duration,
        /// Whether their disks are lost.
        wipe: bool,
    },
    /// The nodes shut down gracefully, and restart when the fault ends.
    Leave {
        /// The interval between one node and the next.
        each: Duration,
        /// Whether they restart with the newest version.
        upgrade: bool,
    },
    /// All input to the nodes is delayed.
    Slow(Duration),
    /// Each disk write takes this long.
    SlowDisk(Duration),
    /// Nothing new can be written.
    FullDisk,
    /// Clocks are wrong.
    Clock {
        /// The offset of the wall clock, in milliseconds.
        offset_millis: i64,
        /// The drift, in parts per million.
        drift_ppm: i64,
    },
    /// The nodes send messages that no honest node sends.
    Hostile,
    /// The bundles that are on their way to or from the nodes' offline sites are lost.
    LoseStick,
    /// A scripted host or broker is unavailable to the nodes.
    Outage {
        /// The name of its script.
        host: String,
        /// The way in which they notice it.
        how: Outage,
    },
}

impl FaultKind {
    /// Whether the fault can make running, reachable nodes appear dead.
    pub fn is_hard(&self, loss_ppm: u32) -> bool {
        match self {
            FaultKind::Degrade { quality, .. } => quality.loss_ppm > loss_ppm,
            FaultKind::SlowDisk(_) | FaultKind::FullDisk | FaultKind::BlockUdp { .. } => false,
            FaultKind::Hostile | FaultKind::LoseStick | FaultKind::Outage { .. } => false,
            FaultKind::Clock { drift_ppm, .. } => drift_ppm.abs() > 10_000,
            _ => true,
        }
    }

    /// Whether the fault can delay the expected outcomes.
    pub fn delays(&self) -> bool {
        !matches!(self, FaultKind::Hostile)
    }
}

impl Fault {
    pub(crate) fn blocks_udp(&self) -> bool {
        matches!(self.what, FaultKind::BlockUdp { .. })
    }

    /// The end time, including all steps.
    pub fn ends(&self) -> Option<Duration> {
        let steps = u32::try_from(self.on.len().saturating_sub(1)).unwrap_or(u32::MAX);
        let all = match self.what {
            FaultKind::Crash { each, .. } | FaultKind::Leave { each, .. } => {
                each.saturating_mul(steps)
            }
            _ => Duration::ZERO,
        };
        Some(self.at + all + self.lasts?)
    }
}

pub(super) fn read(
    at: Text<'_>,
    (nodes, couriers, scripts): (&Nodes, &[Courier], &BTreeMap<Spanned<String>, RawOutside>),
    usual: Quality,
    spanned: &Spanned<RawFault>,
) -> Result<Fault, ScenarioError> {
    let raw = spanned.get_ref();
    let kinds = [
        ("cut", &raw.cut),
        ("degrade", &raw.degrade),
        ("block-udp", &raw.block_udp),
        ("crash", &raw.crash),
        ("leave", &raw.leave),
        ("slow", &raw.slow),
        ("slow-disk", &raw.slow_disk),
        ("full-disk", &raw.full_disk),
        ("clock", &raw.clock),
        ("hostile", &raw.hostile),
        ("lose-stick", &raw.lose_stick),
        ("refuse", &raw.refuse),
        ("silence", &raw.silence),
    ];
    let named: Vec<_> =
        kinds.iter().filter_map(|(kind, text)| text.as_ref().map(|text| (*kind, text))).collect();
    let [(kind, whom)] = named.as_slice() else {
        let all: Vec<&str> = kinds.iter().map(|(kind, _)| *kind).collect();
        let message =
            format!("expected exactly one of {}, with the affected nodes", all.join(", "));
        let place = named.get(1).map_or(raw.at.span(), |(_, text)| text.span());
        return Err(at.error(place, message));
    };
    check_settings(at, raw, kind)?;
    let on = match *kind {
        "refuse" | "silence" => nodes.named_or_all(at, &raw.from)?,
        _ => nodes.named(at, whom)?,
    };
    let outage =
        |how| outside::named(at, scripts, whom).map(|host| FaultKind::Outage { host, how });
    let each = time_or(at, &raw.each, Duration::ZERO)?;
    let others = match &raw.from {
        Some(from) => nodes.named(at, from)?,
        None => NodeSet::of((0..nodes.plans.len()).filter(|number| !on.has(*number))),
    };
    let needed = |text: &Option<Spanned<String>>, what: &str| match text {
        Some(text) => time(at, text),
        None => Err(at.error(whom.span(), format!("expected `{what}` beside `{kind}`"))),
    };
    let upgrade = raw.upgrade.as_ref().is_some_and(|upgrade| *upgrade.get_ref());
    if let (Some(upgrade), true) = (&raw.upgrade, *kind != "leave") {
        let message = format!("`upgrade` belongs to `leave`, and this is a `{kind}`");
        return Err(at.error(upgrade.span(), message));
    }
    let what = match *kind {
        "cut" => cut(at, raw, others)?,
        "block-udp" => FaultKind::BlockUdp { others },
        "degrade" => FaultKind::Degrade { others, quality: quality(at, &raw.quality(), usual)? },
        "crash" => FaultKind::Crash { each, wipe: raw.wipe.unwrap_or(false) },
        "leave" => FaultKind::Leave { each, upgrade },
        "slow" => FaultKind::Slow(needed(&raw.by, "by")?),
        "slow-disk" => FaultKind::SlowDisk(needed(&raw.by, "by")?),
        "full-disk" => FaultKind::FullDisk,
        "clock" => FaultKind::Clock {
            offset_millis: raw.offset.as_ref().map_or(Ok(0), |text| offset(at, text))?,
            drift_ppm: raw.drift.as_ref().map_or(Ok(0), |text| drift(at, text))?,
        },
        "hostile" => FaultKind::Hostile,
        "refuse" => outage(Outage::Refusal)?,
        "silence" => outage(Outage::Silence)?,
        _ if couriers.iter().any(|it| on.iter().any(|node| it.nodes.has(node))) => {
            FaultKind::LoseStick
        }
        _ => return Err(at.error(whom.span(), "expected nodes of a site that has a [[courier]]")),
    };
    let from = raw.from.as_ref().map(|from| format!(" from {}", from.get_ref()));
    let verb = if upgrade { "upgrade" } else { *kind };
    let text = format!("{verb} {}{}", whom.get_ref(), from.unwrap_or_default());
    let lasts = raw.lasts.as_ref().map(|text| time(at, text)).transpose()?;
    Ok(Fault { at: time(at, &raw.at)?, lasts, on, what, text })
}

/// Rejects settings that don't apply to the fault's kind.
fn check_settings(at: Text<'_>, raw: &RawFault, kind: &str) -> Result<(), ScenarioError> {
    let settings = [
        ("from", &raw.from, "cut degrade block-udp refuse silence"),
        ("one-way", &raw.one_way, "cut"),
        ("flap", &raw.flap, "cut"),
        ("open", &raw.open, "cut"),
        ("each", &raw.each, "crash leave"),
        ("by", &raw.by, "slow slow-disk"),
        ("offset", &raw.offset, "clock"),
        ("drift", &raw.drift, "clock"),
        ("latency", &raw.latency, "degrade"),
        ("jitter", &raw.jitter, "degrade"),
        ("loss", &raw.loss, "degrade"),
        ("duplicate", &raw.duplicate, "degrade"),
        ("reorder", &raw.reorder, "degrade"),
        ("bandwidth", &raw.bandwidth, "degrade"),
    ];
    for (name, text, kinds) in settings {
        if let Some(text) = text
            && !kinds.split(' ').any(|one| one == kind)
        {
            let kinds = kinds.replace(' ', "` or `");
            let message = format!("`{name}` belongs to `{kinds}`, and this is a `{kind}`");
            return Err(at.error(text.span(), message));
        }
    }
    Ok(())
}

fn cut(at: Text<'_>, raw: &RawFault, others: NodeSet) -> Result<FaultKind, ScenarioError> {
    let (out, inward) = match &raw.one_way {
        None => (true, true),
        Some(text) => match text.get_ref().as_str() {
            "out" => (true, false),
            "in" => (false, true),
            _ => {
                let message = "expected \"out\" to block outgoing packets, or \"in\"";
                return Err(at.error(text.span(), message));
            }
        },
    };
    let flap = match &raw.flap {
        None => None,
        Some(text) => {
            let both = time(at, text)?;
            let open = raw.open.as_ref().map_or(Ok(500_000), |text| share(at, text))?;
            let open = both.mul_f64(f64::from(open) / 1e6);
            if open.is_zero() || open >= both {
                return Err(at.error(
                    text.span(),
                    "a flapping partition must be open for only part of its period",
                ));
            }
            Some((both - open, open))
        }
    };
    if let (Some(open), None) = (&raw.open, &raw.flap) {
        return Err(at.error(open.span(), "`open` belongs to a cut with `flap`"));
    }
    Ok(FaultKind::Cut { others, out, inward, flap })
}

impl RawFault {
    fn quality(&self) -> RawQuality {
        RawQuality {
            latency: self.latency.clone(),
            jitter: self.jitter.clone(),
            loss: self.loss.clone(),
            duplicate: self.duplicate.clone(),
            reorder: self.reorder.clone(),
            bandwidth: self.bandwidth.clone(),
        }
    }
}

/// Parses a link quality, with defaults from `usual`.
pub(super) fn quality(
    at: Text<'_>,
    raw: &RawQuality,
    usual: Quality,
) -> Result<Quality, ScenarioError> {
    let share_or = |text: &Option<Spanned<String>>, usual: u32| {
        text.as_ref().map_or(Ok(usual), |text| share(at, text))
    };
    let bandwidth =
        raw.bandwidth.as_ref().map(|text| super::quantity::rate(at, text)).transpose()?;
    let latency = time_or(at, &raw.latency, usual.latency)?;
    // A latency without a jitter implies a small jitter.
    let jitter = if raw.latency.is_some() { latency / 10 } else { usual.jitter };
    Ok(Quality {
        latency,
        jitter: time_or(at, &raw.jitter, jitter)?,
        loss_ppm: share_or(&raw.loss, usual.loss_ppm)?,
        duplicate_ppm: share_or(&raw.duplicate, usual.duplicate_ppm)?,
        reorder_ppm: share_or(&raw.reorder, usual.reorder_ppm)?,
        bandwidth: bandwidth.or(usual.bandwidth),
    })
}

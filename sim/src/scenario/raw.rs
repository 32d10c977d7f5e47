//! The unvalidated serde form of a scenario, with the source span of every value.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::Spanned;

pub(super) type Text = Spanned<String>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawScenario {
    pub(super) name: Text,
    #[serde(default)]
    pub(super) about: String,
    pub(super) run: Text,
    pub(super) seed: Option<u64>,
    #[serde(default)]
    pub(super) mesh: RawMesh,
    #[serde(default)]
    pub(super) nodes: Vec<RawNodes>,
    #[serde(default)]
    pub(super) link: Vec<RawLink>,
    #[serde(default)]
    pub(super) courier: Vec<RawCourier>,
    #[serde(default)]
    pub(super) app: Vec<RawApp>,
    #[serde(default)]
    pub(super) component: BTreeMap<Text, RawComponent>,
    #[serde(default)]
    pub(super) outside: BTreeMap<Text, RawOutside>,
    #[serde(default)]
    pub(super) call: Vec<RawCall>,
    #[serde(default)]
    pub(super) request: Vec<Spanned<RawRequest>>,
    #[serde(default)]
    pub(super) publish: Vec<RawPublish>,
    #[serde(default)]
    pub(super) edit: Vec<RawEdit>,
    #[serde(default)]
    pub(super) fault: Vec<Spanned<RawFault>>,
    #[serde(default)]
    pub(super) expect: RawExpect,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawMesh {
    pub(super) pace: Option<Spanned<u32>>,
    pub(super) gossip: Option<RawGossip>,
    #[serde(alias = "circle")]
    pub(super) known_peers: Option<Spanned<u32>>,
    #[serde(default)]
    pub(super) links: RawQuality,
}

/// The gossip setting: on, off, or an implementation.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub(super) enum RawGossip {
    Off,
    Chitchat,
    StandIn,
}

#[derive(Deserialize, Default, Clone)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawQuality {
    pub(super) latency: Option<Text>,
    pub(super) jitter: Option<Text>,
    pub(super) loss: Option<Text>,
    pub(super) duplicate: Option<Text>,
    pub(super) reorder: Option<Text>,
    pub(super) bandwidth: Option<Text>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawNodes {
    pub(super) group: Text,
    pub(super) count: Option<Spanned<u32>>,
    #[serde(default)]
    pub(super) labels: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) nat: bool,
    #[serde(default)]
    pub(super) metered: bool,
    pub(super) start: Option<Text>,
    pub(super) every: Option<Text>,
    pub(super) version: Option<Text>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawLink {
    pub(super) between: [Text; 2],
    pub(super) latency: Option<Text>,
    pub(super) jitter: Option<Text>,
    pub(super) loss: Option<Text>,
    pub(super) duplicate: Option<Text>,
    pub(super) reorder: Option<Text>,
    pub(super) bandwidth: Option<Text>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawCourier {
    pub(super) site: Text,
    pub(super) via: Text,
    pub(super) every: Text,
    pub(super) travel: Text,
    pub(super) stay: Option<Text>,
    pub(super) start: Option<Text>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawApp {
    pub(super) manifest: Text,
    #[serde(default)]
    pub(super) values: BTreeMap<Text, String>,
    pub(super) on: Option<Text>,
    pub(super) at: Option<Text>,
    pub(super) fails_on: Option<Text>,
    /// Keys that replace those of the manifest.
    pub(super) change: Option<toml::Table>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawComponent {
    pub(super) takes: Option<Text>,
    pub(super) fails: Option<Text>,
    /// Use a stub even when real components run.
    #[serde(default)]
    pub(super) made_up: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawCall {
    pub(super) on: Option<Text>,
    pub(super) from: Option<Text>,
    pub(super) to: Option<Text>,
    pub(super) contract: Option<Text>,
    pub(super) function: String,
    pub(super) arguments: Option<String>,
    pub(super) every: Text,
    pub(super) deadline: Option<Text>,
    pub(super) size: Option<Text>,
    pub(super) start: Option<Text>,
    pub(super) until: Option<Text>,
}

/// A host or broker outside of the mesh.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawOutside {
    pub(super) on: Option<Text>,
    pub(super) status: Option<Spanned<u16>>,
    pub(super) body: Option<Text>,
    pub(super) takes: Option<Text>,
    pub(super) fails: Option<Text>,
    #[serde(default)]
    pub(super) reply: Vec<RawReply>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawReply {
    pub(super) on: Option<Text>,
    pub(super) start: Option<Text>,
    pub(super) until: Option<Text>,
    pub(super) port: Option<u16>,
    pub(super) request: Option<Text>,
    pub(super) request_hex: Option<Text>,
    pub(super) status: Option<Spanned<u16>>,
    pub(super) body: Option<Text>,
    pub(super) body_hex: Option<Text>,
    pub(super) takes: Option<Text>,
    #[serde(default)]
    pub(super) silent: bool,
    #[serde(default)]
    pub(super) close: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawRequest {
    pub(super) on: Option<Text>,
    pub(super) method: Option<Text>,
    pub(super) host: Option<Text>,
    pub(super) path: Option<Text>,
    #[serde(default)]
    pub(super) headers: BTreeMap<Text, Text>,
    pub(super) body: Option<Text>,
    /// The time of a single request, instead of `every`.
    pub(super) at: Option<Text>,
    pub(super) every: Option<Text>,
    pub(super) deadline: Option<Text>,
    pub(super) start: Option<Text>,
    pub(super) until: Option<Text>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawPublish {
    pub(super) on: Option<Text>,
    /// The provider of a scripted broker.
    pub(super) from: Option<Text>,
    pub(super) subject: Text,
    pub(super) text: Option<String>,
    pub(super) every: Text,
    pub(super) size: Option<Text>,
    pub(super) start: Option<Text>,
    pub(super) until: Option<Text>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawEdit {
    pub(super) on: Option<Text>,
    pub(super) every: Text,
    pub(super) keys: Option<Spanned<u32>>,
    pub(super) deletes: Option<Text>,
    pub(super) start: Option<Text>,
    pub(super) until: Option<Text>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawFault {
    pub(super) at: Text,
    #[serde(rename = "for")]
    pub(super) lasts: Option<Text>,
    pub(super) cut: Option<Text>,
    pub(super) block_udp: Option<Text>,
    pub(super) degrade: Option<Text>,
    pub(super) crash: Option<Text>,
    pub(super) leave: Option<Text>,
    pub(super) slow: Option<Text>,
    pub(super) slow_disk: Option<Text>,
    pub(super) full_disk: Option<Text>,
    pub(super) clock: Option<Text>,
    pub(super) hostile: Option<Text>,
    pub(super) lose_stick: Option<Text>,
    pub(super) refuse: Option<Text>,
    pub(super) silence: Option<Text>,
    /// The other side. Defaults to all other nodes.
    pub(super) from: Option<Text>,
    pub(super) one_way: Option<Text>,
    /// The period of a flapping partition.
    pub(super) flap: Option<Text>,
    /// The share of that period in which the link is open.
    pub(super) open: Option<Text>,
    /// The interval between one node and the next.
    pub(super) each: Option<Text>,
    pub(super) wipe: Option<bool>,
    /// Whether they restart with the newest version.
    pub(super) upgrade: Option<Spanned<bool>>,
    pub(super) by: Option<Text>,
    pub(super) offset: Option<Text>,
    pub(super) drift: Option<Text>,
    pub(super) latency: Option<Text>,
    pub(super) jitter: Option<Text>,
    pub(super) loss: Option<Text>,
    pub(super) duplicate: Option<Text>,
    pub(super) reorder: Option<Text>,
    pub(super) bandwidth: Option<Text>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawExpect {
    pub(super) converge: Option<Text>,
    pub(super) deliver: Option<Text>,
    pub(super) place: Option<Text>,
    pub(super) alive_under: Option<Text>,
    pub(super) bytes: Option<Text>,
    pub(super) records: Option<Spanned<u32>>,
    #[serde(default)]
    pub(super) off: Vec<Text>,
    #[serde(default)]
    pub(super) failures: Vec<Text>,
}

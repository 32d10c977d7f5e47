//! `wattle app link`.

use std::str::FromStr;

use anyhow::Result;
use clap::{Args, Subcommand};
use http::Method;
use wattle_contracts::id::{ComponentId, ContractId, IdError, LinkName, LocalName};
use wattle_contracts::id::{Labels, SubjectPattern};
use wattle_contracts::record::{Grant, Link, LinkKey, LinkOptions, RecordBody, RecordKey};
use wattle_node_api::signing::Asked;
use wattle_node_api::{ChangeReply, Client, ClientError, LinkInfo, LinkRequest, LinksReply, Names};

use super::NodeArgs;
use super::output::{changed, labels, print, print_json, rfc3339, table};
use super::units::{MILLISECONDS, size, whole};
use super::up::label;

#[derive(Subcommand)]
pub(super) enum LinkVerb {
    /// Override the target of an import, or add one, without applying its app again.
    ///
    /// The link is stored as a separate record. It takes precedence over the app's link with the same source,
    /// contract and name until it is removed with `wattle app link rm`.
    Put(Box<Put>),
    /// Remove an override, so that the app's own link, if any, applies again.
    Rm(Rm),
    /// List links and their sources.
    Ls(Ls),
}

#[derive(Args)]
pub(super) struct Put {
    #[command(flatten)]
    at: At,
    /// The component or provider that serves it: app/name, or a name in the source's own app.
    #[arg(value_name = "TARGET")]
    to: Name,
    /// This link's share of the calls, relative to the other links of the import. 0 makes it a standby, used only if
    /// no other is available.
    #[arg(long, value_name = "NUMBER", default_value_t = LinkOptions::default_weight())]
    weight: u32,
    /// Only call nodes with this label. Repeatable.
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    require: Vec<(String, String)>,
    /// Prefer nodes with this label while one is available. Repeatable.
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    prefer: Vec<(String, String)>,
    /// A function that is safe to run more than once, and so is retried if there is no response. Repeatable.
    #[arg(long, value_name = "FUNCTION")]
    idempotent: Vec<String>,
    /// Also call a second node if an idempotent call takes longer than this, in milliseconds or with a unit (1s).
    #[arg(long, value_name = "MS", value_parser = whole::<u32>(MILLISECONDS))]
    hedge: Option<u32>,
    #[command(flatten)]
    grant: GrantArgs,
    /// Accept a source or target that this node doesn't know yet.
    #[arg(long, alias = "ahead")]
    allow_unknown: bool,
    #[command(flatten)]
    node: NodeArgs,
}

/// The part of the contract that a link grants; by default all of it.
#[derive(Args)]
#[command(next_help_heading = "Grants (everything, if none of these is given)")]
struct GrantArgs {
    /// A function that may be called. Repeatable.
    #[arg(long = "function", value_name = "FUNCTION")]
    functions: Vec<String>,
    /// A bucket of a key-value store. Repeatable.
    #[arg(long = "bucket", value_name = "BUCKET")]
    buckets: Vec<String>,
    /// A required prefix of the keys of a key-value store. Repeatable.
    #[arg(long = "key-prefix", value_name = "PREFIX")]
    keys: Vec<String>,
    /// A host outside the mesh: NAME, NAME:PORT, *.NAME or *. Repeatable.
    #[arg(long = "host", value_name = "HOST")]
    hosts: Vec<String>,
    /// An HTTP method, in capitals. Repeatable.
    #[arg(long = "method", value_name = "METHOD")]
    methods: Vec<String>,
    /// A pattern of subjects to publish to. Repeatable.
    #[arg(long = "subject", value_name = "SUBJECT")]
    subjects: Vec<SubjectPattern>,
    /// Maximum calls per second, from each node that runs the source.
    #[arg(long, value_name = "NUMBER")]
    calls_per_second: Option<u32>,
    /// Maximum bytes of arguments per second, from each node that runs the source.
    #[arg(long, value_name = "BYTES", value_parser = size(1, 0..=u64::MAX))]
    bytes_per_second: Option<u64>,
    /// Maximum bytes of arguments in one call.
    #[arg(long, value_name = "BYTES", value_parser = size(1, 0..=u64::MAX))]
    bytes_per_call: Option<u64>,
}

impl From<GrantArgs> for Grant {
    fn from(args: GrantArgs) -> Self {
        Self {
            functions: args.functions,
            buckets: args.buckets,
            keys: args.keys,
            hosts: args.hosts,
            methods: args.methods,
            subjects: args.subjects,
            databases: Vec::new(),
            containers: Vec::new(),
            calls_per_second: args.calls_per_second,
            bytes_per_second: args.bytes_per_second,
            bytes_per_call: args.bytes_per_call,
            unknown: Vec::new(),
        }
    }
}

#[derive(Args)]
pub(super) struct Rm {
    #[command(flatten)]
    at: At,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(super) struct Ls {
    #[command(flatten)]
    node: NodeArgs,
}

/// The arguments that identify a link.
#[derive(Args)]
struct At {
    /// The importing component: app/component.
    #[arg(value_name = "SOURCE")]
    from: ComponentId,
    /// The import: namespace:package or namespace:package/interface, optionally with @version.
    contract: ContractId,
    /// The link's name, which distinguishes several links of one import.
    #[arg(long, value_name = "NAME", default_value_t)]
    name: LinkName,
}

/// A name in any app, or in the source's own app.
#[derive(Debug, Clone)]
enum Name {
    Whole(ComponentId),
    Local(LocalName),
}

impl FromStr for Name {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        if text.contains('/') {
            text.parse().map(Self::Whole)
        } else {
            text.parse().map(Self::Local)
        }
    }
}

impl LinkVerb {
    pub(super) async fn run(self) -> Result<()> {
        match self {
            Self::Put(verb) => verb.run().await,
            Self::Rm(verb) => verb.run().await,
            Self::Ls(verb) => verb.run().await,
        }
    }
}

impl From<At> for LinkKey {
    fn from(At { from, contract, name }: At) -> Self {
        Self { from, contract, name }
    }
}

/// The API path of a link.
fn path(LinkKey { from, contract, name }: &LinkKey) -> String {
    // None of these can contain characters that need escaping.
    format!("/v1/links/{from}/{name}/{contract}")
}

/// Overrides a link so that it leads to `to`.
pub(super) async fn put(
    client: &Client,
    key: LinkKey,
    request: LinkRequest,
) -> Result<ChangeReply, ClientError> {
    let path = path(&key);
    let link = Link { to: request.to.clone(), options: request.options.clone() };
    let asked = Asked::record(RecordKey::Link(Box::new(key)), RecordBody::Link(Box::new(link)));
    client.declare(Method::PUT, &path, &request, &asked).await
}

impl Put {
    async fn run(self) -> Result<()> {
        let to = match self.to {
            Name::Whole(id) => id,
            Name::Local(name) => ComponentId::new(self.at.from.app.clone(), name),
        };
        let options = LinkOptions {
            weight: self.weight,
            require: self.require.into_iter().collect(),
            prefer: self.prefer.into_iter().collect(),
            idempotent: self.idempotent,
            hedge_millis: self.hedge,
            grant: self.grant.into(),
        };
        let request = LinkRequest { to, options, ahead: self.allow_unknown };
        let reply = put(&self.node.client()?, self.at.into(), request).await?;
        changed(&reply, "put link", self.node.json)
    }
}

impl Rm {
    async fn run(self) -> Result<()> {
        let (client, key) = (self.node.client()?, LinkKey::from(self.at));
        let path = path(&key);
        let asked = Asked::record(RecordKey::Link(Box::new(key)), RecordBody::Tombstone);
        let reply: ChangeReply = client.declare(Method::DELETE, &path, &(), &asked).await?;
        changed(&reply, "removed link", self.node.json)
    }
}

impl Ls {
    async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let reply: LinksReply = client.get("/v1/links").await?;
        if self.node.json {
            return print_json(&reply);
        }
        if reply.links.is_empty() {
            return print("no links\n");
        }
        let names = Names::known_to(&client).await?;
        let rows: Vec<_> = reply.links.iter().map(|link| row(link, &names)).collect();
        let header =
            ["FROM", "CONTRACT", "NAME", "TO", "OPTIONS", "SAID BY", "THROUGH", "AT", "SERVED BY"];
        print(&table(header, &rows))
    }
}

fn row(link: &LinkInfo, names: &Names) -> [String; 9] {
    let said_by = match &link.instead_of {
        Some(to) => format!("{}, not {to}", link.origin),
        None => link.origin.to_string(),
    };
    [
        link.from.to_string(),
        link.contract.to_string(),
        link.name.to_string(),
        link.to.to_string(),
        options(&link.options),
        said_by,
        names.short(link.writer),
        rfc3339(link.at),
        names.all(&link.served_by),
    ]
}

/// The options that differ from the defaults.
fn options(options: &LinkOptions) -> String {
    let mut words = Vec::new();
    if options.weight != LinkOptions::default_weight() {
        words.push(format!("weight {}", options.weight));
    }
    let mut say = |word: &str, wanted: &Labels| {
        if !wanted.is_empty() {
            words.push(format!("{word} {}", labels(wanted)));
        }
    };
    say("require", &options.require);
    say("prefer", &options.prefer);
    if !options.idempotent.is_empty() {
        words.push(format!("idempotent {}", options.idempotent.join(",")));
    }
    words.extend(options.hedge_millis.map(|millis| format!("hedge {millis} ms")));
    words.extend(granted(&options.grant));
    if words.is_empty() { "-".into() } else { words.join("; ") }
}

/// The restrictions of a link's grant.
fn granted(grant: &Grant) -> Vec<String> {
    let subjects: Vec<String> = grant.subjects.iter().map(ToString::to_string).collect();
    let lists = [
        ("functions", &grant.functions),
        ("buckets", &grant.buckets),
        ("keys", &grant.keys),
        ("hosts", &grant.hosts),
        ("methods", &grant.methods),
        ("subjects", &subjects),
        ("databases", &grant.databases),
        ("containers", &grant.containers),
    ];
    let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
    let lists = lists.map(|(word, list)| format!("{word} {}", list.join(",")));
    let limits = [
        (grant.calls_per_second.map(u64::from), "calls/s"),
        (grant.bytes_per_second, "bytes/s"),
        (grant.bytes_per_call, "bytes/call"),
    ];
    let limits = limits.into_iter().filter_map(|(limit, unit)| Some(format!("{} {unit}", limit?)));
    lists.chain(limits).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_options_set_on_a_link_are_shown() {
        assert_eq!(options(&LinkOptions::default()), "-");
        let require = [("zone".to_string(), "a".to_string())].into();
        let some = LinkOptions { weight: 0, require, ..LinkOptions::default() };
        assert_eq!(options(&some), "weight 0; require zone=a");
        let grant = Grant {
            functions: vec!["get".into(), "set".into()],
            calls_per_second: Some(5),
            ..Grant::ALL
        };
        let some = LinkOptions { grant, ..LinkOptions::default() };
        assert_eq!(options(&some), "functions get,set; 5 calls/s");
    }

    #[test]
    fn the_path_of_a_link_needs_no_escapes() {
        let key = LinkKey {
            from: "shop/basket".parse().unwrap(),
            contract: "example:shop/pricing@1.0.0-rc.1+build.5".parse().unwrap(),
            name: LinkName::default(),
        };
        let path = path(&key);
        assert_eq!(path, "/v1/links/shop/basket/default/example:shop/pricing@1.0.0-rc.1+build.5");
        path.parse::<http::Uri>().unwrap();
    }
}

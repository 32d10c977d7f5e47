//! The parsed options of `wattle up`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use ipnet::IpNet;
use libp2p::Multiaddr;
use wattle_contracts::id::PublisherKey;
use wattle_mesh_core::names;
use wattle_mesh_core::outbox::Config as OutboxConfig;
use wattle_mesh_net::{HostDirectory, JoinTarget};
use wattle_node_daemon::process::UpOptions;
use wattle_node_daemon::{
    CertificateFiles, GatewayOptions, HostName, OtelVariables, OtlpFlags, OtlpTarget, Readers,
    SampledShare, ValueSources,
};
use wattle_node_local::data_dir::DataDir;

use crate::invite::read_token;
use crate::units::{HOURS, MIB, SECONDS, duration, size};

/// Runs a node in the foreground. SIGINT or SIGTERM stops it, after the calls under way. It
/// remembers its settings: later, `wattle up` is the same node. `off` removes a setting: --http
/// off, --label off, --no-mdns=off. Times and sizes also take a unit: 90s, 5min, 1.5h, 64MB, 1GiB.
#[derive(Debug, Clone, Args)]
pub(super) struct Options {
    /// Make a mesh, or join one with --invite, and return when the node is ready. It goes on in the background: as a
    /// service of the machine or of its user, where systemd runs.
    #[arg(short, long)]
    pub(super) detach: bool,
    /// Show each setting and where it is from, and start nothing.
    #[arg(long, conflicts_with = "detach")]
    pub(super) show_settings: bool,
    /// Run apart from the terminal that it was started in.
    #[arg(long, hide = true, conflicts_with = "detach")]
    pub(super) new_session: bool,
    /// The node's data folder, made if it is not there.
    #[arg(long, value_name = "FOLDER", default_value_os_t = DataDir::default_root())]
    pub(super) data: PathBuf,
    /// The node's name; the machine's, if it is left out.
    #[arg(long, value_name = "NAME", value_parser = node_name)]
    pub(super) name: Option<String>,
    /// The certificate that admits this node to its mesh; needed once.
    #[arg(long, value_name = "FILE", conflicts_with = "mesh_key")]
    pub(super) paper: Option<PathBuf>,
    /// The mesh's private key, to admit this node with; needed once.
    #[arg(long, value_name = "FILE")]
    pub(super) mesh_key: Option<PathBuf>,
    /// The invitation that admits this node, or a file with it; needed once. `-` reads it from
    /// standard input, where no other user of this machine sees it.
    #[arg(long, value_name = "TOKEN", conflicts_with_all = ["mesh_key", "paper"])]
    pub(super) invite: Option<String>,
    /// Make a mesh of this node alone, for development: on loopback, with an authority that is
    /// thrown away, and the owner of the data folder as its admin.
    #[arg(long, conflicts_with_all = ["mesh_key", "paper", "invite", "listen", "advertise", "join", "detach"])]
    pub(super) dev: bool,
    /// Where to listen: IP:PORT or a multiaddress. Repeatable. UDP port 4747 on every address if
    /// none is given.
    #[arg(long, value_name = "ADDRESS", value_parser = quic_address)]
    listen: Vec<Multiaddr>,
    /// Where others reach this node, if not where it listens. Repeatable.
    #[arg(long, value_name = "ADDRESS", value_parser = quic_address)]
    advertise: Vec<Multiaddr>,
    /// A node of the mesh to connect to first: HOST:PORT or a multiaddress. Repeatable. Not needed
    /// on a network with multicast, or where this node has been before.
    #[arg(long, value_name = "ADDRESS")]
    join: Vec<JoinTarget>,
    /// Don't look for nodes by multicast DNS.
    #[arg(long)]
    no_mdns: bool,
    /// Where nodes on this machine find each other; `off` for nowhere.
    #[arg(long, value_name = "FOLDER")]
    host_directory: Option<PathBuf>,
    /// A label that apps can ask for. Repeatable. The label `cell` names the node's cell.
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = label)]
    labels: Vec<(String, String)>,
    /// The public key of a publisher whose components may run here. Repeatable.
    #[arg(long, value_name = "PUBLISHER-KEY")]
    trust: Vec<PublisherKey>,
    /// The public key of a publisher whose programs this node starts, for providers that are processes. They can do
    /// what the node's user can: components can't. Repeatable.
    #[arg(long = "allow-processes", value_name = "PUBLISHER-KEY")]
    process_publishers: Vec<PublisherKey>,
    /// A folder with values that apps may read where their manifest says `from_node`: a file for each, as service managers
    /// and containers mount them. A file that is replaced is read again.
    #[arg(long, value_name = "FOLDER")]
    values_dir: Option<PathBuf>,
    /// A file with such values, a line NAME=VALUE for each. Those in the environment, as WATTLE_VALUE_NAME, are there
    /// without a flag.
    #[arg(long, value_name = "FILE")]
    values_file: Option<PathBuf>,
    /// An app that may read these values: all of them, or only some with APP=NAME,NAME. ALL lets every app do so.
    /// Repeatable.
    #[arg(long = "values-for", value_name = "APP")]
    value_readers: Vec<Readers>,
    /// How long compiling one component may take, in seconds.
    #[arg(long, value_name = "SECONDS", default_value = "300", value_parser = duration(SECONDS, 1..=3600))]
    compile_time: Duration,
    /// How much memory compiling one component may take, in MiB; three quarters of what is free, if it is left out.
    #[arg(long, value_name = "MIB", value_parser = size(MIB, 64..=1_048_576))]
    compile_memory: Option<u64>,
    /// Refuse operators' calls (`wattle call`) that come through other nodes.
    #[arg(long)]
    no_remote_operators: bool,
    /// Serve the API on this address, too: with TLS, for callers with a token (wattle token).
    #[arg(long, value_name = "IP:PORT")]
    api: Option<SocketAddr>,
    /// A name, or another address, under which the API is reached there: NAME or NAME:PORT.
    /// Repeatable.
    #[arg(long = "api-host", value_name = "NAME")]
    api_hosts: Vec<HostName>,
    /// Serve the apps' HTTP routes on this address.
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
    /// Serve the apps' HTTP routes on this address with TLS, beside --http or alone.
    #[arg(long, value_name = "IP:PORT")]
    https: Option<SocketAddr>,
    /// The certificate for that, in PEM, with those that lead to its issuer after it. Read again when it changes.
    #[arg(long, value_name = "FILE")]
    https_cert: Option<PathBuf>,
    /// Its private key, in PEM and without a password.
    #[arg(long, value_name = "FILE")]
    https_key: Option<PathBuf>,
    /// How long a request from outside may stand still, in seconds: that nothing of it arrives, and nothing of its
    /// answer leaves.
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = duration(SECONDS, 1..=3600))]
    http_timeout: Duration,
    /// How long a connection is kept open for the next request, in seconds. Longer than a proxy in front keeps its own.
    #[arg(long, value_name = "SECONDS", default_value = "180", value_parser = duration(SECONDS, 15..=86_400))]
    http_idle: Duration,
    /// The address or network of a proxy in front, as ADDRESS or ADDRESS/BITS: what it says of its clients (forwarded,
    /// x-forwarded-for) is passed on. Repeatable. One on this machine need not be named.
    #[arg(long = "trusted-proxy", value_name = "NETWORK", value_parser = network)]
    trusted_proxies: Vec<IpNet>,
    /// Serve the page for Prometheus on this address, without a token: a port of this machine alone, or IP:PORT.
    #[arg(long, value_name = "ADDRESS", value_parser = metrics_address)]
    metrics: Option<SocketAddr>,
    /// Send traces, metrics and logs to this collector, by OTLP over HTTP; `off` for nowhere. If it is left out,
    /// OTEL_EXPORTER_OTLP_ENDPOINT names one.
    #[arg(long, value_name = "URL")]
    otlp: Option<OtlpTarget>,
    /// A file with headers that the collector wants, such as a token: a line NAME=VALUE for each. A file that is replaced
    /// is read again.
    #[arg(long, value_name = "FILE")]
    otlp_headers: Option<PathBuf>,
    /// How many requests are traced, such as 1% or 0.01. If it is left out, OTEL_TRACES_SAMPLER and
    /// OTEL_TRACES_SAMPLER_ARG decide, or else 1% are.
    #[arg(long, value_name = "SHARE")]
    trace_sample: Option<SampledShare>,
    /// Trace the requests that the proxy in front traces, as its header `traceparent` says.
    #[arg(long)]
    trace_by_proxy: bool,
    /// How long calls under way may take to finish when the node stops, in seconds.
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = duration(SECONDS, 0..=3600))]
    drain: Duration,
    /// How much durable messages may take that wait for their subscribers, in MiB.
    #[arg(long, value_name = "MIB", default_value = "256", value_parser = size(MIB, 1..=1_048_576))]
    outbox_size: u64,
    /// How many durable messages may wait.
    #[arg(long, value_name = "COUNT", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    outbox_messages: u32,
    /// How long a durable message may wait, in hours; then it is given up.
    #[arg(long, value_name = "HOURS", default_value = "168", value_parser = duration(HOURS, 1..=87_600))]
    outbox_age: Duration,
    /// How often a message's handler may fail before the message is parked.
    #[arg(long, value_name = "COUNT", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    outbox_tries: u32,
    /// How much of the audit log is kept, in MiB; the oldest entries go first.
    #[arg(long, value_name = "MIB", default_value = "256", value_parser = size(MIB, 16..=1_048_576))]
    audit_size: u64,
    /// Log in JSON.
    #[arg(long)]
    pub(super) log_json: bool,
}

impl Options {
    pub(super) fn otlp_flags(&self) -> OtlpFlags {
        OtlpFlags {
            target: self.otlp.clone(),
            headers: self.otlp_headers.clone(),
            share: self.trace_sample,
            follows_proxies: self.trace_by_proxy,
        }
    }

    /// Converts them into the node's options.
    pub(super) fn read(self) -> Result<UpOptions> {
        let variables = OtelVariables::load(&self.data).unwrap_or_else(|error| {
            tracing::warn!("ignoring the saved OTEL_* variables: {error:#}");
            OtelVariables::default()
        });
        let (otlp, warnings) = self.otlp_flags().resolve(&variables);
        for warning in warnings {
            tracing::warn!("{warning}");
        }
        let host_directory = match self.host_directory {
            None => HostDirectory::Default,
            Some(folder) if folder.as_os_str() == "off" => HostDirectory::Off,
            Some(folder) => HostDirectory::At(folder),
        };
        let https = self
            .https
            .zip(self.https_cert.zip(self.https_key))
            .map(|(address, (certificate, key))| (address, CertificateFiles { certificate, key }));
        Ok(UpOptions {
            data: self.data,
            name: self.name.unwrap_or_else(machine_name),
            certificate: self.paper,
            mesh_key: self.mesh_key,
            invite: self.invite.as_deref().map(read_token).transpose()?,
            dev: self.dev,
            listen: self.listen,
            advertise: self.advertise,
            join: self.join,
            mdns: !self.no_mdns,
            host_directory,
            labels: self.labels.into_iter().collect(),
            trust: self.trust,
            compile_time: self.compile_time,
            compile_memory: self.compile_memory,
            process_publishers: self.process_publishers,
            remote_operators: !self.no_remote_operators,
            values: ValueSources {
                folder: self.values_dir,
                file: self.values_file,
                readers: self.value_readers,
            },
            api: self.api,
            api_hosts: self.api_hosts,
            gateway: GatewayOptions {
                http: self.http,
                https,
                timeout: self.http_timeout,
                idle: self.http_idle,
                proxies: self.trusted_proxies,
            },
            metrics: self.metrics,
            otlp,
            drain: self.drain,
            audit_limit: self.audit_size,
            outbox: OutboxConfig {
                max_bytes: self.outbox_size,
                max_messages: usize::try_from(self.outbox_messages)?,
                max_age: self.outbox_age,
                tries: self.outbox_tries,
                ..OutboxConfig::default()
            },
        })
    }
}

pub(crate) fn label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() && !value.is_empty() => {
            Ok((key.into(), value.into()))
        }
        _ => Err("expected KEY=VALUE, such as role=store".into()),
    }
}

fn node_name(text: &str) -> Result<String, String> {
    match names::is_name(text) {
        true => Ok(text.into()),
        false => Err(format!(
            "expected letters, digits, blanks, `-`, `_` and `.`, {} at the most",
            names::MAX
        )),
    }
}

/// The machine's host name, or `node` if that is not a valid node name.
pub(super) fn machine_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if names::is_name(&name) { name } else { "node".into() }
}

/// A network, or one address.
fn network(text: &str) -> Result<IpNet, String> {
    let address = |text: &str| text.parse::<IpAddr>().map(IpNet::from);
    let expected = "expected an address (192.0.2.7) or a network (192.0.2.0/24)";
    text.parse().or_else(|_| address(text)).map_err(|_| expected.into())
}

/// Parses IP:PORT, or a port on loopback.
fn metrics_address(text: &str) -> Result<SocketAddr, String> {
    match text.parse::<u16>() {
        Ok(port) => Ok((Ipv4Addr::LOCALHOST, port).into()),
        Err(_) => text.parse().map_err(|_| {
            "expected a port (9464) for this machine alone, or IP:PORT (0.0.0.0:9464)".into()
        }),
    }
}

/// IP:PORT, or a multiaddress as it is.
fn quic_address(text: &str) -> Result<Multiaddr, String> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        let (ip, port) = (address.ip(), address.port());
        let version = match ip {
            IpAddr::V4(_) => "ip4",
            IpAddr::V6(_) => "ip6",
        };
        return format!("/{version}/{ip}/udp/{port}/quic-v1")
            .parse()
            .map_err(|error| format!("{error}"));
    }
    let expected = "expected IP:PORT (192.0.2.1:4747, [::]:4747) or a multiaddress \
                    (/ip4/192.0.2.1/udp/4747/quic-v1)";
    let address: Multiaddr = text.parse().map_err(|_| expected.to_string())?;
    match address.to_string().contains("/quic-v1") {
        true => Ok(address),
        false => Err(format!("{expected}: Wattle speaks QUIC")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_socket_address_or_a_multiaddress() {
        let text = |address| quic_address(address).map(|address| address.to_string());
        assert_eq!(text("192.0.2.1:4747").unwrap(), "/ip4/192.0.2.1/udp/4747/quic-v1");
        assert_eq!(text("[::]:0").unwrap(), "/ip6/::/udp/0/quic-v1");
        assert_eq!(text("/ip4/1.2.3.4/udp/1/quic-v1").unwrap(), "/ip4/1.2.3.4/udp/1/quic-v1");
        assert!(text("/ip4/1.2.3.4/tcp/1").unwrap_err().contains("QUIC"));
        assert!(text("192.0.2.1").is_err());
    }

    #[test]
    fn a_proxy_is_an_address_or_a_network() {
        assert!(network("10.1.0.0/16").unwrap().contains(&"10.1.2.3".parse::<IpAddr>().unwrap()));
        assert_eq!(network("2001:db8::1").unwrap().prefix_len(), 128);
        assert!(network("proxy").unwrap_err().contains("192.0.2.0/24"));
    }

    #[test]
    fn metrics_are_for_this_machine_alone_unless_an_address_says_more() {
        assert_eq!(metrics_address("9464").unwrap(), "127.0.0.1:9464".parse().unwrap());
        assert_eq!(metrics_address("[::]:80").unwrap(), "[::]:80".parse().unwrap());
        assert!(metrics_address("localhost").unwrap_err().contains("9464"));
    }

    #[test]
    fn a_label_has_two_sides() {
        assert_eq!(label("role=store=x").unwrap(), ("role".into(), "store=x".into()));
        for bad in ["role", "=x", "role="] {
            assert!(label(bad).is_err());
        }
    }
}

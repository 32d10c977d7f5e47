//! The parsed options of `wattle up`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use ipnet::IpNet;
use wattle_contracts::id::PublisherKey;
use wattle_mesh_core::names;
use wattle_mesh_core::outbox::Config as OutboxConfig;
use wattle_mesh_net::{HostDirectory, JoinTarget, Proxy};
use wattle_node_daemon::process::UpOptions;
use wattle_node_daemon::{
    CertificateFiles, GatewayOptions, HostName, OtelVariables, OtlpFlags, OtlpTarget, Readers,
    SampledShare, ValueSources,
};
use wattle_node_local::data_dir::DataDir;

use super::addresses::{self, Address};
use super::proxy::ProxyVariables;
use crate::invite::read_token;
use crate::units::{HOURS, MIB, SECONDS, duration, size};

/// Run a node in the foreground. SIGINT or SIGTERM stops it after its calls in progress finish. Settings are saved,
/// so a later `wattle up` starts the same node. `off` removes a setting: --http off, --label off, --no-mdns=off.
/// Times and sizes also take a unit: 90s, 5min, 1.5h, 64MB, 1GiB.
#[derive(Debug, Clone, Args)]
pub(super) struct Options {
    /// Create a mesh, or join one with --invite, and return when the node is ready. The node keeps running in the
    /// background, as a system or user service if systemd is available.
    #[arg(short, long)]
    pub(super) detach: bool,
    /// Harden the new mesh, with this node's site as its office.
    #[arg(long, requires = "detach", conflicts_with_all = ["invite", "paper", "mesh_key"])]
    pub(super) harden: bool,
    /// Show each setting and its source, without starting the node.
    #[arg(long, conflicts_with = "detach")]
    pub(super) show_settings: bool,
    /// Detach from the controlling terminal.
    #[arg(long, hide = true, conflicts_with = "detach")]
    pub(super) new_session: bool,
    /// The node's data folder, created if it is missing.
    #[arg(long, value_name = "FOLDER", default_value_os_t = DataDir::default_root())]
    pub(super) data: PathBuf,
    /// The node's name. Default: the machine's host name.
    #[arg(long, value_name = "NAME", value_parser = node_name)]
    pub(super) name: Option<String>,
    /// The certificate that admits this node to its mesh; needed once.
    #[arg(long, value_name = "FILE", conflicts_with = "mesh_key")]
    pub(super) paper: Option<PathBuf>,
    /// The mesh's private key, to admit this node with; needed once.
    #[arg(long, value_name = "FILE")]
    pub(super) mesh_key: Option<PathBuf>,
    /// The invitation that admits this node, or a file with it; needed once. `-` reads it from standard input, which
    /// hides it from other users of this machine.
    #[arg(long, value_name = "TOKEN", conflicts_with_all = ["mesh_key", "paper"])]
    pub(super) invite: Option<String>,
    /// A dead node that this one replaces: its name or id. It is revoked, and this node takes over its name, its labels
    /// and its replicas. This needs an invitation from `wattle invite --replaces`, or an admin's key.
    #[arg(long, value_name = "NODE", requires = "invite", conflicts_with = "show_settings")]
    pub(super) replaces: Option<String>,
    /// Create a single-node mesh for development: on loopback, with a throwaway authority, and with the owner of the
    /// data folder as its admin.
    #[arg(long, conflicts_with_all = ["mesh_key", "paper", "invite", "listen", "advertise", "join", "detach"])]
    pub(super) dev: bool,
    /// The address to listen on: IP:PORT or a multiaddress. Repeatable. Default: port 4747, UDP and TCP, on every address.
    #[arg(long, value_name = "ADDRESS", value_parser = addresses::parse)]
    listen: Vec<Address>,
    /// Also accept other nodes on this TCP port, such as 443 for sites behind a strict firewall or a proxy. Repeatable.
    #[arg(long = "tcp-port", value_name = "PORT", conflicts_with = "dev", value_parser = clap::value_parser!(u16).range(1..))]
    tcp_ports: Vec<u16>,
    /// Connect to other nodes only over QUIC: don't listen on TCP, and don't fall back to it.
    #[arg(long)]
    no_tcp: bool,
    /// The address at which other nodes reach this one, if it differs from --listen. Repeatable.
    #[arg(long, value_name = "ADDRESS", value_parser = addresses::parse)]
    advertise: Vec<Address>,
    /// A node of the mesh to connect to first: HOST:PORT or a multiaddress. Repeatable. Not needed on a network with
    /// multicast, or if this node has connected before.
    #[arg(long, value_name = "ADDRESS")]
    join: Vec<JoinTarget>,
    /// The HTTP proxy through which other nodes are also dialled: http://HOST:PORT; `off` disables it. Default:
    /// HTTPS_PROXY, which is the better place for a login, since other users can see a command line.
    #[arg(long, value_name = "URL")]
    pub(super) proxy: Option<String>,
    /// The domains, addresses and networks that are never dialled through the proxy, separated by commas. Default:
    /// NO_PROXY.
    #[arg(long, value_name = "HOSTS")]
    proxy_bypass: Option<String>,
    /// Don't discover nodes by multicast DNS.
    #[arg(long)]
    no_mdns: bool,
    /// The link to other sites is paid by the byte: send little while idle, and notice failures there later. Set it on
    /// every node of the site, which needs its own label `cell`.
    #[arg(long)]
    metered: bool,
    /// The folder through which nodes on this machine discover each other; `off` disables it.
    #[arg(long, value_name = "FOLDER")]
    host_directory: Option<PathBuf>,
    /// A label by which apps can select this node. Repeatable. The label `cell` names the node's site.
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = label)]
    pub(super) labels: Vec<(String, String)>,
    /// The public key of a publisher whose components may run here. Repeatable.
    #[arg(long, value_name = "PUBLISHER-KEY")]
    trust: Vec<PublisherKey>,
    /// The public key of a publisher whose programs this node may start as process providers. Unlike components, they
    /// have all rights of the node's user. Repeatable.
    #[arg(long = "allow-processes", value_name = "PUBLISHER-KEY")]
    process_publishers: Vec<PublisherKey>,
    /// A folder with values that apps may read through `from_node`: one file for each, as service managers and
    /// containers mount them. A replaced file is reloaded.
    #[arg(long, value_name = "FOLDER")]
    values_dir: Option<PathBuf>,
    /// A file with such values, one NAME=VALUE per line. Environment variables named WATTLE_VALUE_NAME need no flag.
    #[arg(long, value_name = "FILE")]
    values_file: Option<PathBuf>,
    /// An app that may read these values: all of them, or only some with APP=NAME,NAME. ALL allows every app.
    /// Repeatable.
    #[arg(long = "values-for", value_name = "APP")]
    value_readers: Vec<Readers>,
    /// Timeout for compiling one component, in seconds.
    #[arg(long, value_name = "SECONDS", default_value = "300", value_parser = duration(SECONDS, 1..=3600))]
    compile_time: Duration,
    /// Memory limit for compiling one component, in MiB. Default: three quarters of the free memory.
    #[arg(long, value_name = "MIB", value_parser = size(MIB, 64..=1_048_576))]
    compile_memory: Option<u64>,
    /// Refuse components for WASI 0.3, whose support in wasmtime is experimental.
    #[arg(long)]
    no_wasi_0_3: bool,
    /// Run a large component only once it is fully optimized, instead of starting it with quickly compiled code.
    #[arg(long)]
    no_baseline_compiler: bool,
    /// Refuse operators' calls (`wattle app call`) that come through other nodes.
    #[arg(long)]
    no_remote_operators: bool,
    /// Also serve the API on this address, with TLS, for callers with a token (wattle access token).
    #[arg(long, value_name = "IP:PORT")]
    api: Option<SocketAddr>,
    /// Another host name or address under which clients reach the API: NAME or NAME:PORT. Repeatable.
    #[arg(long = "api-host", value_name = "NAME")]
    api_hosts: Vec<HostName>,
    /// Serve the apps' HTTP routes on this address.
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
    /// Serve the apps' HTTP routes on this address with TLS, with or without --http.
    #[arg(long, value_name = "IP:PORT")]
    https: Option<SocketAddr>,
    /// The TLS certificate in PEM, followed by its intermediate certificates. It is reloaded when it changes.
    #[arg(long, value_name = "FILE")]
    https_cert: Option<PathBuf>,
    /// The TLS private key, in PEM and without a password.
    #[arg(long, value_name = "FILE")]
    https_key: Option<PathBuf>,
    /// Idle timeout of an HTTP request, in seconds: the maximum time without any data of the request or its response.
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = duration(SECONDS, 1..=3600))]
    http_timeout: Duration,
    /// Keep-alive timeout between the requests of a connection, in seconds. Set it higher than that of a reverse
    /// proxy.
    #[arg(long, value_name = "SECONDS", default_value = "180", value_parser = duration(SECONDS, 15..=86_400))]
    http_idle: Duration,
    /// The address or network of a reverse proxy, as ADDRESS or ADDRESS/BITS. Its headers about clients (forwarded,
    /// x-forwarded-for) are passed on. Repeatable. A proxy on this machine is always trusted.
    #[arg(long = "trusted-proxy", value_name = "NETWORK", value_parser = network)]
    trusted_proxies: Vec<IpNet>,
    /// Serve Prometheus metrics on this address, without a token: a port on loopback, or IP:PORT.
    #[arg(long, value_name = "ADDRESS", value_parser = metrics_address)]
    metrics: Option<SocketAddr>,
    /// Send traces, metrics and logs to this collector, by OTLP over HTTP; `off` disables it. Default:
    /// OTEL_EXPORTER_OTLP_ENDPOINT.
    #[arg(long, value_name = "URL")]
    otlp: Option<OtlpTarget>,
    /// A file with headers for the collector, such as a token: one NAME=VALUE per line. A replaced file is reloaded.
    #[arg(long, value_name = "FILE")]
    otlp_headers: Option<PathBuf>,
    /// The share of requests that are traced, such as 1% or 0.01. Default: OTEL_TRACES_SAMPLER and
    /// OTEL_TRACES_SAMPLER_ARG, or else 1%.
    #[arg(long, value_name = "SHARE")]
    trace_sample: Option<SampledShare>,
    /// Trace the requests that the reverse proxy traces, according to its `traceparent` header.
    #[arg(long)]
    trace_by_proxy: bool,
    /// Time for calls in progress to finish when the node stops, in seconds.
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = duration(SECONDS, 0..=3600))]
    pub(super) drain: Duration,
    /// Ignore `wattle mesh upgrade`, and always run the installed program. For machines that a package manager updates.
    #[arg(long)]
    no_upgrades: bool,
    /// Maximum total size of the durable messages that wait for subscribers, in MiB.
    #[arg(long, value_name = "MIB", default_value = "256", value_parser = size(MIB, 1..=1_048_576))]
    outbox_size: u64,
    /// Maximum number of waiting durable messages.
    #[arg(long, value_name = "COUNT", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    outbox_messages: u32,
    /// Maximum age of a waiting durable message, in hours; then it expires.
    #[arg(long, value_name = "HOURS", default_value = "168", value_parser = duration(HOURS, 1..=87_600))]
    outbox_age: Duration,
    /// Number of times that a message's handler may fail before the message is parked.
    #[arg(long, value_name = "COUNT", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    outbox_tries: u32,
    /// Maximum size of the audit log, in MiB; the oldest entries are deleted first.
    #[arg(long, value_name = "MIB", default_value = "256", value_parser = size(MIB, 16..=1_048_576))]
    audit_size: u64,
    /// Run `wattle bundle sync` for each stick that is mounted at this folder, or up to two levels below it. Repeatable.
    #[arg(long, value_name = "FOLDER")]
    pub(super) watch_bundles: Vec<PathBuf>,
    /// Log in JSON.
    #[arg(long)]
    pub(super) log_json: bool,
}

impl Options {
    /// Whether the node follows `wattle mesh upgrade`, which distributes programs for Linux.
    pub(super) fn accepts_upgrades(&self) -> bool {
        cfg!(target_os = "linux") && !self.no_upgrades
    }

    pub(super) fn otlp_flags(&self) -> OtlpFlags {
        OtlpFlags {
            target: self.otlp.clone(),
            headers: self.otlp_headers.clone(),
            share: self.trace_sample,
            follows_proxies: self.trace_by_proxy,
        }
    }

    /// The proxy of the settings, or else of the environment, and the reason if the latter is ignored.
    pub(super) fn proxy(&self) -> Result<(Option<Proxy>, Option<String>)> {
        let variables = ProxyVariables::load(&self.data)?;
        variables.resolve(self.proxy.as_deref(), self.proxy_bypass.as_deref())
    }

    /// Converts them into the node's options.
    pub(super) fn read(self) -> Result<UpOptions> {
        let variables = OtelVariables::load(&self.data).unwrap_or_else(|error| {
            tracing::warn!("ignoring the saved OTEL_* variables: {error:#}");
            OtelVariables::default()
        });
        let (otlp, warnings) = self.otlp_flags().resolve(&variables);
        let (proxy, ignored) = self.proxy()?;
        for warning in warnings.into_iter().chain(ignored) {
            tracing::warn!("{warning}");
        }
        if self.no_tcp {
            anyhow::ensure!(
                self.tcp_ports.is_empty(),
                "--tcp-port can't be used with --no-tcp; remove one with --tcp-port=off or --no-tcp=off"
            );
            addresses::check_join_without_tcp(&self.join)?;
        }
        let upgrades = self.accepts_upgrades();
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
            listen: addresses::to_listen(&self.listen, !self.no_tcp)?,
            tcp: !self.no_tcp,
            tcp_ports: self.tcp_ports,
            advertise: addresses::to_advertise(&self.advertise, !self.no_tcp)?,
            join: self.join,
            proxy,
            mdns: !self.no_mdns,
            metered: self.metered,
            host_directory,
            labels: self.labels.into_iter().collect(),
            trust: self.trust,
            compile_time: self.compile_time,
            wasi_0_3: !self.no_wasi_0_3,
            baseline_compiler: !self.no_baseline_compiler,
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
            upgrades,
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
    if names::is_name(text) {
        Ok(text.into())
    } else {
        Err(format!("expected at most {} letters, digits, spaces, `-`, `_` and `.`", names::MAX))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_is_an_address_or_a_network() {
        assert!(network("10.1.0.0/16").unwrap().contains(&"10.1.2.3".parse::<IpAddr>().unwrap()));
        assert_eq!(network("2001:db8::1").unwrap().prefix_len(), 128);
        assert!(network("proxy").unwrap_err().contains("192.0.2.0/24"));
    }

    #[test]
    fn metrics_listen_on_loopback_unless_an_address_is_given() {
        assert_eq!(metrics_address("9464").unwrap(), "127.0.0.1:9464".parse().unwrap());
        assert_eq!(metrics_address("[::]:80").unwrap(), "[::]:80".parse().unwrap());
        assert!(metrics_address("localhost").unwrap_err().contains("9464"));
    }

    #[test]
    fn a_label_has_a_key_and_a_value() {
        assert_eq!(label("role=store=x").unwrap(), ("role".into(), "store=x".into()));
        for bad in ["role", "=x", "role="] {
            assert!(label(bad).is_err());
        }
    }
}

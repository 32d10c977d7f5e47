//! The interfaces that the host implements, and their registration in a linker.

pub(crate) mod blobstore;
mod clock;
pub(crate) mod config;
mod filesystem;
mod http;
pub(crate) mod inbox;
pub(crate) mod keyvalue;
mod logging;
pub(crate) mod messaging;
mod pipe;
mod requests;
mod secrets;
mod shadow;
pub(crate) mod sockets;
pub(crate) mod sql;
mod stdio;
#[cfg(feature = "wasi-0-3")]
mod wasi_3;
pub(crate) mod websocket;

use wasmtime::component::{HasData, Linker, ResourceTable};
use wasmtime_wasi::cli::{WasiCli, WasiCliView as _};
use wasmtime_wasi::clocks::{WasiClocks, WasiClocksView as _};
use wasmtime_wasi::p2::bindings::{cli, clocks, io, random};
use wasmtime_wasi::random::{WasiRandom, WasiRandomView as _};
use wattle_contracts::id::ContractId;

pub(crate) use self::clock::InstanceClock;
pub(crate) use self::http::REQUEST_HANDLER;
#[cfg(feature = "wasi-0-3")]
pub(crate) use self::http::SERVICE;
use self::keyvalue::draft2;
pub use self::pipe::CommandEvents;
pub(crate) use self::pipe::CommandOutput;
pub(crate) use self::stdio::{CurrentTrace, LogStream};
use crate::state::State;

/// The interface that a command-line component exports.
pub(crate) const COMMAND: &str = "wasi:cli/run";

/// One interface that the host has.
pub(crate) struct HostInterface {
    /// Its package and name.
    pub(crate) name: &'static str,
    /// The version that is implemented.
    pub(crate) version: &'static str,
    pub(crate) add: fn(&mut Linker<State>) -> wasmtime::Result<()>,
}

impl HostInterface {
    /// All host interfaces, older versions first.
    pub(crate) fn all() -> impl Iterator<Item = &'static Self> {
        #[cfg(feature = "wasi-0-3")]
        let later = wasi_3::INTERFACES;
        #[cfg(not(feature = "wasi-0-3"))]
        let later: &'static [Self] = &[];
        INTERFACES.iter().chain(later)
    }

    /// The interface that implements `contract`, or the closest version if none does.
    pub(crate) fn find(contract: &ContractId) -> Option<&'static Self> {
        let name = contract.unversioned().to_string();
        let versions: Vec<_> = Self::all().filter(|interface| interface.name == name).collect();
        let track = contract.version().map(|wanted| format!("{}.{}.", wanted.major, wanted.minor));
        let is_near = |own: &str| track.as_ref().is_some_and(|track| own.starts_with(track));
        let serving = versions.iter().find(|interface| interface.serves(contract));
        let near = || versions.iter().find(|interface| is_near(interface.version));
        serving.or_else(near).or(versions.first()).copied()
    }

    /// Whether the implemented version serves a component built against `contract`.
    pub(crate) fn serves(&self, contract: &ContractId) -> bool {
        let own: Option<ContractId> = format!("{}@{}", self.name, self.version).parse().ok();
        own.is_some_and(|own| own.covers(contract))
    }

    /// Adds the interface to `linker`.
    pub(crate) fn add(&self, linker: &mut Linker<State>) -> wasmtime::Result<()> {
        (self.add)(linker)
    }
}

/// Whether the host implements, in any version, the interface that `contract` names or one of that package.
pub fn is_host_contract(contract: &ContractId) -> bool {
    let name = contract.unversioned().to_string();
    let is_named =
        |own: &str| own == name || own.split_once('/').is_some_and(|(own, _)| own == name);
    HostInterface::all().any(|interface| is_named(interface.name))
}

/// Gives the `wasi:io` implementations the table that their resources live in, and nothing else:
/// going through the whole WASI context would create one for each component that only streams.
struct HasTable;

impl HasData for HasTable {
    type Data<'a> = &'a mut ResourceTable;
}

/// The version of the WASI 0.2 packages that wasmtime 48 implements.
const WASI: &str = "0.2.12";

macro_rules! interfaces {
    ($($name:literal $version:expr => $add:expr;)*) => {
        &[$(HostInterface { name: $name, version: $version, add: $add }),*]
    };
}
pub(crate) use interfaces;

/// All host interfaces except those of WASI 0.3.
pub(crate) const INTERFACES: &[HostInterface] = interfaces! {
    "wasi:io/error" WASI => |l| io::error::add_to_linker::<_, HasTable>(l, State::table);
    "wasi:io/poll" WASI => |l| io::poll::add_to_linker::<_, HasTable>(l, State::table);
    "wasi:io/streams" WASI => |l| io::streams::add_to_linker::<_, HasTable>(l, State::table);
    "wasi:clocks/monotonic-clock" WASI => clock::add;
    "wasi:clocks/wall-clock" WASI =>
        |l| clocks::wall_clock::add_to_linker::<_, WasiClocks>(l, State::clocks);
    "wasi:random/random" WASI =>
        |l| random::random::add_to_linker::<_, WasiRandom>(l, State::random);
    "wasi:random/insecure" WASI =>
        |l| random::insecure::add_to_linker::<_, WasiRandom>(l, State::random);
    "wasi:random/insecure-seed" WASI =>
        |l| random::insecure_seed::add_to_linker::<_, WasiRandom>(l, State::random);
    "wasi:cli/environment" WASI =>
        |l| cli::environment::add_to_linker::<_, WasiCli>(l, State::cli);
    "wasi:cli/exit" WASI => |l| cli::exit::add_to_linker::<_, WasiCli>(l, State::cli);
    "wasi:cli/stdin" WASI => |l| cli::stdin::add_to_linker::<_, WasiCli>(l, State::cli);
    "wasi:cli/stdout" WASI => |l| cli::stdout::add_to_linker::<_, WasiCli>(l, State::cli);
    "wasi:cli/stderr" WASI => |l| cli::stderr::add_to_linker::<_, WasiCli>(l, State::cli);
    "wasi:cli/terminal-input" WASI =>
        |l| cli::terminal_input::add_to_linker::<_, WasiCli>(l, State::cli);
    "wasi:cli/terminal-output" WASI =>
        |l| cli::terminal_output::add_to_linker::<_, WasiCli>(l, State::cli);
    "wasi:cli/terminal-stdin" WASI =>
        |l| cli::terminal_stdin::add_to_linker::<_, WasiCli>(l, State::cli);
    "wasi:cli/terminal-stdout" WASI =>
        |l| cli::terminal_stdout::add_to_linker::<_, WasiCli>(l, State::cli);
    "wasi:cli/terminal-stderr" WASI =>
        |l| cli::terminal_stderr::add_to_linker::<_, WasiCli>(l, State::cli);
    "wasi:filesystem/types" WASI => filesystem::add_types;
    "wasi:filesystem/preopens" WASI => filesystem::add_preopens;
    "wasi:sockets/network" WASI => sockets::wasi_2::add_network;
    "wasi:sockets/instance-network" WASI => sockets::wasi_2::add_instance_network;
    "wasi:sockets/ip-name-lookup" WASI => sockets::wasi_2::add_lookup;
    "wasi:sockets/tcp" WASI => sockets::wasi_2::add_tcp;
    "wasi:sockets/tcp-create-socket" WASI => sockets::wasi_2::add_create_tcp;
    "wasi:sockets/udp" WASI => sockets::wasi_2::add_udp;
    "wasi:sockets/udp-create-socket" WASI => sockets::wasi_2::add_create_udp;
    "wasi:http/types" WASI => http::add_types;
    "wasi:http/outgoing-handler" WASI => http::add_outgoing_handler;
    "wasi:keyvalue/store" keyvalue::VERSION => keyvalue::add_store;
    "wasi:keyvalue/atomics" keyvalue::VERSION => keyvalue::add_atomics;
    "wasi:keyvalue/batch" keyvalue::VERSION => keyvalue::add_batch;
    "wasi:keyvalue/store" draft2::VERSION => draft2::add_store;
    "wasi:keyvalue/atomics" draft2::VERSION => draft2::add_atomics;
    "wasi:keyvalue/batch" draft2::VERSION => draft2::add_batch;
    "wasi:blobstore/types" blobstore::VERSION => blobstore::add_types;
    "wasi:blobstore/container" blobstore::VERSION => blobstore::add_container;
    "wasi:blobstore/blobstore" blobstore::VERSION => blobstore::add_blobstore;
    "wasi:config/store" config::VERSION => config::add;
    "wasi:logging/logging" logging::VERSION => logging::add;
    "wattle:keyvalue/expiry" draft2::EXPIRY_VERSION => draft2::add_expiry;
    "wattle:messaging/producer" messaging::VERSION => messaging::add;
    "wattle:requests/requester" requests::VERSION => requests::add_requester;
    "wattle:requests/responder" requests::VERSION => requests::add_responder;
    "wattle:secrets/store" secrets::VERSION => secrets::add;
    "wattle:sql/database" sql::VERSION => sql::add;
    "wattle:websocket/connections" websocket::VERSION => websocket::add;
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_version_of_a_track_is_served_and_no_other() {
        let serves = |text: &str| {
            let contract = text.parse().unwrap();
            HostInterface::find(&contract).is_some_and(|interface| interface.serves(&contract))
        };
        assert!(serves("wasi:io/poll@0.2.0"));
        assert!(serves("wasi:io/poll@0.2.99"));
        assert!(!serves("wasi:io/poll@0.3.0"));
        assert!(serves("wasi:keyvalue/store@0.2.0-draft"));
        assert!(serves("wasi:keyvalue/store@0.2.0-draft2"));
        assert!(!serves("wasi:keyvalue/store@0.2.0-draft3"));
        assert!(serves("wasi:logging/logging"));
        assert!(!serves("shop:pricing/price"));
    }

    #[test]
    fn all_interfaces_fit_into_one_linker() {
        let mut linker = Linker::new(&wasmtime::Engine::default());
        for interface in HostInterface::all() {
            interface
                .add(&mut linker)
                .unwrap_or_else(|error| panic!("{}: {error:#}", interface.name));
        }
    }
}

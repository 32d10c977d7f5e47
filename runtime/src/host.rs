//! The interfaces that the host implements, and their registration in a linker.

pub(crate) mod blobstore;
pub(crate) mod config;
pub(crate) mod delivery;
mod http;
pub(crate) mod inbox;
pub(crate) mod keyvalue;
mod logging;
pub(crate) mod messaging;
mod outbox;
mod passwords;
mod pipe;
mod requests;
mod secrets;
pub(crate) mod sockets;
pub(crate) mod sql;
mod stdio;
pub(crate) mod websocket;

use wattle_contracts::id::ContractId;
use wattle_runtime_wasi::{HostInterface, interfaces, wasi_2};

pub(crate) use self::http::REQUEST_HANDLER;
#[cfg(feature = "wasi-0-3")]
pub(crate) use self::http::SERVICE;
use self::keyvalue::draft2;
pub use self::pipe::CommandEvents;
pub(crate) use self::pipe::CommandOutput;
pub(crate) use self::stdio::{CurrentTrace, LogStream};

/// The interface that a command-line component exports.
pub(crate) const COMMAND: &str = "wasi:cli/run";

/// All host interfaces, older versions first.
pub(crate) fn all_interfaces() -> impl Iterator<Item = &'static HostInterface> {
    let all = wasi_2::INTERFACES.iter().chain(INTERFACES);
    #[cfg(feature = "wasi-0-3")]
    let all = all.chain(wattle_runtime_wasi::wasi_3::INTERFACES);
    all
}

/// The interface that implements `contract`, or the closest version if none does.
pub(crate) fn find_interface(contract: &ContractId) -> Option<&'static HostInterface> {
    let name = contract.unversioned().to_string();
    let versions: Vec<_> = all_interfaces().filter(|interface| interface.name == name).collect();
    let track = contract.version().map(|wanted| format!("{}.{}.", wanted.major, wanted.minor));
    let is_near = |own: &str| track.as_ref().is_some_and(|track| own.starts_with(track));
    let serving = versions.iter().find(|interface| serves(interface, contract));
    let near = || versions.iter().find(|interface| is_near(interface.version));
    serving.or_else(near).or(versions.first()).copied()
}

/// Whether the version that `interface` implements serves a component built against `contract`.
pub(crate) fn serves(interface: &HostInterface, contract: &ContractId) -> bool {
    let own: Option<ContractId> = format!("{}@{}", interface.name, interface.version).parse().ok();
    own.is_some_and(|own| own.covers(contract))
}

/// Whether the host implements, in any version, the interface that `contract` names or one of that package.
pub fn is_host_contract(contract: &ContractId) -> bool {
    let name = contract.unversioned().to_string();
    let is_named =
        |own: &str| own == name || own.split_once('/').is_some_and(|(own, _)| own == name);
    all_interfaces().any(|interface| is_named(interface.name))
}

/// The host interfaces that are not part of WASI 0.2 or 0.3.
static INTERFACES: &[HostInterface] = interfaces! {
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
    "wattle:messaging/outbox" outbox::VERSION => outbox::add;
    "wattle:messaging/delivery" outbox::VERSION => delivery::add;
    "wattle:passwords/hashing" passwords::VERSION => passwords::add;
    "wattle:requests/requester" requests::VERSION => requests::add_requester;
    "wattle:requests/responder" requests::VERSION => requests::add_responder;
    "wattle:secrets/store" secrets::VERSION => secrets::add;
    "wattle:sql/database" sql::VERSION => sql::add;
    "wattle:websocket/connections" websocket::VERSION => websocket::add;
};

#[cfg(test)]
mod tests {
    use wasmtime::component::Linker;

    use super::*;

    #[test]
    fn every_version_of_a_track_is_served_and_no_other() {
        let is_served = |text: &str| {
            let contract = text.parse().unwrap();
            find_interface(&contract).is_some_and(|interface| serves(interface, &contract))
        };
        assert!(is_served("wasi:io/poll@0.2.0"));
        assert!(is_served("wasi:io/poll@0.2.99"));
        assert!(!is_served("wasi:io/poll@0.3.0"));
        assert!(is_served("wasi:keyvalue/store@0.2.0-draft"));
        assert!(is_served("wasi:keyvalue/store@0.2.0-draft2"));
        assert!(!is_served("wasi:keyvalue/store@0.2.0-draft3"));
        assert!(is_served("wasi:logging/logging"));
        assert!(!is_served("shop:pricing/price"));
    }

    #[test]
    fn all_interfaces_fit_into_one_linker() {
        let mut linker = Linker::new(&wasmtime::Engine::default());
        for interface in all_interfaces() {
            (interface.add)(&mut linker)
                .unwrap_or_else(|error| panic!("{}: {error:#}", interface.name));
        }
    }
}

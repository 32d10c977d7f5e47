//! The interfaces of WASI 0.2.

pub mod candidates;

use wasmtime::component::{HasData, Linker, LinkerInstance, ResourceTable};
use wasmtime_wasi::cli::{WasiCli, WasiCliView as _};
use wasmtime_wasi::clocks::{WasiClocks, WasiClocksView as _};
use wasmtime_wasi::p2::bindings::{cli, clocks, io, random};
use wasmtime_wasi::random::{WasiRandom, WasiRandomView as _};

use crate::shadow::replace;
use crate::{HostInterface, StoreData, clock, filesystem, http, interfaces, sockets};

/// Gives the `wasi:io` implementations the table that their resources live in, and nothing else:
/// going through the whole WASI context would create one for each component that only streams.
struct HasTable;

impl HasData for HasTable {
    type Data<'a> = &'a mut ResourceTable;
}

/// The version of the WASI 0.2 packages that wasmtime implements.
pub const WASI: &str = "0.2.12";

/// The functions and resources of one interface in a linker. A later definition replaces an earlier one.
pub(crate) type Functions<'a> = LinkerInstance<'a, StoreData>;

/// Defines an interface, under whichever name the linker has for it.
type Define = fn(&mut Functions<'_>) -> wasmtime::Result<()>;

/// Lists the interfaces for this version, and their definitions for its release candidates.
macro_rules! definitions {
    ($($name:literal => $define:expr;)*) => {
        /// All interfaces of this version.
        pub static INTERFACES: &[HostInterface] = interfaces! {
            $($name WASI => |linker| add(linker, $name, WASI);)*
        };

        static DEFINITIONS: &[(&str, Define)] = &[$(($name, $define)),*];
    };
}

definitions! {
    "wasi:io/error" =>
        |f| io::error::add_to_linker_instance::<_, HasTable>(f, StoreData::table);
    "wasi:io/poll" =>
        |f| io::poll::add_to_linker_instance::<_, HasTable>(f, StoreData::table);
    "wasi:io/streams" =>
        |f| io::streams::add_to_linker_instance::<_, HasTable>(f, StoreData::table);
    "wasi:clocks/monotonic-clock" => clock::add;
    "wasi:clocks/wall-clock" =>
        |f| clocks::wall_clock::add_to_linker_instance::<_, WasiClocks>(f, StoreData::clocks);
    "wasi:random/random" =>
        |f| random::random::add_to_linker_instance::<_, WasiRandom>(f, StoreData::random);
    "wasi:random/insecure" =>
        |f| random::insecure::add_to_linker_instance::<_, WasiRandom>(f, StoreData::random);
    "wasi:random/insecure-seed" =>
        |f| random::insecure_seed::add_to_linker_instance::<_, WasiRandom>(f, StoreData::random);
    "wasi:cli/environment" =>
        |f| cli::environment::add_to_linker_instance::<_, WasiCli>(f, StoreData::cli);
    "wasi:cli/exit" =>
        |f| cli::exit::add_to_linker_instance::<_, WasiCli>(f, StoreData::cli);
    "wasi:cli/stdin" =>
        |f| cli::stdin::add_to_linker_instance::<_, WasiCli>(f, StoreData::cli);
    "wasi:cli/stdout" =>
        |f| cli::stdout::add_to_linker_instance::<_, WasiCli>(f, StoreData::cli);
    "wasi:cli/stderr" =>
        |f| cli::stderr::add_to_linker_instance::<_, WasiCli>(f, StoreData::cli);
    "wasi:cli/terminal-input" =>
        |f| cli::terminal_input::add_to_linker_instance::<_, WasiCli>(f, StoreData::cli);
    "wasi:cli/terminal-output" =>
        |f| cli::terminal_output::add_to_linker_instance::<_, WasiCli>(f, StoreData::cli);
    "wasi:cli/terminal-stdin" =>
        |f| cli::terminal_stdin::add_to_linker_instance::<_, WasiCli>(f, StoreData::cli);
    "wasi:cli/terminal-stdout" =>
        |f| cli::terminal_stdout::add_to_linker_instance::<_, WasiCli>(f, StoreData::cli);
    "wasi:cli/terminal-stderr" =>
        |f| cli::terminal_stderr::add_to_linker_instance::<_, WasiCli>(f, StoreData::cli);
    "wasi:filesystem/types" => filesystem::add_types;
    "wasi:filesystem/preopens" => filesystem::add_preopens;
    "wasi:sockets/network" => sockets::wasi_2::add_network;
    "wasi:sockets/instance-network" => sockets::wasi_2::add_instance_network;
    "wasi:sockets/ip-name-lookup" => sockets::wasi_2::add_lookup;
    "wasi:sockets/tcp" => sockets::wasi_2::add_tcp;
    "wasi:sockets/tcp-create-socket" => sockets::wasi_2::add_create_tcp;
    "wasi:sockets/udp" => sockets::wasi_2::add_udp;
    "wasi:sockets/udp-create-socket" => sockets::wasi_2::add_create_udp;
    "wasi:http/types" => http::add_types;
    "wasi:http/outgoing-handler" => http::add_outgoing_handler;
}

/// Adds the interface `name` to a linker, as its `version`.
fn add(linker: &mut Linker<StoreData>, name: &str, version: &str) -> wasmtime::Result<()> {
    let mut definitions = DEFINITIONS.iter().filter(|(own, _)| *own == name);
    definitions.try_for_each(|(_, define)| replace(linker, &format!("{name}@{version}"), *define))
}

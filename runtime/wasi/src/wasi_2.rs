//! The interfaces of WASI 0.2.

use wasmtime::component::{HasData, ResourceTable};
use wasmtime_wasi::cli::{WasiCli, WasiCliView as _};
use wasmtime_wasi::clocks::{WasiClocks, WasiClocksView as _};
use wasmtime_wasi::p2::bindings::{cli, clocks, io, random};
use wasmtime_wasi::random::{WasiRandom, WasiRandomView as _};

use crate::{HostInterface, StoreData, clock, filesystem, http, interfaces, sockets};

/// Gives the `wasi:io` implementations the table that their resources live in, and nothing else:
/// going through the whole WASI context would create one for each component that only streams.
struct HasTable;

impl HasData for HasTable {
    type Data<'a> = &'a mut ResourceTable;
}

/// The version of the WASI 0.2 packages that wasmtime 48 implements.
pub(crate) const WASI: &str = "0.2.12";

/// All interfaces of this version.
pub static INTERFACES: &[HostInterface] = interfaces! {
    "wasi:io/error" WASI => |l| io::error::add_to_linker::<_, HasTable>(l, StoreData::table);
    "wasi:io/poll" WASI => |l| io::poll::add_to_linker::<_, HasTable>(l, StoreData::table);
    "wasi:io/streams" WASI => |l| io::streams::add_to_linker::<_, HasTable>(l, StoreData::table);
    "wasi:clocks/monotonic-clock" WASI => clock::add;
    "wasi:clocks/wall-clock" WASI =>
        |l| clocks::wall_clock::add_to_linker::<_, WasiClocks>(l, StoreData::clocks);
    "wasi:random/random" WASI =>
        |l| random::random::add_to_linker::<_, WasiRandom>(l, StoreData::random);
    "wasi:random/insecure" WASI =>
        |l| random::insecure::add_to_linker::<_, WasiRandom>(l, StoreData::random);
    "wasi:random/insecure-seed" WASI =>
        |l| random::insecure_seed::add_to_linker::<_, WasiRandom>(l, StoreData::random);
    "wasi:cli/environment" WASI =>
        |l| cli::environment::add_to_linker::<_, WasiCli>(l, StoreData::cli);
    "wasi:cli/exit" WASI => |l| cli::exit::add_to_linker::<_, WasiCli>(l, StoreData::cli);
    "wasi:cli/stdin" WASI => |l| cli::stdin::add_to_linker::<_, WasiCli>(l, StoreData::cli);
    "wasi:cli/stdout" WASI => |l| cli::stdout::add_to_linker::<_, WasiCli>(l, StoreData::cli);
    "wasi:cli/stderr" WASI => |l| cli::stderr::add_to_linker::<_, WasiCli>(l, StoreData::cli);
    "wasi:cli/terminal-input" WASI =>
        |l| cli::terminal_input::add_to_linker::<_, WasiCli>(l, StoreData::cli);
    "wasi:cli/terminal-output" WASI =>
        |l| cli::terminal_output::add_to_linker::<_, WasiCli>(l, StoreData::cli);
    "wasi:cli/terminal-stdin" WASI =>
        |l| cli::terminal_stdin::add_to_linker::<_, WasiCli>(l, StoreData::cli);
    "wasi:cli/terminal-stdout" WASI =>
        |l| cli::terminal_stdout::add_to_linker::<_, WasiCli>(l, StoreData::cli);
    "wasi:cli/terminal-stderr" WASI =>
        |l| cli::terminal_stderr::add_to_linker::<_, WasiCli>(l, StoreData::cli);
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
};

//! WASI 0.3, with the same backends and limits as 0.2.

mod filesystem;

use http::uri::Authority;
use wasmtime::StoreContextMut;
use wasmtime::component::{Accessor, Linker, LinkerInstance, Resource};
use wasmtime_wasi::cli::{WasiCli, WasiCliView as _};
use wasmtime_wasi::clocks::{WasiClocks, WasiClocksView as _};
use wasmtime_wasi::filesystem::{WasiFilesystem, WasiFilesystemView as _};
use wasmtime_wasi::p3::bindings::filesystem::preopens;
use wasmtime_wasi::p3::bindings::{cli, clocks, random};
use wasmtime_wasi::random::{WasiRandom, WasiRandomView as _};
use wasmtime_wasi_http::p3::bindings::http::types::{HostRequest as _, Method, Request};
use wasmtime_wasi_http::p3::bindings::http::{client, types as http_types};
use wasmtime_wasi_http::{WasiHttp, WasiHttpView as _};

use crate::http::{MAX_METHOD, NO_HOST};
use crate::shadow::{replace, returned};
use crate::{HostInterface, StoreData, interfaces, sockets};

/// The version of the packages that wasmtime implements.
pub(crate) const WASI: &str = "0.3.0";

/// All interfaces of this version.
pub static INTERFACES: &[HostInterface] = interfaces! {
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
    "wasi:clocks/types" WASI =>
        |l| clocks::types::add_to_linker::<_, WasiClocks>(l, StoreData::clocks);
    "wasi:clocks/monotonic-clock" WASI =>
        |l| clocks::monotonic_clock::add_to_linker::<_, WasiClocks>(l, StoreData::clocks);
    "wasi:clocks/system-clock" WASI =>
        |l| clocks::system_clock::add_to_linker::<_, WasiClocks>(l, StoreData::clocks);
    "wasi:filesystem/types" WASI => filesystem::add_types;
    "wasi:filesystem/preopens" WASI =>
        |l| preopens::add_to_linker::<_, WasiFilesystem>(l, StoreData::filesystem);
    "wasi:random/random" WASI =>
        |l| random::random::add_to_linker::<_, WasiRandom>(l, StoreData::random);
    "wasi:random/insecure" WASI =>
        |l| random::insecure::add_to_linker::<_, WasiRandom>(l, StoreData::random);
    "wasi:random/insecure-seed" WASI =>
        |l| random::insecure_seed::add_to_linker::<_, WasiRandom>(l, StoreData::random);
    "wasi:sockets/types" WASI => sockets::wasi_3::add_types;
    "wasi:sockets/ip-name-lookup" WASI => sockets::wasi_3::add_lookup;
    "wasi:http/types" WASI => add_http_types;
    "wasi:http/client" WASI => add_http_client;
};

/// Adds `wasi:http/client`, which accepts a request without an authority as in 0.2.
fn add_http_client(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    linker.instance(&format!("wasi:http/client@{WASI}"))?.func_wrap_concurrent(
        "send",
        |accessor: &Accessor<StoreData>, (request,): (Resource<Request>,)| {
            Box::pin(async move {
                let http = accessor.with_getter::<WasiHttp>(StoreData::http);
                http.with(|mut store| {
                    let authority = &mut store.get().table.get_mut(&request)?.authority;
                    authority.get_or_insert_with(|| Authority::from_static(NO_HOST));
                    wasmtime::Result::<()>::Ok(())
                })?;
                returned(<WasiHttp as client::HostWithStore<StoreData>>::send(&http, request).await)
            })
        },
    )
}

/// Adds `wasi:http/types`, with the same length limit on methods as in 0.2.
fn add_http_types(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    http_types::add_to_linker::<_, WasiHttp>(linker, StoreData::http)?;
    replace(linker, &format!("wasi:http/types@{WASI}"), replace_set_method)
}

fn replace_set_method(types: &mut LinkerInstance<'_, StoreData>) -> wasmtime::Result<()> {
    types.func_wrap(
        "[method]request.set-method",
        |mut store: StoreContextMut<'_, StoreData>,
         (request, method): (Resource<Request>, Method)| {
            match &method {
                Method::Other(name) if name.len() > MAX_METHOD => Ok((Err(()),)),
                _ => Ok((store.data_mut().http().set_method(request, method)?,)),
            }
        },
    )
}

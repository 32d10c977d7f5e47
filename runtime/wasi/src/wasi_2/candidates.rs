//! The release candidates of WASI 0.2, which the SDKs of 2023 target.
//!
//! An interface of a candidate gets the definition of the released one, and then those functions that have changed
//! since. The resources are the same in all versions, so one component can mix them. The linker checks every type.

mod http;

use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource, flags};
use wasmtime_wasi::p2::DynPollable;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    Descriptor, DescriptorFlags, HostDescriptor as _, OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::bindings::io::{error, poll};

use super::{DEFINITIONS, Define, Functions, HasTable};
use crate::shadow::{replace, returned};
use crate::{StoreData, clock};

const OCTOBER: &str = "0.2.0-rc-2023-10-18";
const NOVEMBER: &str = "0.2.0-rc-2023-11-10";
const DECEMBER: &str = "0.2.0-rc-2023-12-05";

/// The candidates, newest first.
pub const VERSIONS: [&str; 3] = [DECEMBER, NOVEMBER, OCTOBER];

/// What each candidate has that the release lacks, or has with another type.
static CHANGES: &[(&str, &str, Define)] = &[
    ("wasi:io/poll", OCTOBER, add_poll),
    ("wasi:io/streams", OCTOBER, |functions| {
        error::add_to_linker_instance::<_, HasTable>(functions, StoreData::table)
    }),
    ("wasi:clocks/monotonic-clock", OCTOBER, add_subscribe),
    ("wasi:filesystem/types", OCTOBER, add_open_at),
    ("wasi:http/types", OCTOBER, http::add_october_types),
    ("wasi:http/outgoing-handler", OCTOBER, http::add_october_handler),
    ("wasi:http/types", NOVEMBER, http::add_november_types),
];

type Store<'a> = StoreContextMut<'a, StoreData>;

/// An interface of a release candidate that the host has.
#[derive(Debug, Clone, Copy)]
pub struct Candidate {
    /// Its package and name.
    pub name: &'static str,
    version: &'static str,
}

impl Candidate {
    /// The interface that a component imports under the name `import`.
    pub fn named(import: &str) -> Option<Self> {
        let (name, version) = import.split_once('@')?;
        let name = DEFINITIONS.iter().map(|(own, _)| *own).find(|own| *own == name)?;
        let version = VERSIONS.into_iter().find(|own| *own == version)?;
        // The first sockets have other error codes, and other ways to send a datagram or to look up a name.
        let is_unlike = version == OCTOBER && name.starts_with("wasi:sockets/");
        (!is_unlike).then_some(Self { name, version })
    }

    /// Adds it to a linker, in place of any functions of the same names. Functions that the release has dropped, such
    /// as file locks, stay as they are.
    pub fn add_to(self, linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
        let Self { name, version } = self;
        super::add(linker, name, version)?;
        let mut changes = CHANGES.iter().filter(|change| (change.0, change.1) == (name, version));
        changes.try_for_each(|(.., define)| replace(linker, &format!("{name}@{version}"), *define))
    }
}

fn add_poll(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    functions.func_wrap_async(
        "poll-list",
        |mut store: Store<'_>, (all,): (Vec<Resource<DynPollable>>,)| {
            Box::new(async move { Ok((poll::Host::poll(store.data_mut().table(), all).await?,)) })
        },
    )?;
    functions.func_wrap_async(
        "poll-one",
        |mut store: Store<'_>, (one,): (Resource<DynPollable>,)| {
            Box::new(async move { poll::HostPollable::block(store.data_mut().table(), one).await })
        },
    )
}

fn add_subscribe(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    functions.func_wrap("subscribe", |mut store, (when, is_instant)| {
        Ok((clock::alarm(store.data_mut(), when, is_instant)?,))
    })
}

/// The modes are those of a new file, and none can be created.
fn add_open_at(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    flags! {
        Modes {
            #[component(name = "readable")]
            const READABLE;
            #[component(name = "writable")]
            const WRITABLE;
            #[component(name = "executable")]
            const EXECUTABLE;
        }
    }
    type Arguments = (Resource<Descriptor>, PathFlags, String, OpenFlags, DescriptorFlags, Modes);
    functions.func_wrap_async(
        "[method]descriptor.open-at",
        |mut store: Store<'_>, (folder, follow, path, how, flags, _): Arguments| {
            Box::new(async move {
                returned(store.data_mut().open_at(folder, follow, path, how, flags).await)
            })
        },
    )
}

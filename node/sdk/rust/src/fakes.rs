//! The backend in unit tests. Its state is thread-local, so each test starts empty.

pub(crate) mod blobs;
pub(crate) mod kv;
pub(crate) mod messages;
pub(crate) mod outbox;
#[cfg(feature = "passwords")]
pub(crate) mod passwords;
#[cfg(feature = "sql")]
pub(crate) mod sql;
pub(crate) mod websockets;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::log::Level;
use crate::testing::Service;
use crate::{Error, ErrorKind, Result};

#[derive(Default)]
pub(crate) struct State {
    pub(crate) config: BTreeMap<String, String>,
    pub(crate) secrets: BTreeMap<String, Vec<u8>>,
    pub(crate) log: Vec<(Level, String)>,
    pub(crate) outages: BTreeSet<Service>,
    pub(crate) now: Duration,
    pub(crate) broker: messages::Broker,
    pub(crate) outbox: outbox::Outbox,
    pub(crate) clients: BTreeMap<String, websockets::Client>,
    buckets: BTreeMap<String, kv::Entries>,
    containers: BTreeMap<String, blobs::Objects>,
    #[cfg(feature = "sql")]
    databases: BTreeMap<String, std::rc::Rc<rusqlite::Connection>>,
}

thread_local! {
    static STATE: RefCell<State> = RefCell::default();
}

pub(crate) fn with<T>(work: impl FnOnce(&mut State) -> T) -> T {
    STATE.with_borrow_mut(work)
}

/// Fails during an outage, with the kind of error that the service's contract has for it.
fn reach(service: Service) -> Result<()> {
    if with(|state| state.outages.contains(&service)) {
        let kind = if service == Service::Sql { ErrorKind::Unavailable } else { ErrorKind::Other };
        return Err(Error::new(kind, format!("{service:?} is unavailable in this test")));
    }
    Ok(())
}

pub(crate) fn config(name: &str) -> Result<Option<String>> {
    Ok(with(|state| state.config.get(name).cloned()))
}

pub(crate) fn secret(name: &str) -> Result<Option<Vec<u8>>> {
    Ok(with(|state| state.secrets.get(name).cloned()))
}

pub(crate) fn log(level: Level, context: &str, message: &str) {
    eprintln!("{level:?} {context}: {message}");
    with(|state| state.log.push((level, message.into())));
}

//! The conformance suite of each contract and the fault suite, run on every backend through the public interface of
//! `node/providers` and `node/backends`. Each test starts its own servers on this machine.

#[cfg(test)]
mod backends;
#[cfg(test)]
mod blobstore;
#[cfg(test)]
mod components;
#[cfg(test)]
mod conformance_table;
#[cfg(test)]
mod each_side;
#[cfg(test)]
mod fault_conformance;
#[cfg(test)]
mod fault_proxy;
#[cfg(test)]
mod inference;
#[cfg(test)]
mod keyvalue;
#[cfg(test)]
mod majority;
#[cfg(test)]
mod messaging;
#[cfg(test)]
mod postgres_server;
#[cfg(test)]
mod processes;
#[cfg(test)]
mod snapshots;
#[cfg(test)]
mod sql;
#[cfg(test)]
mod test_server;

//! Peer discovery. Every source produces hints for the redial loop.

mod address;
mod host_directory;
mod lookup;
mod remembered;
mod watch;

pub use address::{AddressError, JoinTarget, over_tcp};
pub(super) use address::{
    canonical, first_of_each, for_others, node_of, peer_id, to_announce, transport_of, without_peer,
};
pub(super) use host_directory::HostFiles;
pub(super) use lookup::look_up;
pub(super) use remembered::PeersFile;
pub(super) use watch::{Hint, remember, watch_host};

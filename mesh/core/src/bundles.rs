//! The exchange of bundles between an offline site and the cell that serves it.
//!
//! Each bundle has its sender's inventory, and everything that the receiver's last inventory lacks. What was sent never
//! counts as arrived, so bundles may be lost, repeated or late, and the newest one is enough.

mod certificates;
mod exchange;
mod invitations;
mod review;
mod selection;
mod senders;

pub use certificates::{EarlyRenewal, Ending, renewal_lead};
pub use exchange::{Arrival, Exchange, Tags, Trip};
pub use invitations::open_invitations;
pub use review::{BundleRefusal, EARLIEST_TIME, Receiver, Review};
pub use selection::{Lacking, Route, files_of, recipients, record_tags};
pub use senders::{Senders, acts_at, drop_foreign_claims, may_be_office};

//! The local machine, as the node and the command line both use it: the data folder, key files, input files and the time.
//!
//! Nothing here opens a database or a socket. A write that reports success is on disk.

pub mod data_dir;
pub mod input;
pub mod store_report;
pub mod system;
pub mod timestamp;

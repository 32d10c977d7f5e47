//! Log lines with a level, for `wattle logs`: `log::info!("sold {item}")`.

#[doc(inline)]
pub use crate::{log_debug as debug, log_error as error, log_info as info, log_warn as warn};

/// The severity of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    /// Details for the developer.
    Debug,
    /// Normal operation.
    Info,
    /// A problem that the component has handled.
    Warn,
    /// A failure.
    Error,
}

/// Logs a line. The macros pass the module's path as `context`.
pub fn write(level: Level, context: &str, message: &str) {
    crate::backend::log(level, context, message);
}

/// Logs at [`Level::Debug`], with the arguments of `format!`.
#[macro_export]
macro_rules! log_debug {
    ($($arguments:tt)+) => { $crate::log::write($crate::log::Level::Debug, module_path!(), &format!($($arguments)+)) };
}

/// Logs at [`Level::Info`], with the arguments of `format!`.
#[macro_export]
macro_rules! log_info {
    ($($arguments:tt)+) => { $crate::log::write($crate::log::Level::Info, module_path!(), &format!($($arguments)+)) };
}

/// Logs at [`Level::Warn`], with the arguments of `format!`.
#[macro_export]
macro_rules! log_warn {
    ($($arguments:tt)+) => { $crate::log::write($crate::log::Level::Warn, module_path!(), &format!($($arguments)+)) };
}

/// Logs at [`Level::Error`], with the arguments of `format!`.
#[macro_export]
macro_rules! log_error {
    ($($arguments:tt)+) => { $crate::log::write($crate::log::Level::Error, module_path!(), &format!($($arguments)+)) };
}

//! The errors of backends: [`SettingsError`] before one is open, and [`BackendError`] afterwards.
//!
//! Callers decide by the variant. The text is for the operator, and for contracts whose error is a string.

use std::borrow::Cow;
use std::fmt::Display;
use std::ops::RangeInclusive;

use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::ComponentId;
use wattle_contracts::wire::reasons::Reason;

/// The backend's own error, or a description if it has none.
pub type Cause = Box<dyn std::error::Error + Send + Sync>;

/// The constructor of a variant of [`BackendError`].
pub type Variant = fn(Cause) -> BackendError;

/// A failed operation, health check or session of an open backend.
#[derive(Debug, thiserror::Error)]
pub enum BackendError {
    /// The server can't be reached, is not ready, or did not respond in time. A later attempt or another server may
    /// succeed. A write may have been applied.
    #[error("{0}")]
    Unreachable(Cause),
    /// The data has moved to another node or provider. Nothing was done.
    #[error("{0}")]
    Moved(Cause),
    /// The server refused the login, or the user lacks a permission.
    #[error("{0}")]
    Denied(Cause),
    /// The settings do not fit the server, or the server is not set up as the backend needs it.
    #[error("{0}")]
    Misconfigured(Cause),
    /// The backend can't work with this kind or version of server or model.
    #[error("{0}")]
    Unsupported(Cause),
    /// The container or object does not exist.
    #[error("{0}")]
    NotFound(Cause),
    /// The request can't be fulfilled as it is, such as a range beyond the end or an outdated cursor.
    #[error("{0}")]
    Rejected(Cause),
    /// There is not enough storage or memory.
    #[error("{0}")]
    Full(Cause),
    /// Stored data fails its integrity check.
    #[error("{0}")]
    Damaged(Cause),
    /// A replicated change was made for other data than this, which is sound. Nothing of it was written.
    #[error("{0}")]
    Mismatch(Cause),
    /// The response violates the protocol.
    #[error("{0}")]
    Protocol(Cause),
    /// The backend can't classify the failure.
    #[error("{0}")]
    Other(Cause),
}

impl BackendError {
    /// Prefixes the text with `context` and a colon. The variant stays the same.
    pub fn context(self, context: impl Into<String>) -> Self {
        self.variant()(Box::new(Context { context: context.into(), error: self }))
    }

    /// An unclassified failure with this `cause`.
    pub fn other(cause: impl Into<Cause>) -> Self {
        Self::Other(cause.into())
    }

    /// The text for a contract whose error is a string. An outage begins with `unreachable: `, as in the mesh, and a
    /// lack of room with its [`Reason`].
    pub fn for_component(&self) -> String {
        match self {
            Self::Unreachable(why) => format!("{}: {why}", ErrorKind::Unreachable),
            Self::Full(why) if !Reason::DiskFull.matches(&why.to_string()) => {
                Reason::BackendFull.with(why)
            }
            other => other.to_string(),
        }
    }

    /// The constructor of this error's variant.
    pub fn variant(&self) -> Variant {
        match self {
            Self::Unreachable(_) => Self::Unreachable,
            Self::Moved(_) => Self::Moved,
            Self::Denied(_) => Self::Denied,
            Self::Misconfigured(_) => Self::Misconfigured,
            Self::Unsupported(_) => Self::Unsupported,
            Self::NotFound(_) => Self::NotFound,
            Self::Rejected(_) => Self::Rejected,
            Self::Full(_) => Self::Full,
            Self::Damaged(_) => Self::Damaged,
            Self::Mismatch(_) => Self::Mismatch,
            Self::Protocol(_) => Self::Protocol,
            Self::Other(_) => Self::Other,
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{context}: {error}")]
struct Context {
    context: String,
    error: BackendError,
}

/// A provider's declaration or secrets can't work. Retrying does not help until they are changed.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// Only a build with another cargo feature has the backend.
    #[error(
        "this build of wattle does not include the backend `{name}` of `{contract}`; build one that does for this \
         node and for those that serve the provider: cargo build --profile dist --features {feature}"
    )]
    NotBuiltIn {
        /// The contract that the backend serves.
        contract: &'static str,
        /// The name of the backend.
        name: &'static str,
        /// The cargo feature that builds it.
        feature: &'static str,
    },
    /// No build has a backend of that name for the contract.
    #[error("`{contract}` has no backend `{name}`; this build has {available}")]
    NoBackend {
        /// The contract, as the manifest names it.
        contract: String,
        /// The backend, as the manifest names it.
        name: String,
        /// The list of the contract's backends in this build.
        available: String,
    },
    /// The backend has no setting of that name.
    #[error("`{backend}` has no setting `{name}`; it has {known}")]
    Unknown {
        /// The name of the backend.
        backend: &'static str,
        /// The name of the setting.
        name: String,
        /// The list of the backend's settings.
        known: String,
    },
    /// A setting has an invalid value.
    #[error("the setting `{name}`{}: {why}", of_provider(.provider))]
    Invalid {
        /// The name of the setting.
        name: String,
        /// The provider, unless the context of the error names it.
        provider: Option<String>,
        /// The fault in the value.
        why: InvalidValue,
    },
    /// A required setting or secret is missing. The text explains how to add it.
    #[error("{0}")]
    Incomplete(String),
    /// The settings contradict each other, or a login or certificate in them can't be used.
    #[error("{0}")]
    Unusable(Cause),
    /// The settings name a server that the backend can't work with.
    #[error("{0}")]
    UnsupportedServer(BackendError),
}

impl SettingsError {
    /// The setting `name` has an invalid value.
    pub fn invalid(name: &str, why: InvalidValue) -> Self {
        Self::Invalid { name: name.to_owned(), provider: None, why }
    }

    /// The setting `name` of `provider` has an invalid value.
    pub fn invalid_of(name: &str, provider: &ComponentId, why: InvalidValue) -> Self {
        Self::Invalid { name: name.to_owned(), provider: Some(provider.to_string()), why }
    }

    /// A `part` of the settings, such as the login, can't be used.
    pub fn unusable(part: impl Display, why: impl Display) -> Self {
        Self::Unusable(format!("{part}: {why}").into())
    }
}

impl From<SettingsError> for BackendError {
    fn from(error: SettingsError) -> Self {
        Self::Misconfigured(error.into())
    }
}

fn of_provider(provider: &Option<String>) -> String {
    provider.as_ref().map(|provider| format!(" of `{provider}`")).unwrap_or_default()
}

/// The fault in the value of one setting. It never contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum InvalidValue {
    /// The value does not have the form that this describes.
    #[error("expected {0}")]
    Expected(Cow<'static, str>),
    /// The value is not a number in this range.
    #[error("expected a number from {} to {}", .0.start(), .0.end())]
    OutOfRange(RangeInclusive<usize>),
    /// A secret is written in the manifest.
    #[error(
        "everybody in the mesh can read a manifest; store {noun} as a secret of the provider: \
         wattle secret put APP/PROVIDER {name}"
    )]
    NotPublic {
        /// The term for the secret in the text.
        noun: &'static str,
        /// The name of the secret.
        name: &'static str,
    },
    /// The backend's parser rejects the value.
    #[error("{0}")]
    Malformed(Cause),
}

impl InvalidValue {
    /// The value does not have this `form`.
    pub fn expected(form: impl Into<Cow<'static, str>>) -> Self {
        Self::Expected(form.into())
    }

    /// A parser rejects the value with this `error`.
    pub fn malformed(error: impl Into<Cause>) -> Self {
        Self::Malformed(error.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_prefixes_the_text_and_keeps_the_variant() {
        let error = BackendError::Denied("wrong password".into()).context("Redis at cache:6379");
        assert!(matches!(error, BackendError::Denied(_)));
        assert_eq!(error.to_string(), "Redis at cache:6379: wrong password");
    }

    #[test]
    fn an_invalid_setting_is_shown_with_or_without_its_provider() {
        let why = || InvalidValue::OutOfRange(1..=5);
        assert_eq!(
            SettingsError::invalid("replicas", why()).to_string(),
            "the setting `replicas`: expected a number from 1 to 5"
        );
        assert_eq!(
            SettingsError::invalid_of("replicas", &"shop/carts".parse().unwrap(), why())
                .to_string(),
            "the setting `replicas` of `shop/carts`: expected a number from 1 to 5"
        );
    }
}

//! Errors in the contents of a record.

use super::{
    Backend, ConfigRecord, GrantError, LinkOptions, Open, Operator, OtherKey, Publisher,
    Revocation, Secret, Summary,
};
use crate::trust::Invitation;
use crate::wire::WireError;

/// A limit that the contents of a record exceed, or a rule that they break.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BoundsError {
    /// The app needs a newer form than that of version 0.1.
    #[error("its contents can't be represented in the format of version 0.1")]
    NotPlain,
    /// A tombstone for a permanent record.
    #[error("it is permanent and can't be deleted")]
    Permanent,
    /// The name of a backend is empty or too long.
    #[error("the name of a backend must have 1 to {} bytes", Backend::MAX_NAME)]
    BackendName,
    /// A backend has this many settings, which is too many.
    #[error("it has {0} settings, where at most {max} are allowed", max = Backend::MAX_SETTINGS)]
    TooManySettings(usize),
    /// The name of a setting is empty or too long.
    #[error("the setting name `{0}` must have 1 to {max} bytes", max = Backend::MAX_NAME)]
    SettingName(String),
    /// The value of this setting is too long.
    #[error("the setting `{0}` has more than {max} bytes", max = Backend::MAX_VALUE)]
    SettingTooLong(String),
    /// A configuration value has this many bytes, which is too many.
    #[error("a value of {0} bytes, where at most {max} are allowed", max = ConfigRecord::MAX_VALUE)]
    ConfigTooLong(usize),
    /// The weight of a link is too large.
    #[error("a weight must be a number from 0 to {max}, not {0}", max = LinkOptions::MAX_WEIGHT)]
    Weight(u32),
    /// This option of a link has this many labels, which is too many.
    #[error("{0} names {1} labels, where at most {max} are allowed", max = LinkOptions::MAX_LABELS)]
    TooManyLabels(&'static str, usize),
    /// In this option of a link, the key or the value of this label is empty or too long.
    #[error(
        "{0}: the key and the value of the label `{1}` must have 1 to {max} bytes",
        max = LinkOptions::MAX_LABEL
    )]
    Label(&'static str, String),
    /// A link lists this many idempotent functions, which is too many.
    #[error("idempotent names {0} functions, where at most {max} are allowed", max = LinkOptions::MAX_FUNCTIONS)]
    TooManyIdempotent(usize),
    /// The name of an idempotent function is invalid.
    #[error("idempotent: `{0}` is not the name of a function")]
    IdempotentName(String),
    /// The grant of a link is invalid.
    #[error(transparent)]
    Grant(#[from] GrantError),
    /// The delay of a hedged call is zero.
    #[error("the hedge delay must be at least 1ms")]
    ZeroHedge,
    /// A link hedges calls, but lists no idempotent function.
    #[error(
        "a hedged call may run twice: name the functions for which that is harmless as `idempotent`"
    )]
    HedgeNotIdempotent,
    /// The retained members of a key rotation don't match the signed digest.
    #[error("its list of retained items does not match the signed one")]
    RetainedNotSigned,
    /// The name of an open record is invalid.
    #[error("{0}")]
    OpenName(&'static str),
    /// An open record that any member may write is too large.
    #[error("its payload has more than {} bytes", OtherKey::MAX_BYTES_BY_MEMBER)]
    OpenTooLarge,
    /// An open record names too many other apps.
    #[error("it names more than {} other apps", Open::MAX_ALSO)]
    TooManyOtherApps,
    /// The name of an operator or admin is invalid.
    #[error("the name of an operator must have 1 to {} bytes", Operator::MAX_NAME)]
    OperatorName,
    /// An operator has too many apps.
    #[error("an operator can have at most {} apps", Invitation::MAX_NAMED)]
    TooManyOperatorApps,
    /// This list of a publisher has this many entries, which is too many.
    #[error("{0} has {1} entries, where at most {max} are allowed", max = Publisher::MAX_ENTRIES)]
    TooManyPublisherEntries(&'static str, usize),
    /// A publisher's pattern for apps or components is invalid.
    #[error("`{0}` is neither a name nor a prefix followed by `*`")]
    PublisherPattern(String),
    /// The reason of a revocation is too long or has control characters.
    #[error("a reason must be one line of at most {} bytes", Revocation::MAX_REASON)]
    RevocationReason,
    /// A sealed secret has this many bytes, which is too many.
    #[error("a secret of {0} bytes, where at most {max} are allowed", max = Secret::MAX_SEALED)]
    SecretTooLong(usize),
    /// A secret has too many sealed keys, or one of the wrong length.
    #[error("it has too many sealed keys, or one of the wrong length")]
    SecretKeys,
    /// The summary of a cell lists too many nodes.
    #[error("it lists more than {} nodes", Summary::MAX_MEMBERS)]
    TooManyMembers,
    /// The summary of a cell lists a node twice.
    #[error("it lists a node twice")]
    DuplicateMember,
    /// The summary of a cell does not list its writer.
    #[error("its writer is not a member of that cell")]
    ForeignWriter,
    /// A node in the summary of a cell has too many addresses.
    #[error("a node has more than {} addresses", Summary::MAX_ADDRESSES)]
    TooManyAddresses,
    /// The summary of a cell has this many bytes, which is too many.
    #[error("it has {0} bytes, more than {max}", max = Summary::MAX_BYTES)]
    SummaryTooLarge(usize),
    /// The contents can't be encoded.
    #[error(transparent)]
    Wire(#[from] WireError),
}

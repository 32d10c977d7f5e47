//! The outcome of a change that an operator requests.

/// Why something is not changed. Nothing was.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    /// It makes no sense, whatever is declared.
    #[error("{0}")]
    Invalid(String),
    /// It makes no sense by what is declared here.
    #[error("{0}")]
    Unknown(String),
    /// There is no such override.
    #[error("{0}")]
    NotThere(String),
    /// This node failed.
    #[error("{0}")]
    Node(String),
}

/// What an operator who has changed something should know.
pub(crate) type Notes = Vec<String>;

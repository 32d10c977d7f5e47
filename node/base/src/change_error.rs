//! The outcome of a change that an operator requests.

/// The reason why a change was rejected. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The request is invalid, regardless of what is declared.
    #[error("{0}")]
    Invalid(String),
    /// The request does not match the declarations that this node knows.
    #[error("{0}")]
    Unknown(String),
    /// There is no such override.
    #[error("{0}")]
    NotThere(String),
    /// This node failed.
    #[error("{0}")]
    Node(String),
}

/// Notes for the operator who made a change.
pub type Notes = Vec<String>;

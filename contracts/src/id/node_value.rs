//! The name of a value that a node provides to components. It is never a path, so a manifest can't refer to a file.

use std::str::FromStr;
use std::sync::Arc;

use super::{IdError, shown_as_text};

/// The name of a node value: the name of a file that a service manager or a container runtime mounts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeValueName(Arc<str>);

impl NodeValueName {
    /// The longest name, in bytes: that of a key of a Kubernetes secret.
    pub const MAX: usize = 253;

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name as an environment variable: `DB_HOST` for `db-host`.
    pub fn as_variable(&self) -> String {
        let upper = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' };
        self.0.chars().map(upper).collect()
    }
}

impl FromStr for NodeValueName {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let error = |why: &str| Err(IdError::new(text, "the name of a node's value", why));
        if text.is_empty() {
            return error("it is empty");
        }
        if text.len() > Self::MAX {
            return error("it has more than 253 characters");
        }
        if !text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
            return error(
                "it may contain only letters, digits, `-`, `_` and `.`: it is not a path",
            );
        }
        // Rejects `..` and the entries that Kubernetes keeps next to the values (`..data`).
        if !text.starts_with(|c: char| c.is_ascii_alphanumeric()) {
            return error("it must start with a letter or a digit");
        }
        Ok(Self(text.into()))
    }
}

shown_as_text!(NodeValueName);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_valid_as_a_file_name_and_as_a_variable_name() {
        for (name, variable) in
            [("db-host", "DB_HOST"), ("tls.crt", "TLS_CRT"), ("API_KEY", "API_KEY"), ("7", "7")]
        {
            assert_eq!(name.parse::<NodeValueName>().unwrap().as_variable(), variable);
        }
        for bad in ["", "..", "..data", ".env", "a/b", "/etc/passwd", "a b", "a=b", "ä", "a\0"] {
            assert!(bad.parse::<NodeValueName>().is_err(), "{bad:?}");
        }
        assert!("x".repeat(254).parse::<NodeValueName>().is_err());
    }
}

//! The site of a per-site group.

use std::fmt::{self, Write as _};
use std::str::FromStr;
use std::sync::Arc;

use crate::id::{IdError, Labels};

/// One value of the label that defines sites. Written `label=value`, with all characters but letters, digits, `-`, `_`
/// and `.` percent-encoded.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupSite(Arc<(String, String)>);

impl GroupSite {
    /// The site of the nodes whose `label` is `value`.
    pub fn new(label: &str, value: &str) -> Self {
        Self(Arc::new((label.into(), value.into())))
    }

    /// The site of a node with `labels`, if it has the label.
    pub fn of(label: &str, labels: &Labels) -> Option<Self> {
        labels.get(label).map(|value| Self::new(label, value))
    }

    /// The label that defines the sites.
    pub fn label(&self) -> &str {
        &self.0.0
    }

    /// The label's value at this site.
    pub fn value(&self) -> &str {
        &self.0.1
    }

    /// Whether a node with `labels` is at this site.
    pub fn contains(&self, labels: &Labels) -> bool {
        labels.get(self.label()).is_some_and(|value| value == self.value())
    }
}

fn escape(text: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    text.bytes().try_for_each(|byte| {
        if byte.is_ascii_alphanumeric() || b"-_.".contains(&byte) {
            f.write_char(byte.into())
        } else {
            write!(f, "%{byte:02X}")
        }
    })
}

fn unescape(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.as_bytes());
    }
    String::from_utf8(bytes).ok()
}

impl FromStr for GroupSite {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let parts = text.split_once('=');
        let parts = parts.and_then(|(label, value)| unescape(label).zip(unescape(value)));
        let invalid = || IdError::new(text, "a site", "it must be written as LABEL=VALUE");
        parts.map(|parts| Self(Arc::new(parts))).ok_or_else(invalid)
    }
}

impl fmt::Display for GroupSite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        escape(self.label(), f)?;
        f.write_char('=')?;
        escape(self.value(), f)
    }
}

impl fmt::Debug for GroupSite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

crate::id::serde_as_text!(GroupSite);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::message::Group;

    proptest! {
        #[test]
        fn a_group_at_any_site_survives_its_text(label in "(?s:.){0,9}", value in "(?s:.){0,9}") {
            let shared: Group = "chain/printer".parse().unwrap();
            let group = shared.at(GroupSite::new(&label, &value));
            let text = group.to_string();
            // The keys of handled messages on disk use `@` as a separator.
            prop_assert!(!text.contains('@'));
            prop_assert_eq!(text.parse::<Group>().unwrap(), group);
        }
    }
}

//! Node names, for operators. A name is not an identity: two nodes may share one, and any node may
//! take any name.
//!
//! The name is sent as a label, which nodes of Wattle 0.1 pass on.

use wattle_contracts::id::Labels;

/// The label that carries a node's name.
pub const LABEL: &str = "wattle.name";

/// The longest name, in characters.
pub const MAX: usize = 64;

/// Whether `text` is a valid node name. Names appear in tables, between commas and brackets, and on
/// terminals.
pub fn is_name(text: &str) -> bool {
    let is_plain = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.' | ' ');
    !text.trim().is_empty() && text.chars().count() <= MAX && text.chars().all(is_plain)
}

/// Adds a node's name to its labels.
pub fn announce(labels: &mut Labels, name: &str) {
    labels.insert(LABEL.into(), name.into());
}

/// Removes a node's name from its labels, and returns it if it is valid.
pub fn take(labels: &mut Labels) -> Option<String> {
    labels.remove(LABEL).filter(|name| is_name(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_plain_text_and_is_carried_with_the_labels() {
        let mut labels: Labels = [("role".to_string(), "store".to_string())].into();
        let shown = labels.clone();
        assert_eq!(take(&mut labels), None);
        announce(&mut labels, "Küche 2");
        assert_eq!(take(&mut labels).as_deref(), Some("Küche 2"));
        assert_eq!(labels, shown);
        let long = "x".repeat(MAX + 1);
        for bad in ["", " ", "a,b", "a\nb", "\u{1b}[2J", "a\u{202e}b", "a (b)", &long] {
            announce(&mut labels, bad);
            assert_eq!(take(&mut labels), None, "{bad:?}");
        }
    }
}

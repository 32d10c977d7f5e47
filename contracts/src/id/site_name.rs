//! The name of a site for people and commands. Labels, subjects and stores carry its id, a [`CellName`].

use std::str::FromStr;
use std::sync::Arc;

use unicode_normalization::UnicodeNormalization as _;

use super::{CellName, IdError, shown_as_text};

/// The start of an id whose name does not begin with a letter.
const ID_PREFIX: &str = "site";

/// The longest derived id, in bytes. It leaves room for the suffix that tells two ids apart.
const MAX_DERIVED_ID: usize = 48;

/// The name of a site, such as `0042`, `North` or `München`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SiteName(Arc<str>);

impl SiteName {
    /// The longest name, in characters.
    pub const MAX: usize = 64;

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The form in which names are compared: `North` and `north` are one name.
    pub fn folded(&self) -> String {
        self.0.to_lowercase()
    }

    /// The id that a new site with this name prefers. A name that is a valid id is its own.
    pub fn preferred_id(&self) -> CellName {
        if let Ok(id) = self.0.parse() {
            return id;
        }

        let ascii = deunicode::deunicode_with_tofu(&self.0, " ").to_ascii_lowercase();
        let words = ascii.split(|c: char| !c.is_ascii_alphanumeric());
        let mut words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        if !words.first().is_some_and(|word| word.starts_with(|c: char| c.is_ascii_lowercase())) {
            words.insert(0, ID_PREFIX);
        }

        let mut id = words.join("-");
        id.truncate(MAX_DERIVED_ID);
        CellName::checked_by_caller(id.trim_end_matches('-'))
    }

    /// The ids that a new site with this name may get, in order of preference: `north`, `north-v2`, `north-v3`.
    pub fn possible_ids(&self) -> impl Iterator<Item = CellName> + use<> {
        let preferred = self.preferred_id();
        let stem: String = preferred.as_str().chars().take(MAX_DERIVED_ID).collect();
        let later =
            (2..u32::MAX).map(move |n| CellName::checked_by_caller(&format!("{stem}-v{n}")));
        std::iter::once(preferred).chain(later)
    }
}

/// A site without a recorded name is called by its id.
impl From<&CellName> for SiteName {
    fn from(id: &CellName) -> Self {
        Self(id.as_str().into())
    }
}

/// Spaces are trimmed and merged, and accents are composed, so that what looks the same is the same name.
impl FromStr for SiteName {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let error = |why: &str| Err(IdError::new(text, "a site's name", why));
        if text.trim().chars().any(is_invisible) {
            return error("it contains an invisible character");
        }

        let words: Vec<&str> = text.split_whitespace().collect();
        let name: String = words.join(" ").nfc().collect();
        if !name.chars().any(char::is_alphanumeric) {
            return error("it needs at least one letter or digit");
        }
        if name.chars().count() > Self::MAX {
            return error("it has more than 64 characters");
        }
        // Commands read `LABEL=VALUE` and flags where they accept a name.
        if name.contains('=') {
            return error("it must not contain `=`");
        }
        if name.starts_with('-') {
            return error("it must not start with `-`");
        }
        Ok(Self(name.into()))
    }
}

shown_as_text!(SiteName);

/// Whether `c` controls a terminal, changes the direction of text, or has no width.
fn is_invisible(c: char) -> bool {
    // The two joiners after the zero-width space are part of words in Persian and in Indian scripts.
    c.is_control()
        || matches!(c, '\u{ad}' | '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}')
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn name(text: &str) -> SiteName {
        text.parse().unwrap()
    }

    #[test]
    fn names_that_people_use_get_readable_ids() {
        for (text, id) in [
            ("north", "north"),
            ("North", "north"),
            ("0042", "site-0042"),
            ("München", "munchen"),
            ("Berlin, Mitte (Süd)", "berlin-mitte-sud"),
            ("Москва", "moskva"),
            ("a--b", "a--b"),
        ] {
            assert_eq!(name(text).as_str(), text);
            assert_eq!(name(text).preferred_id().as_str(), id);
        }
    }

    #[test]
    fn names_that_look_the_same_are_the_same() {
        assert_eq!(name(" Mu\u{308}nchen \u{a0}Ost\r\n"), name("München Ost"));
        assert_eq!(name("MÜNCHEN").folded(), name("münchen").folded());
    }

    #[test]
    fn a_name_that_commands_or_terminals_would_misread_is_refused() {
        for bad in ["", " ", "...", "a=b", "-x", "a\nb", "\u{1b}[2J", "a\u{202e}b", &"x".repeat(65)]
        {
            assert!(bad.parse::<SiteName>().is_err(), "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn every_name_has_distinct_ids_that_all_releases_accept(text in "\\PC{1,64}") {
            let Ok(name) = text.parse::<SiteName>() else { return Ok(()) };
            prop_assert_eq!(&name.as_str().parse::<SiteName>().unwrap(), &name);
            let ids: Vec<CellName> = name.possible_ids().take(3).collect();
            for id in &ids {
                prop_assert_eq!(&id.as_str().parse::<CellName>().unwrap(), id);
            }
            prop_assert!(ids[0] != ids[1] && ids[1] != ids[2]);
        }
    }
}

//! Finds the site that an operator may have meant by a name that no site has.

use anyhow::anyhow;
use wattle_contracts::id::SiteName;
use wattle_mesh_core::roster::NameError;
use wattle_node_api::SitesReply;

use super::sheet::cell::without_zeros;

/// Minimum length of a name in which one wrong letter counts as a typo, in characters.
const MIN_TYPO_LENGTH: usize = 5;

/// The name of a site that is not closed, and that looks like `name`.
pub(super) fn lookalike<'a>(roster: &'a SitesReply, name: &SiteName) -> Option<&'a SiteName> {
    let open = roster.sites.iter().filter(|site| site.closed_at.is_none());
    open.map(|site| &site.name).find(|other| are_alike(name, other))
}

/// The `error` of a search in `roster`, with the name that may have been meant.
pub(super) fn with_suggestion(roster: &SitesReply, error: NameError) -> anyhow::Error {
    if let NameError::Unknown(name) = &error
        && let Some(other) = lookalike(roster, name)
    {
        return anyhow!("no site is called `{name}`; did you mean `{other}`?");
    }
    error.into()
}

/// Whether two names differ only in accents, punctuation, leading zeros or one letter.
fn are_alike(one: &SiteName, other: &SiteName) -> bool {
    let number = without_zeros(one.as_str());
    if number.is_some() {
        return number == without_zeros(other.as_str());
    }

    let is_typo = one.as_str().chars().count() >= MIN_TYPO_LENGTH
        && strsim::damerau_levenshtein(&one.folded(), &other.folded()) <= 1;
    // Different words of another script may have one transcription.
    let is_respelt = one.as_str().chars().any(|c| c.is_ascii_alphabetic())
        && one.preferred_id() == other.preferred_id();
    // Chains number their shops, so another digit means another shop.
    digits(one) == digits(other) && (is_typo || is_respelt)
}

/// The digits of `name`. Full-width ones, which East Asian keyboards type, count as the usual ones.
fn digits(name: &SiteName) -> String {
    let usual = |digit| ('０'..='９').zip('0'..='9').find(|(wide, _)| *wide == digit);
    let all = name.as_str().chars().filter(|c| c.is_numeric());
    all.map(|digit| usual(digit).map_or(digit, |(_, usual)| usual)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_looks_like_its_site_and_the_next_shop_of_a_chain_does_not() {
        let alike =
            |one: &str, other: &str| are_alike(&one.parse().unwrap(), &other.parse().unwrap());
        for (one, other) in [
            ("Zurich HB", "Zürich HB"),
            ("7", "0007"),
            ("Am Mark", "Am Markt"),
            ("Shop １２", "Shop 12"),
        ] {
            assert!(alike(one, other), "{one}");
        }
        for (one, other) in [
            ("Shop 12", "Shop 13"),
            ("0008", "0007"),
            ("south", "north"),
            ("山西", "陕西"),
            ("Shop １２", "Shop １３"),
            ("a", "b"),
        ] {
            assert!(!alike(one, other), "{one}");
        }
    }
}

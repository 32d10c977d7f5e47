//! Parses and writes `attempts`, `backoff` and `max_backoff` of a subscription.

use std::fmt::{self, Write as _};
use std::time::Duration;

use super::position::{ManifestError, Text};
use super::quantities::millis;
use super::raw::RawSubscription;
use super::spanned::Spanned;
use crate::quantity::format_millis;
use crate::record::{Retries, SubscriptionSpec};

/// The upper bound of `backoff` and `max_backoff`.
const MAX_DELAY: Duration = Duration::from_secs(24 * 3600);

pub(super) fn parse(at: Text<'_>, raw: &RawSubscription) -> Result<Retries, ManifestError> {
    let delay = |text| millis(at, text, MAX_DELAY);
    let retries = Retries {
        attempts: raw.attempts.as_ref().map(|count| attempts(at, count)).transpose()?,
        backoff_millis: raw.backoff.as_ref().map(delay).transpose()?,
        max_backoff_millis: raw.max_backoff.as_ref().map(delay).transpose()?,
    };

    // Such a first delay would be shortened without a word.
    let longest = retries.max_backoff_millis.unwrap_or(Retries::DEFAULT_MAX_BACKOFF_MILLIS);
    if let Some(text) = &raw.backoff
        && retries.backoff_millis > Some(longest)
    {
        let why = format!(
            "`backoff` is longer than `max_backoff` ({}): shorten it, or set a longer `max_backoff`",
            format_millis(longest)
        );
        return Err(at.error(text.span(), why));
    }
    Ok(retries)
}

/// Checks that the subscription `raw` has the same `retries` as an `earlier` one of its group, whose queue it shares.
pub(super) fn check_same(
    at: Text<'_>,
    raw: &RawSubscription,
    retries: Retries,
    earlier: &SubscriptionSpec,
) -> Result<(), ManifestError> {
    let (key, place) = if retries.attempts != earlier.retries.attempts {
        ("attempts", raw.attempts.as_ref().map(Spanned::span))
    } else if retries.backoff_millis != earlier.retries.backoff_millis {
        ("backoff", raw.backoff.as_ref().map(Spanned::span))
    } else if retries.max_backoff_millis != earlier.retries.max_backoff_millis {
        ("max_backoff", raw.max_backoff.as_ref().map(Spanned::span))
    } else {
        return Ok(());
    };
    let why = format!(
        "all subscriptions of the group `{}` must have the same `{key}`: set it in each, or give \
         this one a `group` of its own",
        earlier.group
    );
    Err(at.error(place.unwrap_or_else(|| raw.component.span()), why))
}

fn attempts(at: Text<'_>, count: &Spanned<u32>) -> Result<u32, ManifestError> {
    let most = Retries::MAX_ATTEMPTS;
    let valid = Some(*count.get_ref()).filter(|count| (1..=most).contains(count));
    valid.ok_or_else(|| at.error(count.span(), format!("expected 1 to {most} attempts")))
}

pub(super) fn write(out: &mut String, retries: &Retries) -> fmt::Result {
    if let Some(count) = retries.attempts {
        writeln!(out, "attempts = {count}")?;
    }
    let delays = [("backoff", retries.backoff_millis), ("max_backoff", retries.max_backoff_millis)];
    for (key, millis) in delays {
        if let Some(millis) = millis {
            writeln!(out, "{key} = \"{}\"", format_millis(millis))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Manifest;

    const SUBSCRIBE: &str = "[[subscribe]]\ncomponent = \"books\"\nsubjects = [\">\"]";

    /// A manifest whose first subscription has these `keys`, from line 7 on.
    fn parsed(keys: &str) -> Result<Manifest, ManifestError> {
        let text = format!("app = \"shop\"\n[component.books]\nwasm = \"b\"\n{SUBSCRIBE}\n{keys}");
        Manifest::parse("app.toml", &text)
    }

    #[test]
    fn retries_are_read_and_written() {
        assert!(parsed("").unwrap().subscriptions[0].retries.is_empty());

        let keys = "attempts = 3\nbackoff = \"2min\"\nmax_backoff = \"1h\"\n";
        let manifest = parsed(keys).unwrap();
        let expected = Retries {
            attempts: Some(3),
            backoff_millis: Some(120_000),
            max_backoff_millis: Some(3_600_000),
        };
        assert_eq!(manifest.subscriptions[0].retries, expected);
        assert!(manifest.to_string().contains(keys), "{manifest}");
    }

    #[test]
    fn invalid_retries_are_reported_with_their_position() {
        for (keys, expected) in [
            ("attempts = 0", "app.toml:7:12: expected 1 to 1000000 attempts"),
            ("attempts = 1000001", "app.toml:7:12: expected 1 to 1000000 attempts"),
            ("backoff = \"soon\"", "app.toml:7:11: expected a time such as"),
            ("backoff = \"0s\"", "app.toml:7:11: expected a time of at least 1ms"),
            ("max_backoff = \"2d\"", "app.toml:7:15: expected a time of at most 1d"),
            ("backoff = \"61s\"", "app.toml:7:11: `backoff` is longer than `max_backoff` (1min)"),
            ("backoff = \"2s\"\nmax_backoff = \"1s\"", "longer than `max_backoff` (1s)"),
        ] {
            let error = parsed(keys).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn the_subscriptions_of_a_group_must_agree() {
        for (first, second, place, key) in [
            ("attempts = 3", "attempts = 4", (11, 12), "`attempts`"),
            ("backoff = \"1s\"", "", (9, 13), "`backoff`"),
            ("", "max_backoff = \"1s\"", (11, 15), "`max_backoff`"),
        ] {
            let error = parsed(&format!("{first}\n{SUBSCRIBE}\n{second}")).unwrap_err();
            assert_eq!((error.line, error.column), place, "{error}");
            assert!(error.message.contains(key), "{error}");
            parsed(&format!("{first}\n{SUBSCRIBE}\n{second}\ngroup = \"other\"")).unwrap();
        }
        parsed(&format!("backoff = \"1s\"\n{SUBSCRIBE}\nbackoff = \"1000ms\"")).unwrap();
    }
}

//! Parses and writes `keep`, `retain`, `max_messages` and `max_size` of a messaging provider.

use std::fmt::{self, Write as _};
use std::time::Duration;

use super::ManifestProvider;
use super::position::{ManifestError, Text};
use super::quantities::{parse_millis, size};
use super::raw::RawProvider;
use super::spanned::Spanned;
use crate::quantity::{self, format_millis, format_size};
use crate::record::{ProviderKind, QueueLimits, Retention};

const UNTIL_HANDLED: &str = "until-handled";

/// The `retain` that keeps no handled message.
const NONE: &str = "none";

/// The longest `keep` or `retain` that is a time.
pub(super) const MAX_KEEP: Duration = Duration::from_secs(3660 * 24 * 3600);

pub(super) fn parse(
    at: Text<'_>,
    raw: &RawProvider,
    kind: &ProviderKind,
) -> Result<QueueLimits, ManifestError> {
    let keys = [
        ("keep", raw.keep.as_ref().map(Spanned::span)),
        ("retain", raw.retain.as_ref().map(Spanned::span)),
        ("max_messages", raw.max_messages.as_ref().map(Spanned::span)),
        ("max_size", raw.max_size.as_ref().map(Spanned::span)),
    ];
    let first = keys.into_iter().find_map(|(key, place)| Some((key, place?)));
    if let Some((key, place)) = first.filter(|_| !kind.is_messaging()) {
        let contract = kind.contract();
        let why = format!("`{contract}` has no `{key}`; only `wattle:messaging` has a queue");
        return Err(at.error(place, why));
    }
    Ok(QueueLimits {
        keep: raw.keep.as_ref().map(|text| keep(at, text)).transpose()?,
        max_messages: raw.max_messages.as_ref().map(|count| messages(at, count)).transpose()?,
        max_bytes: raw.max_size.as_ref().map(|text| size(at, text)).transpose()?,
    })
}

fn keep(at: Text<'_>, text: &Spanned<String>) -> Result<Retention, ManifestError> {
    if text.get_ref() == UNTIL_HANDLED {
        return Ok(Retention::UntilHandled);
    }
    let millis = parse_millis(text.get_ref(), MAX_KEEP);
    let invalid = |why| at.error(text.span(), format!("{why}, or \"{UNTIL_HANDLED}\""));
    millis.map(Retention::Millis).map_err(invalid)
}

/// Parses `retain`, in milliseconds. Unlike other times, it may be zero.
pub(super) fn retain(at: Text<'_>, text: &Spanned<String>) -> Result<u64, ManifestError> {
    let is_zero = quantity::duration(text.get_ref()).is_ok_and(|time| time.is_zero());
    if is_zero || text.get_ref() == NONE {
        return Ok(0);
    }
    let invalid = |why| at.error(text.span(), format!("{why}, or \"{NONE}\""));
    parse_millis(text.get_ref(), MAX_KEEP).map_err(invalid)
}

fn messages(at: Text<'_>, count: &Spanned<u32>) -> Result<u32, ManifestError> {
    let most = QueueLimits::MAX_MESSAGES;
    let valid = Some(*count.get_ref()).filter(|count| (1..=most).contains(count));
    valid.ok_or_else(|| at.error(count.span(), format!("expected 1 to {most} messages")))
}

pub(super) fn write(out: &mut String, provider: &ManifestProvider) -> fmt::Result {
    let limits = &provider.queue;
    match limits.keep {
        Some(Retention::Millis(millis)) => writeln!(out, "keep = \"{}\"", format_millis(millis))?,
        Some(Retention::UntilHandled) => writeln!(out, "keep = \"{UNTIL_HANDLED}\"")?,
        None => {}
    }
    match provider.retain_millis {
        Some(0) => writeln!(out, "retain = \"{NONE}\"")?,
        Some(millis) => writeln!(out, "retain = \"{}\"", format_millis(millis))?,
        None => {}
    }
    if let Some(count) = limits.max_messages {
        writeln!(out, "max_messages = {count}")?;
    }
    limits.max_bytes.map_or(Ok(()), |bytes| writeln!(out, "max_size = \"{}\"", format_size(bytes)))
}

#[cfg(test)]
mod tests {
    use crate::manifest::Manifest;

    const OWN: &str = "contract = \"wattle:messaging\"\nsubjects = [\">\"]";

    const DATABASE: &str = "\n[provider.shop]\ncontract = \"wattle:sql\"";
    const OUTBOX: &str = "outbox = \"shop\"";

    fn written(provider: &str, keys: &str) -> Result<String, String> {
        let text = format!("app = \"shop\"\n[provider.sales]\n{provider}\n{keys}{DATABASE}");
        let parsed = Manifest::parse("app.toml", &text);
        parsed.map(|manifest| manifest.to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn the_limits_of_a_queue_are_read_and_written() {
        for provider in [OWN, "contract = \"wattle:messaging\"\nbackend = \"mqtt\""] {
            for keys in [
                "keep = \"90d\"\nmax_messages = 1000000\nmax_size = \"2GiB\"\n",
                "keep = \"until-handled\"\nretain = \"30d\"\n",
            ] {
                let text = written(provider, &format!("{keys}{OUTBOX}")).unwrap();
                assert!(text.contains(keys), "{text}");
            }
        }
    }

    #[test]
    fn retaining_nothing_is_a_word_or_zero() {
        for none in ["none", "0", "0s", "0d"] {
            let text = written(OWN, &format!("retain = \"{none}\"\n{OUTBOX}")).unwrap();
            assert!(text.contains("retain = \"none\"\n"), "{text}");
        }
    }

    #[test]
    fn invalid_limits_are_reported_with_their_position() {
        for (provider, keys, expected) in [
            (OWN, "keep = \"forever\"", "app.toml:5:8: expected a time such as"),
            (OWN, "keep = \"0\"", "or \"until-handled\""),
            (OWN, "retain = \"forever\"", "app.toml:5:10: expected a time such as"),
            (OWN, "retain = \"7\"", "or \"none\""),
            (OWN, "retain = \"3661d\"", "at most 3660d"),
            ("contract = \"wattle:sql\"", "retain = \"1d\"", "`wattle:sql` has no `retain`"),
            (OWN, "max_messages = 0", "expected 1 to 10000000 messages"),
            (OWN, "max_size = \"0\"", "at least 1B"),
            ("contract = \"wasi:keyvalue\"", "keep = \"1d\"", "`wasi:keyvalue` has no `keep`"),
        ] {
            let error = written(provider, keys).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}

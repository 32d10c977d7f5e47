//! Parses and writes `history` and `copies` of a provider.

use std::fmt::{self, Write as _};

use super::parse::{Names, parsed, selector};
use super::position::{ManifestError, Text};
use super::quantities::parse_millis;
use super::queue_limits::MAX_KEEP;
use super::quoted;
use super::raw::{RawCopies, RawHistory, RawManifest, RawProvider, RawSelector};
use super::spanned::Spanned;
use crate::id::{LabelSelector, LocalName};
use crate::quantity::format_millis;
use crate::record::{FollowerSpec, HistorySpec, ProviderKind};

const DEFAULT_KEEP_MILLIS: u64 = 30 * 24 * 3600 * 1000;

pub(super) fn parse(
    at: Text<'_>,
    raw: &RawProvider,
    kind: &ProviderKind,
) -> Result<Option<Box<FollowerSpec>>, ManifestError> {
    let spec = FollowerSpec {
        history: raw.history.as_ref().map(|one| history(at, one, kind)).transpose()?,
        copies: raw.copies.as_ref().map(|one| copies(at, one, raw, kind)).transpose()?,
    };
    Ok((spec != FollowerSpec::default()).then(|| Box::new(spec)))
}

fn history(
    at: Text<'_>,
    raw: &RawHistory,
    kind: &ProviderKind,
) -> Result<HistorySpec, ManifestError> {
    if !kind.is_stateful() {
        let why = "only embedded key-value, SQL and blob stores have `history`";
        return Err(at.error(raw.on.span(), why));
    }
    let keep_millis = match &raw.keep {
        Some(text) => parse_millis(text.get_ref(), MAX_KEEP)
            .map_err(|why| at.error(text.span(), why.to_string()))?,
        None => DEFAULT_KEEP_MILLIS,
    };
    let to = raw.to.as_ref().map(|name| parsed(at, name)).transpose()?;
    Ok(HistorySpec { keep_millis, on: nodes(at, &raw.on)?, to })
}

fn copies(
    at: Text<'_>,
    raw: &RawCopies,
    provider: &RawProvider,
    kind: &ProviderKind,
) -> Result<LabelSelector, ManifestError> {
    let why = if !kind.is_stateful() || !kind.is_sql() {
        "only embedded SQL stores have `copies`; for keys and blobs, use replicas = \"all\""
    } else if provider.on.is_empty() {
        "`copies` requires `on`, with the labels of the nodes that may write, such as { cell = \"hq\" }"
    } else {
        return nodes(at, &raw.on);
    };
    Err(at.error(raw.on.span(), why))
}

fn nodes(at: Text<'_>, on: &Spanned<RawSelector>) -> Result<LabelSelector, ManifestError> {
    if on.get_ref().is_empty() {
        return Err(
            at.error(on.span(), "expected the labels of some nodes, such as { cell = \"hq\" }")
        );
    }
    selector(at, on.get_ref())
}

/// Checks `to` of each history.
pub(super) fn check(names: &Names<'_>, raw: &RawManifest) -> Result<(), ManifestError> {
    for to in raw.provider.values().filter_map(|one| one.history.as_ref()?.to.as_ref()) {
        let name: LocalName = parsed(names.at, to)?;
        if !names
            .providers
            .get(&name)
            .is_some_and(|kind| kind.is_blob_store() && !kind.is_stateful())
        {
            let why = format!(
                "`{name}` is not an external blob provider of this app, such as one with backend = \"s3\"; \
                 without `to`, the history is on the disks of the nodes in `on`"
            );
            return Err(names.at.error(to.span(), why));
        }
    }
    Ok(())
}

pub(super) fn write(out: &mut String, spec: &FollowerSpec) -> fmt::Result {
    let on = |labels| {
        let mut line = String::new();
        super::write::selector(&mut line, "on", labels).map(|()| line.trim_end().to_owned())
    };
    if let Some(history) = &spec.history {
        let keep = format_millis(history.keep_millis);
        let to = history.to.as_ref().map(|to| format!(", to = {}", quoted(to.as_str())));
        writeln!(
            out,
            "history = {{ keep = \"{keep}\", {}{} }}",
            on(&history.on)?,
            to.unwrap_or_default()
        )?;
    }
    spec.copies.iter().try_for_each(|labels| writeln!(out, "copies = {{ {} }}", on(labels)?))
}

#[cfg(test)]
mod tests {
    use crate::manifest::Manifest;

    fn parse(contract: &str, settings: &str) -> Result<Manifest, String> {
        let text = format!(
            "app = 'a'\n[provider.s]\ncontract = '{contract}'\n{settings}\n\
             [provider.vault]\ncontract = 'wasi:blobstore'\nbackend = 's3'"
        );
        Manifest::parse("app.toml", &text).map_err(|error| error.to_string())
    }

    #[test]
    fn followers_are_written_as_they_were_read() {
        let settings = "on = { a = 'b' }\ncopies = { on = { c = ['d', 'e'] } }\n\
             history = { keep = '36h', on = { f = 'g' }, to = 'vault' }";
        let first = parse("wattle:sql", settings).unwrap();
        let second = Manifest::parse("app.toml", &first.to_string()).unwrap();
        let [first, second] =
            [first, second].map(|one| one.providers.into_values().next().unwrap().followers);
        assert_eq!(first, second);
        assert_eq!(first.unwrap().history.unwrap().keep_millis, 36 * 3_600_000);
    }

    #[test]
    fn followers_that_can_not_work_are_refused_with_the_reason() {
        for (contract, settings, part) in [
            (
                "wasi:keyvalue",
                "on = { a = 'b' }\ncopies = { on = { c = 'd' } }",
                "only embedded SQL",
            ),
            ("wattle:sql", "copies = { on = { c = 'd' } }", "requires `on`"),
            ("wattle:sql", "history = { on = {} }", "expected the labels"),
            ("wattle:sql", "history = { on = { a = 'b' }, to = 's' }", "not an external blob"),
            ("wasi:keyvalue", "backend = 'redis'\nhistory = { on = { a = 'b' } }", "only embedded"),
        ] {
            let why = parse(contract, settings).unwrap_err();
            assert!(why.contains(part), "{settings}: {why}");
        }
    }
}

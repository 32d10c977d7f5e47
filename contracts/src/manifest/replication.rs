//! Parses and writes `replicas`, `during_partition`, `spread` and `tiebreaker` of a provider.

use std::fmt::{self, Write as _};

use toml::Value;

use super::parse::{label, selector};
use super::position::{ManifestError, Text};
use super::quoted;
use super::raw::RawProvider;
use super::spanned::Spanned;
use crate::record::{ProviderKind, Replication, ReplicationMode};

const TWO_REPLICAS: &str = "two replicas can't tell a dead partner from a broken line, so choose what happens when one is \
     unreachable: `tiebreaker = { LABEL = \"VALUE\" }` adds a third voter on another node, so that the store fails over \
     by itself; `during_partition = \"majority\"` stops the store until both are back or you run `wattle store take-over`; \
     `during_partition = \"each-side\"` lets both go on and merge later (not for SQL)";

pub(super) fn parse(
    at: Text<'_>,
    raw: &RawProvider,
    kind: &ProviderKind,
) -> Result<Option<Box<Replication>>, ManifestError> {
    let keys = [
        ("replicas", raw.replicas.as_ref().map(Spanned::span)),
        ("during_partition", raw.during_partition.as_ref().map(Spanned::span)),
        ("spread", raw.spread.as_ref().map(Spanned::span)),
        ("tiebreaker", raw.tiebreaker.as_ref().map(Spanned::span)),
    ];
    let Some((key, place)) = keys.into_iter().find_map(|(key, place)| Some((key, place?))) else {
        return Ok(None);
    };
    if !kind.is_stateful() {
        let why = format!("only embedded key-value, SQL and blob stores have `{key}`");
        return Err(at.error(place, why));
    }
    let Some(count) = &raw.replicas else {
        return Err(at.error(place, format!("`{key}` requires `replicas`, such as replicas = 3")));
    };
    let replicas = replicas(at, count)?;
    let mode = match &raw.during_partition {
        None if replicas == 2 && raw.tiebreaker.is_none() => {
            return Err(at.error(count.span(), TWO_REPLICAS));
        }
        None => ReplicationMode::Majority,
        Some(text) => mode(at, text, kind)?,
    };
    if replicas == Replication::ALL && mode == ReplicationMode::Majority {
        let why = "replicas = \"all\" requires during_partition = \"each-side\": a majority needs a fixed number";
        return Err(at.error(count.span(), why));
    }
    let tiebreaker = match &raw.tiebreaker {
        None => None,
        Some(labels) => {
            let why = if mode == ReplicationMode::EachSide {
                "an each-side store has no votes, and needs no tiebreaker"
            } else if replicas % 2 == 1 {
                "only an even number of replicas can have a tie: remove `tiebreaker`"
            } else if labels.get_ref().is_empty() {
                "expected the labels of the tiebreaker's node, such as { cell = \"hq\" }"
            } else {
                ""
            };
            if !why.is_empty() {
                return Err(at.error(labels.span(), why));
            }
            Some(selector(at, labels.get_ref())?)
        }
    };
    let spread = raw.spread.as_ref().map(|key| label(at, key)).transpose()?;
    Ok(Some(Box::new(Replication { replicas, mode, spread, tiebreaker, is_implied: false })))
}

fn replicas(at: Text<'_>, value: &Spanned<Value>) -> Result<u32, ManifestError> {
    let most = Replication::MAX_REPLICAS;
    let count = match value.get_ref() {
        Value::Integer(count) => u32::try_from(*count).ok().filter(|it| (1..=most).contains(it)),
        Value::String(text) if text == "all" => Some(Replication::ALL),
        _ => None,
    };
    let why = || format!("expected a number of replicas from 1 to {most}, or \"all\"");
    count.ok_or_else(|| at.error(value.span(), why()))
}

fn mode(
    at: Text<'_>,
    text: &Spanned<String>,
    kind: &ProviderKind,
) -> Result<ReplicationMode, ManifestError> {
    let why = match text.get_ref().as_str() {
        "majority" => return Ok(ReplicationMode::Majority),
        "each-side" if !kind.is_sql() => return Ok(ReplicationMode::EachSide),
        "each-side" => {
            "SQL databases can't be merged: use \"majority\", with `per` for a database at each site"
        }
        _ => "expected \"majority\" or \"each-side\"",
    };
    Err(at.error(text.span(), why))
}

pub(super) fn write(out: &mut String, replication: &Replication) -> fmt::Result {
    match replication.replicas {
        Replication::ALL => writeln!(out, "replicas = \"all\"")?,
        count => writeln!(out, "replicas = {count}")?,
    }
    writeln!(out, "during_partition = \"{}\"", replication.mode)?;
    if let Some(key) = &replication.spread {
        writeln!(out, "spread = {}", quoted(key))?;
    }
    let mut tiebreaker = replication.tiebreaker.iter();
    tiebreaker.try_for_each(|labels| super::write::selector(out, "tiebreaker", labels))
}

#[cfg(test)]
mod tests {
    use crate::manifest::Manifest;

    fn parse(contract: &str, settings: &str) -> Result<Manifest, String> {
        let text = format!("app = \"a\"\n[provider.s]\ncontract = \"{contract}\"\n{settings}");
        Manifest::parse("app.toml", &text).map_err(|error| error.to_string())
    }

    #[test]
    fn replication_is_written_as_it_was_read() {
        for settings in [
            "replicas = 3\nspread = \"rack\"",
            "replicas = 2\ntiebreaker = { cell = \"hq\" }",
            "replicas = 2\nduring_partition = \"majority\"",
            "replicas = \"all\"\nduring_partition = \"each-side\"",
        ] {
            let first = parse("wasi:keyvalue", settings).unwrap();
            let second = Manifest::parse("app.toml", &first.to_string()).unwrap();
            let [first, second] =
                [first, second].map(|one| one.providers.into_values().next().unwrap().replication);
            assert!(first.is_some() && first == second, "{settings}");
        }
    }

    #[test]
    fn an_office_copy_is_written_as_it_was_read() {
        let text = parse("wattle:sql", "office_copy = true").unwrap().to_string();
        let read = Manifest::parse("app.toml", &text).unwrap();
        assert!(read.providers.into_values().next().unwrap().office_copy);
    }

    #[test]
    fn settings_that_can_not_work_are_refused_with_the_reason() {
        for (contract, settings, part) in [
            ("wattle:sql", "replicas = 2", "wattle store take-over"),
            ("wattle:sql", "replicas = 3\nduring_partition = \"each-side\"", "can't be merged"),
            ("wasi:keyvalue", "replicas = \"all\"", "requires during_partition"),
            ("wasi:keyvalue", "replicas = 8", "from 1 to 7"),
            ("wasi:keyvalue", "replicas = 3\ntiebreaker = { a = \"b\" }", "even number"),
            ("wasi:keyvalue", "replicas = 2\ntiebreaker = {}", "expected the labels"),
            ("wasi:keyvalue", "backend = \"redis\"\noffice_copy = true", "only embedded"),
            ("wasi:keyvalue", "spread = \"rack\"", "requires `replicas`"),
            ("wasi:keyvalue", "backend = \"redis\"\nreplicas = 3", "only embedded"),
        ] {
            let why = parse(contract, settings).unwrap_err();
            assert!(why.contains(part), "{settings}: {why}");
        }
    }
}

//! Parses `writers` of a provider, and refuses the placements in which another node could change the store.

use super::parse::selector;
use super::position::{ManifestError, Text};
use super::raw::RawProvider;
use crate::id::LabelSelector;
use crate::record::{ProviderKind, Replication, ReplicationMode};

/// The reason why a provider can't have these `writers`.
#[derive(Debug, thiserror::Error)]
enum Unenforceable {
    #[error(
        "only embedded key-value, SQL and blob stores have `writers`; a server has its own permissions"
    )]
    NotEmbedded,
    #[error("expected the labels of the nodes that may write, such as {{ cell = \"hq\" }}")]
    Empty,
    #[error(
        "a node that serves this store can change it, so `on` must select only `writers`: give `on` the same labels. \
         Other nodes then read over the network, or locally with {0}"
    )]
    Server(&'static str),
    #[error(
        "a tiebreaker can become the store's leader, so `tiebreaker` must select only `writers`"
    )]
    Tiebreaker,
    #[error("`on` selects none of the `writers`, so no replica could be changed")]
    NoReplica,
    #[error(
        "none of the replicas might be on a writer: set replicas = \"all\", or let `on` select only `writers`"
    )]
    FewReplicas,
    #[error(
        "each value of `{0}` has its own store, and some would have no writer: remove `{0}` from `writers`"
    )]
    SiteWithout(String),
}

pub(super) fn parse(
    at: Text<'_>,
    raw: &RawProvider,
    kind: &ProviderKind,
    replication: Option<&Replication>,
) -> Result<Option<LabelSelector>, ManifestError> {
    let Some(labels) = &raw.writers else { return Ok(None) };
    let writers = selector(at, labels.get_ref())?;
    let on = selector(at, &raw.on)?;
    let per = raw.per.as_ref().map(|label| label.get_ref().as_str());

    let checked = match replication {
        _ if !kind.is_stateful() => Err(Unenforceable::NotEmbedded),
        _ if writers.is_empty() => Err(Unenforceable::Empty),
        Some(one) if one.mode == ReplicationMode::EachSide => {
            check_each_side(&writers, &on, per, one.replicas)
        }
        _ => check_servers(&writers, &on, kind, replication.and_then(|it| it.tiebreaker.as_ref())),
    };
    checked.map_err(|why| at.error(labels.span(), why.to_string()))?;
    Ok(Some(writers))
}

/// A home or a leader decides alone what the store contains.
fn check_servers(
    writers: &LabelSelector,
    on: &LabelSelector,
    kind: &ProviderKind,
    tiebreaker: Option<&LabelSelector>,
) -> Result<(), Unenforceable> {
    if !writers.includes(on) {
        return Err(Unenforceable::Server(if kind.is_sql() {
            "copies = { on = { LABEL = \"VALUE\" } }"
        } else {
            "replicas = \"all\" and during_partition = \"each-side\", which allow any `on` (`copies` are for SQL)"
        }));
    }

    if tiebreaker.is_some_and(|labels| !writers.includes(labels)) {
        return Err(Unenforceable::Tiebreaker);
    }
    Ok(())
}

/// Each instance needs a replica on a writer.
fn check_each_side(
    writers: &LabelSelector,
    on: &LabelSelector,
    per: Option<&str>,
    replicas: u32,
) -> Result<(), Unenforceable> {
    if !writers.overlaps(on) {
        return Err(Unenforceable::NoReplica);
    }
    if replicas != Replication::ALL && !writers.includes(on) {
        return Err(Unenforceable::FewReplicas);
    }

    match per.filter(|label| on.and(writers).values(label) != on.values(label)) {
        Some(label) => Err(Unenforceable::SiteWithout(label.into())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use crate::manifest::{Manifest, ManifestError};

    const EVERYWHERE: &str = "replicas = 'all'\nduring_partition = 'each-side'";

    fn parse(contract: &str, settings: &str) -> Result<Manifest, ManifestError> {
        let text = format!(
            "app = 'a'\n[provider.s]\ncontract = '{contract}'\nwriters = {{ cell = ['hq', 'dc'] }}\n{settings}"
        );
        Manifest::parse("app.toml", &text)
    }

    #[test]
    fn writers_are_written_as_they_were_read() {
        for settings in [EVERYWHERE, "on = { cell = 'hq', disk = 'ssd' }\nreplicas = 3"] {
            let first = parse("wasi:keyvalue", settings).unwrap();
            let second = Manifest::parse("app.toml", &first.to_string()).unwrap();
            let [first, second] =
                [first, second].map(|one| one.providers.into_values().next().unwrap().writers);
            assert!(first.is_some() && first == second, "{settings}");
        }
    }

    #[test]
    fn writers_that_can_not_be_enforced_are_refused_with_the_reason() {
        let elsewhere = format!("{EVERYWHERE}\non = {{ cell = 'north' }}");
        let per_site = format!("{EVERYWHERE}\nper = 'cell'");
        let tie = "on = { cell = 'hq' }\nreplicas = 2\ntiebreaker = { cell = 'north' }";
        for (contract, settings, part) in [
            ("wattle:sql", "", "copies = "),
            ("wattle:sql", tie, "`tiebreaker` must"),
            ("wasi:blobstore", "on = { cell = ['hq', 'north'] }", "`on` must"),
            ("wasi:keyvalue", "backend = 'redis'", "only embedded"),
            (
                "wasi:keyvalue",
                "replicas = 2\nduring_partition = 'each-side'",
                "none of the replicas",
            ),
            ("wasi:keyvalue", elsewhere.as_str(), "selects none"),
            ("wasi:keyvalue", per_site.as_str(), "no writer"),
        ] {
            let why = parse(contract, settings).unwrap_err().to_string();
            assert!(why.contains(part), "{settings}: {why}");
        }
    }
}

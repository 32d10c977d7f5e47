//! A grant as patterns by resource kind, so that an older node can detect a kind that it does not know.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::id::{IdError, SubjectPattern};
use crate::record::Grant;

#[derive(Serialize, Deserialize)]
pub(super) struct OpenGrant {
    functions: Vec<String>,
    /// The patterns for each resource kind.
    resources: BTreeMap<String, Vec<String>>,
    calls_per_second: Option<u32>,
    bytes_per_second: Option<u64>,
    bytes_per_call: Option<u64>,
}

impl From<Grant> for OpenGrant {
    fn from(grant: Grant) -> Self {
        let Grant {
            functions,
            buckets,
            keys,
            hosts,
            methods,
            subjects,
            calls_per_second,
            bytes_per_second,
            bytes_per_call,
            databases,
            containers,
            unknown: _,
        } = grant;
        let keys = keys.into_iter().map(|prefix| prefix + "*").collect();
        let subjects = subjects.iter().map(ToString::to_string).collect();
        let resources = [
            ("bucket", buckets),
            ("key", keys),
            ("host", hosts),
            ("method", methods),
            ("subject", subjects),
            ("database", databases),
            ("container", containers),
        ];
        let resources = resources.into_iter().filter(|(_, patterns)| !patterns.is_empty());
        let resources = resources.map(|(kind, patterns)| (kind.to_owned(), patterns)).collect();
        Self { functions, resources, calls_per_second, bytes_per_second, bytes_per_call }
    }
}

impl TryFrom<OpenGrant> for Grant {
    type Error = IdError;

    fn try_from(open: OpenGrant) -> Result<Self, IdError> {
        let OpenGrant { functions, resources, calls_per_second, bytes_per_second, bytes_per_call } =
            open;
        let mut grant =
            Grant { functions, calls_per_second, bytes_per_second, bytes_per_call, ..Grant::ALL };
        for (kind, patterns) in resources {
            match kind.as_str() {
                "bucket" => grant.buckets = patterns,
                "key" if patterns.iter().all(|pattern| pattern.ends_with('*')) => {
                    let prefix = |pattern: &String| pattern.strip_suffix('*').map(str::to_owned);
                    grant.keys = patterns.iter().filter_map(prefix).collect();
                }
                "host" => grant.hosts = patterns,
                "method" => grant.methods = patterns,
                "database" => grant.databases = patterns,
                "container" => grant.containers = patterns,
                "subject" => {
                    let subjects = patterns.iter().map(|pattern| pattern.parse::<SubjectPattern>());
                    grant.subjects = subjects.collect::<Result<_, _>>()?;
                }
                _ => grant.unknown.push(kind),
            }
        }
        Ok(grant)
    }
}

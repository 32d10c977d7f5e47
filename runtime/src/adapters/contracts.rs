//! The contracts behind adapted interfaces, to which links, grants and publisher rules apply.

use wattle_contracts::id::ContractId;

use super::BuiltInAdapters;
use super::types::CRON_HANDLER;
use crate::component::{Function, Interface};

/// An interface of the node, and its functions that adapters use.
type Used = (&'static str, &'static [&'static str]);

const STORE: Used = (
    "wasi:keyvalue/store@0.2.0-draft",
    &[
        "open",
        "[method]bucket.get",
        "[method]bucket.set",
        "[method]bucket.delete",
        "[method]bucket.exists",
        "[method]bucket.list-keys",
    ],
);
const ATOMICS: Used = ("wasi:keyvalue/atomics@0.2.0-draft", &["increment"]);
const BATCH: Used = ("wasi:keyvalue/batch@0.2.0-draft", &["get-many", "set-many", "delete-many"]);
const CONFIG: Used = ("wasi:config/store@0.2.0-rc.1", &["get", "get-all"]);
const SECRETS: Used = ("wattle:secrets/store@0.1.0", &["get"]);
const PRODUCER: Used = ("wattle:messaging/producer@0.1.0", &["publish", "publish-durable"]);
pub(super) const MODELS: Used = ("wattle:inference/models@0.1.0", &["embed", "generate"]);
const DATABASE: Used = (
    "wattle:sql/database@0.1.0",
    &[
        "[static]connection.open",
        "[method]connection.query",
        "[method]connection.execute",
        "[method]connection.begin",
        "[method]transaction.query",
        "[method]transaction.execute",
        "[static]transaction.commit",
        "[static]transaction.roll-back",
    ],
);
const MESSAGE_HANDLER: Used = ("wattle:messaging/incoming-handler@0.1.0", &["handle"]);
const TIMER_HANDLER: Used = ("wattle:timers/handler@0.1.0", &["handle"]);

impl BuiltInAdapters {
    /// Replaces the adapted ones of a component's `imports` with the interfaces that serve them.
    pub(crate) fn replace_imports(&self, imports: &mut Vec<Interface>) {
        let adapted: Vec<_> = imports.extract_if(.., |one| self.serve(&one.contract)).collect();
        // An interface without functions only names types.
        for import in adapted.iter().filter(|import| !import.functions.is_empty()) {
            behind(&import.contract).iter().for_each(|used| merge(imports, *used));
        }
    }

    /// The contracts that serve `import`: itself, unless it is adapted.
    pub(crate) fn contracts_of(&self, import: ContractId) -> Vec<ContractId> {
        if !self.serve(&import) {
            return vec![import];
        }
        behind(&import).iter().filter_map(|(name, _)| name.parse().ok()).collect()
    }

    /// Adds to `exports` the handlers that the component's exports with these `names` stand for.
    pub(crate) fn add_handlers<'a>(
        &self,
        names: impl Iterator<Item = &'a str>,
        exports: &mut Vec<Interface>,
    ) {
        for name in names.filter(|name| self.0.iter().any(|one| one.calls(name))) {
            merge(exports, if name == CRON_HANDLER { TIMER_HANDLER } else { MESSAGE_HANDLER });
        }
    }
}

fn behind(import: &ContractId) -> &'static [Used] {
    match (import.package(), import.interface().unwrap_or_default()) {
        ("keyvalue", "store") | (_, "key-value") => &[STORE],
        ("keyvalue", "atomics") => &[STORE, ATOMICS],
        ("keyvalue", "batch") => &[STORE, BATCH],
        ("config", _) => &[CONFIG],
        ("secrets", _) => &[SECRETS],
        ("messaging", _) | (_, "mqtt") => &[PRODUCER],
        ("postgres", _) | (_, "postgres" | "sqlite") => &[DATABASE],
        (_, "llm") => &[MODELS],
        (_, "redis") => &[PRODUCER, STORE, ATOMICS, BATCH],
        (_, "variables") => &[CONFIG, SECRETS],
        _ => &[],
    }
}

/// Adds the interface, or those of its functions that are missing.
fn merge(all: &mut Vec<Interface>, (name, functions): Used) {
    let Ok(contract) = name.parse::<ContractId>() else { return };
    if !all.iter().any(|one| one.contract == contract) {
        let resources = matches!(contract.package(), "keyvalue" | "sql");
        all.push(Interface { contract: contract.clone(), functions: Vec::new(), resources });
    }
    let Some(interface) = all.iter_mut().find(|one| one.contract == contract) else { return };
    for &name in functions {
        if !interface.functions.iter().any(|function| function.name == name) {
            interface.functions.push(Function { name: name.into(), signature: String::new() });
        }
    }
}

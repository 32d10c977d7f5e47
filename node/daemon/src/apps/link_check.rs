//! Link validation: the source imports the contract, the target exports what is imported, and the named functions
//! exist. The checks use only the records, which every node has.

use wattle_contracts::id::{ComponentId, ContractId, LocalName};
use wattle_contracts::message::REQUEST_FUNCTION;
use wattle_contracts::record::{ComponentSpec, ImportSpec, LinkOptions, plain};
use wattle_node_providers::http::http_message::OUTGOING;
use wattle_runtime::{Component, Interface, is_host_contract};

/// The interface for outgoing HTTP in WASI 0.3.
const CLIENT: &str = "wasi:http/client";

/// A link that does not fit its source or its target. `all` lists the alternatives.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkMismatch {
    /// The source does not import the contract.
    #[error("`{from}` does not import `{contract}`; its linkable imports are {all}")]
    NotImported { from: String, contract: String, all: String },
    /// The target lacks interfaces that the source imports.
    #[error("`{to}` does not export {missing}, which `{from}` imports; it exports {all}")]
    NotExported { from: String, to: String, missing: String, all: String },
    /// An idempotent function is not imported.
    #[error(
        "`idempotent` names `{name}`, but `{from}` imports no such function from `{contract}`; it \
         has {all}"
    )]
    UnknownIdempotent { from: String, contract: String, name: String, all: String },
    /// A granted function is not exported.
    #[error(
        "its link of `{contract}` grants the function `{name}`, but `{to}` exports no such \
         function; it has {all}"
    )]
    UnknownGranted { to: String, contract: String, name: String, all: String },
}

/// The imports of a component that need a link.
pub(crate) fn imports(component: &Component) -> Vec<ImportSpec> {
    // An interface without functions only names types: there is nothing to call.
    let called =
        |import: &&Interface| !import.functions.is_empty() && !is_built_in(&import.contract);
    component.imports().iter().filter(called).map(linked).collect()
}

/// An import as links name it. Outgoing HTTP uses the same providers and grants in both versions of WASI.
fn linked(import: &Interface) -> ImportSpec {
    if import.contract.unversioned() == *"wattle:requests/requester" {
        let contract = ContractId::fixed("wattle", "messaging", "producer");
        return ImportSpec { contract, functions: vec![REQUEST_FUNCTION.into()] };
    }
    let functions = import.functions.iter().map(|function| function.name.clone());
    if import.contract.unversioned() == *"wattle:messaging/outbox" {
        let contract = ContractId::fixed("wattle", "messaging", "producer");
        return ImportSpec { contract, functions: functions.collect() };
    }
    let is_client = import.contract.unversioned().to_string() == CLIENT;
    if is_client {
        return ImportSpec { contract: OUTGOING.clone(), functions: vec!["handle".into()] };
    }
    ImportSpec { contract: import.contract.clone(), functions: functions.collect() }
}

/// Whether `contract` needs no link, and is recorded only because earlier releases lack it.
pub(crate) fn needs_no_link(contract: &ContractId) -> bool {
    let name = contract.unversioned();
    name == *"wattle:requests/responder"
        || name == *"wattle:messaging/delivery"
        || name == *"wattle:passwords/hashing"
}

/// The imports that a link of `contract` covers.
pub(crate) fn covered<'i>(imports: &'i [ImportSpec], contract: &ContractId) -> Vec<&'i ImportSpec> {
    let linked = imports.iter().filter(|import| !needs_no_link(&import.contract));
    linked.filter(|import| contract.covers(&import.contract)).collect()
}

/// Checks that `from` imports something that a link of `contract` covers.
pub(crate) fn check_source(
    from: &ComponentId,
    imports: &[ImportSpec],
    contract: &ContractId,
) -> Result<(), LinkMismatch> {
    let sends_requests =
        |import: &ContractId| contract.is_http_handler() && import.is_http_client();
    if imports.iter().any(|one| contract.covers(&one.contract) || sends_requests(&one.contract)) {
        return Ok(());
    }
    let all = listed(imports.iter().map(|import| import.contract.to_string()));
    Err(LinkMismatch::NotImported { from: from.to_string(), contract: contract.to_string(), all })
}

/// Whether the component `to` exports everything of `covered`, which `from` imports.
pub(crate) fn check_target(
    from: &ComponentId,
    covered: &[&ImportSpec],
    to: &ComponentId,
    target: &ComponentSpec,
) -> Result<(), LinkMismatch> {
    let has = |wanted: &ContractId| target.exports.iter().any(|export| export.serves(wanted));
    let denial: Vec<String> = covered
        .iter()
        .filter(|import| !has(&import.contract))
        .map(|import| import.contract.to_string())
        .collect();
    if denial.is_empty() {
        return Ok(());
    }
    let all = listed(target.exports.iter().map(ToString::to_string));
    let (from, to) = (from.to_string(), to.to_string());
    Err(LinkMismatch::NotExported { from, to, missing: listed(denial), all })
}

/// Whether each function that `options` names is one of `covered`, the interfaces of `contract`
/// that `from` imports.
pub(crate) fn check_functions(
    from: &ComponentId,
    contract: &ContractId,
    covered: &[&ImportSpec],
    options: &LinkOptions,
) -> Result<(), LinkMismatch> {
    let known = || covered.iter().flat_map(|import| &import.functions);
    let Some(name) = options.idempotent.iter().find(|name| !known().any(|other| other == *name))
    else {
        return Ok(());
    };
    let all = listed(known().cloned());
    let (from, contract) = (from.to_string(), contract.to_string());
    Err(LinkMismatch::UnknownIdempotent { from, contract, name: name.clone(), all })
}

/// Checks that the component `to` exports each function that a link of `contract` grants. (The source may know fewer:
/// functions that it does not call are stripped from it.)
pub(crate) fn check_granted(
    contract: &ContractId,
    to: &LocalName,
    exports: &[Interface],
    options: &LinkOptions,
) -> Result<(), LinkMismatch> {
    let is_expiry = |export: &ContractId| {
        contract.is_key_value() && export.package() == "keyvalue" && is_built_in(export)
    };
    let exports =
        || exports.iter().filter(|one| contract.covers(&one.contract) || is_expiry(&one.contract));
    let known = || exports().flat_map(|export| &export.functions).map(|f| plain(&f.name));
    let Some(name) = options.grant.functions.iter().find(|name| !known().any(|f| f == *name))
    else {
        return Ok(());
    };
    let all = listed(known().map(Into::into));
    let (to, contract) = (to.to_string(), contract.to_string());
    Err(LinkMismatch::UnknownGranted { to, contract, name: name.clone(), all })
}

fn listed(all: impl IntoIterator<Item = String>) -> String {
    let all: Vec<String> = all.into_iter().map(|text| format!("`{text}`")).collect();
    if all.is_empty() { "nothing".into() } else { all.join(", ") }
}

/// Whether every component gets this import without a link, because it reaches nothing outside the component.
pub(crate) fn is_built_in(contract: &ContractId) -> bool {
    match contract.namespace() {
        "wasi" => match contract.package() {
            "keyvalue" => false,
            "blobstore" | "http" => contract.interface() == Some("types"),
            _ => is_host_contract(contract),
        },
        // It reaches only the clients of the component's own app.
        "wattle" if contract.package() == "websocket" => is_host_contract(contract),
        // Secrets are put for one component by name, and expiry uses the link of its bucket.
        "wattle" => {
            matches!(contract.package(), "secrets" | "keyvalue") && is_host_contract(contract)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use wattle_runtime::Function;

    use super::*;
    use crate::apps::fixture;

    fn contract(text: &str) -> ContractId {
        text.parse().unwrap()
    }

    #[test]
    fn outgoing_http_uses_the_same_links_in_both_versions_of_wasi() {
        let import = |contract: &str, function: &str| {
            let function = Function { name: function.into(), signature: String::new() };
            let functions = vec![function];
            linked(&Interface { contract: contract.parse().unwrap(), functions, resources: true })
        };
        let link = contract("wasi:http/outgoing-handler@0.2.0");
        for (asked, function) in
            [("wasi:http/outgoing-handler@0.2.9", "handle"), ("wasi:http/client@0.3.0", "send")]
        {
            let import = import(asked, function);
            assert!(link.covers(&import.contract), "{import:?}");
            assert_eq!(import.functions, ["handle"]);
        }
        assert_eq!(import("a:b/client@0.3.0", "send").contract, contract("a:b/client@0.3.0"));
    }

    #[test]
    fn a_link_must_name_an_import_of_its_source_and_functions_of_that_import() {
        let import = |text: &str, functions: &[&str]| ImportSpec {
            contract: contract(text),
            functions: functions.iter().map(|name| (*name).to_string()).collect(),
        };
        let imports = [
            import("a:shop/price@1.2.0", &["get", "set"]),
            import("a:shop/stock@1.0.0", &["count"]),
        ];
        let from: ComponentId = "shop/basket".parse().unwrap();
        for fits in ["a:shop", "a:shop/price", "a:shop@1.0.0", "a:shop/price@1.9.0"] {
            check_source(&from, &imports, &contract(fits)).unwrap();
        }
        for other in ["a:shop/prices", "b:shop", "a:shop@2.0.0"] {
            let why = check_source(&from, &imports, &contract(other)).unwrap_err().to_string();
            assert!(
                why.contains(other) && why.contains("`a:shop/price@1.2.0`, `a:shop/s"),
                "{why}"
            );
        }
        let check = |link: &str, names: &[&str]| {
            let idempotent = names.iter().map(|name| (*name).to_string()).collect();
            let options = LinkOptions { idempotent, ..LinkOptions::default() };
            let link = contract(link);
            check_functions(&from, &link, &covered(&imports, &link), &options)
        };
        check("a:shop", &["get", "count"]).unwrap();
        check("a:shop/price", &["get", "set"]).unwrap();
        let why = check("a:shop/price", &["get", "count"]).unwrap_err().to_string();
        assert!(why.contains("names `count`") && why.contains("it has `get`, `set`"), "{why}");
    }

    #[test]
    fn a_target_has_everything_that_its_source_imports_along_the_link() {
        let import = |text: &str| ImportSpec { contract: contract(text), functions: Vec::new() };
        let imports = [import("a:shop/price@1.2.0"), import("a:shop/stock@1.0.0")];
        let target = |exports: &[&str]| ComponentSpec {
            exports: exports.iter().map(|text| contract(text)).collect(),
            ..fixture::component()
        };
        let (from, to) = ("shop/basket".parse().unwrap(), "shop/desk".parse().unwrap());
        let check = |link: &str, exports: &[&str]| {
            let covered = covered(&imports, &contract(link));
            check_target(&from, &covered, &to, &target(exports))
        };
        check("a:shop", &["a:shop/price@1.3.0", "a:shop/stock@1.0.0"]).unwrap();
        check("a:shop/price", &["a:shop/price@1.3.0"]).unwrap();
        for exports in [&["a:shop/price@1.3.0"][..], &["a:shop/price@1.3.0", "a:shop/stock@2.0.0"]]
        {
            let why = check("a:shop", exports).unwrap_err().to_string();
            assert!(why.contains("does not export `a:shop/stock@1.0.0`, which `shop/b"), "{why}");
        }
    }
}

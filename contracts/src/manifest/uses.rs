//! `uses`, the short form of links. A provider is linked by its contract when the manifest is parsed. A component
//! is linked by its interfaces, which only its file has.

use std::collections::{BTreeMap, BTreeSet};

use super::Manifest;
use super::parse::{Names, listed, parsed};
use super::position::ManifestError;
use super::raw::RawManifest;
use super::spanned::Spanned;
use crate::id::{ContractId, LinkName, LocalName};
use crate::record::{LinkOptions, LinkSpec, ProviderKind};

/// The interfaces of a component, as it is composed with its adapters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ComponentInterfaces {
    /// The interfaces that it imports.
    pub imports: Vec<ContractId>,
    /// The interfaces that it exports.
    pub exports: Vec<ContractId>,
}

/// An entry of `uses` that gives no link, or an ambiguous one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UsesError {
    /// The import has a link already.
    #[error(
        "`{from}` uses `{to}` for `{contract}`, which is already linked to `{other}`: leave `{to}` \
         out of `uses`. Several links for one import are [[link]] tables, each with a `name`"
    )]
    Ambiguous {
        /// The component with the `uses`.
        from: LocalName,
        /// The entry.
        to: LocalName,
        /// The import.
        contract: ContractId,
        /// The target of its other link.
        other: LocalName,
    },
    /// The two components have no interface in common.
    #[error("`{from}` uses `{to}`, but imports none of its interfaces; `{to}` exports {exports}")]
    NothingImported {
        /// The component with the `uses`.
        from: LocalName,
        /// The entry.
        to: LocalName,
        /// The interfaces of the used component, as text.
        exports: String,
    },
}

impl UsesError {
    /// The component in whose `uses` the error is.
    pub fn component(&self) -> &LocalName {
        let (Self::Ambiguous { from, .. } | Self::NothingImported { from, .. }) = self;
        from
    }
}

impl Manifest {
    /// The components whose interfaces [`Manifest::link_used`] needs.
    pub fn users_and_used(&self) -> BTreeSet<LocalName> {
        let users = self.components.iter().filter(|(_, component)| !component.uses.is_empty());
        users.flat_map(|(name, user)| user.uses.iter().chain([name])).cloned().collect()
    }

    /// Replaces the components in each `uses` by links: one for each interface that the user imports and the used
    /// component exports. If there is none, the link is for HTTP requests.
    pub fn link_used(
        &mut self,
        interfaces: &BTreeMap<LocalName, ComponentInterfaces>,
    ) -> Result<(), UsesError> {
        let none = ComponentInterfaces::default();
        let of = |name: &LocalName| interfaces.get(name).unwrap_or(&none);
        for (from, component) in &mut self.components {
            for to in std::mem::take(&mut component.uses) {
                let exports = &of(&to).exports;
                let is_exported = |import: &&ContractId| exports.iter().any(|e| e.serves(import));
                let contracts: BTreeSet<ContractId> =
                    of(from).imports.iter().filter(is_exported).map(linked_as).collect();
                if contracts.is_empty()
                    && of(from).imports.iter().any(ContractId::is_http_client)
                    && exports.iter().any(ContractId::is_http_handler)
                {
                    push_link(&mut self.links, LinkSpec::requests(from.clone(), to.clone()))?;
                } else if contracts.is_empty() {
                    let exports: Vec<String> = exports.iter().map(|e| format!("`{e}`")).collect();
                    let exports =
                        if exports.is_empty() { "none".into() } else { exports.join(", ") };
                    return Err(UsesError::NothingImported { from: from.clone(), to, exports });
                }
                for contract in contracts {
                    add_link(&mut self.links, from, contract, &to)?;
                }
            }
        }
        Ok(())
    }
}

/// The contract of the link for `import`. The interfaces of a store share resources, so they are linked together.
fn linked_as(import: &ContractId) -> ContractId {
    let store = ProviderKind::in_whose_place(import, false);
    store.and_then(|kind| kind.contract().parse().ok()).unwrap_or_else(|| import.unversioned())
}

fn add_link(
    links: &mut Vec<LinkSpec>,
    from: &LocalName,
    contract: ContractId,
    to: &LocalName,
) -> Result<(), UsesError> {
    let (from, to, name) = (from.clone(), to.clone(), LinkName::default());
    push_link(links, LinkSpec { from, contract, name, to, options: LinkOptions::default() })
}

fn push_link(links: &mut Vec<LinkSpec>, new: LinkSpec) -> Result<(), UsesError> {
    let competes = |link: &&LinkSpec| {
        (&link.from, &link.name) == (&new.from, &new.name)
            && (link.contract.covers(&new.contract) || new.contract.covers(&link.contract))
    };
    if let Some(other) = links.iter().find(competes) {
        let LinkSpec { from, to, contract, .. } = new;
        return Err(UsesError::Ambiguous { other: other.to.clone(), from, to, contract });
    }
    links.push(new);
    Ok(())
}

/// Adds a link for each provider in a `uses`. Returns the other entries, as pairs of a user and a component.
pub(super) fn link_providers(
    names: &Names<'_>,
    raw: &RawManifest,
    links: &mut Vec<LinkSpec>,
) -> Result<Vec<(LocalName, LocalName)>, ManifestError> {
    let (at, mut used) = (names.at, Vec::new());
    for (from, component) in &raw.component {
        let (from, mut seen): (LocalName, _) = (parsed(at, from)?, BTreeSet::new());
        for entry in &component.uses {
            let to: LocalName = parsed(at, entry)?;
            if !seen.insert(to.clone()) {
                return Err(at.error(entry.span(), format!("`{to}` is listed twice")));
            }
            if let Some(kind) = names.providers.get(&to) {
                let contract = parsed(at, &Spanned::new(entry.span(), kind.contract().into()))?;
                add_link(links, &from, contract, &to).map_err(|why| at.error(entry.span(), why))?;
            } else if names.components.contains(&to) {
                used.push((from.clone(), to));
            } else {
                let all = names.components.iter().copied().chain(names.providers.keys().copied());
                let message = format!(
                    "no component or provider is called `{to}`; the manifest declares {}",
                    listed(all)
                );
                return Err(at.error(entry.span(), message));
            }
        }
    }
    Ok(used)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHERS: &str = "[component.pricing]\nsource = \"pricing\"\n[component.cache]\nsource = \"cache\"\n\
        [provider.shop]\ncontract = \"wattle:sql\"\n[provider.books]\ncontract = \"wattle:sql\"\n\
        [provider.prices]\ncontract = \"wasi:keyvalue\"\n";

    fn parse(uses: &str) -> Result<Manifest, ManifestError> {
        let text =
            format!("app = \"a\"\n[component.till]\nsource = \"till\"\nuses = {uses}\n{OTHERS}");
        Manifest::parse("a.toml", &text)
    }

    /// The links of the till, which imports a price list and a store.
    fn links(uses: &str) -> Result<Vec<String>, String> {
        let contracts = |all: &[&str]| all.iter().map(|text| text.parse().unwrap()).collect();
        let of = |name: &str, imports: &[&str], exports: &[&str]| {
            let (imports, exports) = (contracts(imports), contracts(exports));
            (name.parse().unwrap(), ComponentInterfaces { imports, exports })
        };
        let store = ["wasi:keyvalue/store@0.2.0", "wasi:keyvalue/atomics@0.2.0"];
        let interfaces = [
            of("till", &["a:shop/price@1.0.0", "a:shop/tax@1.0.0", store[0], store[1]], &[]),
            of("pricing", &[], &["a:shop/price@1.2.0", "a:shop/tax@2.0.0", "a:shop/admin@1.0.0"]),
            of("cache", &[], &store),
        ];
        // Through its text, which keeps the components that are not linked yet.
        let mut manifest = Manifest::parse("a.toml", &parse(uses).unwrap().to_string()).unwrap();
        manifest.link_used(&interfaces.into()).map_err(|error| error.to_string())?;
        assert!(manifest.users_and_used().is_empty());
        Ok(manifest.links.iter().map(|link| format!("{} {}", link.contract, link.to)).collect())
    }

    #[test]
    fn a_provider_is_linked_by_its_contract_and_a_component_by_the_interfaces_in_common() {
        assert_eq!(
            links(r#"["pricing", "shop", "cache"]"#).unwrap(),
            ["wattle:sql shop", "a:shop/price pricing", "wasi:keyvalue cache"]
        );
        let error = links(r#"["cache", "prices"]"#).unwrap_err();
        assert!(error.contains("already linked to `prices`"), "{error}");
        let error = links(r#"["till"]"#).unwrap_err();
        assert!(error.contains("imports none of its interfaces"), "{error}");
    }

    #[test]
    fn an_unknown_or_ambiguous_entry_is_reported_with_its_position() {
        for (uses, part) in [
            (r#"["shop", "stock"]"#, "no component or provider is called `stock`"),
            (r#"["shop", "books"]"#, "already linked to `shop`"),
            (r#"["shop", "shop"]"#, "listed twice"),
        ] {
            let error = parse(uses).unwrap_err();
            assert_eq!((error.line, error.column), (4, 17), "{error}");
            assert!(error.message.contains(part), "{error}");
        }
    }
}

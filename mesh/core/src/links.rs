//! The link table: the targets of all imports, from the apps' links and from overrides.
//!
//! A link is identified by the importing component, the contract as it is written, and the link's
//! name. If an override and an app's link agree in all three, the override wins.
//!
//! An import uses the links with the most exact contract that covers it: one that names the
//! interface before one that names its package, and among these one that names a version before one
//! that names none, the highest version first. If several links with different names have that
//! contract, [`super::routing::draw_link`] chooses among them.
//!
//! The table is read on each call. A lookup hashes the component once and then does two binary
//! searches, so its cost hardly grows with the number of links, whether they belong to many
//! components or one. With 10,000 links of 1,000 components, `mesh/net/benches/links.rs` measured
//! 0.16 to 0.28 µs per lookup and a table of 6 MB; with as many links of a single component, 0.29
//! to 0.35 µs and 8 MB. Building the whole table took 7 to 16 ms. When an app changes, the links of
//! the other apps are shared with the previous table.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use wattle_contracts::id::{AppName, ComponentId, ContractId, LinkName};
use wattle_contracts::record::{App, Link, LinkKey, LinkOptions, LinkSpec, Version};

/// Every link of a mesh.
#[derive(Debug, Clone, Default)]
pub struct Links {
    /// By name.
    components: Vec<(ComponentId, Arc<[Import]>)>,
    /// The index of each component in `components`. Never iterated.
    places: HashMap<ComponentId, usize>,
}

/// One component's import of one contract, and its targets.
#[derive(Debug, Clone)]
pub struct Import {
    contract: ContractId,
    /// By name; never empty.
    targets: Vec<ImportTarget>,
}

/// A link from an import to its target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportTarget {
    /// The link's name.
    pub name: LinkName,
    /// The component or provider that serves it.
    pub to: ComponentId,
    /// The options for calls along it.
    pub options: Arc<LinkOptions>,
    /// The origin of the link.
    pub origin: Origin,
    /// The version of the record that it is from.
    pub version: Version,
    /// The target of the app's own link with this name, if this link overrides one.
    pub instead_of: Option<ComponentId>,
}

/// The source that declares a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Origin {
    /// The app that declares the component.
    Manifest,
    /// An override, which is a record of its own.
    Record,
}

impl Links {
    /// The links of `apps` and `records`, each with the version of its record.
    pub fn new<'a>(
        apps: impl IntoIterator<Item = (&'a App, Version)>,
        records: impl IntoIterator<Item = (&'a LinkKey, &'a Link, Version)>,
    ) -> Self {
        let mut targets = BTreeMap::new();
        for (app, version) in apps {
            for link in &app.links {
                let target = ImportTarget::of_app(app, link, version);
                targets.insert(key_of(app, link), target);
            }
        }
        for (key, link, version) in records {
            let beneath = targets.get(key).filter(|target| target.origin == Origin::Manifest);
            let instead_of = beneath.map(|target| target.to.clone());
            targets.insert(key.clone(), ImportTarget::of_record(key, link, version, instead_of));
        }
        let mut components = Vec::new();
        for (LinkKey { from, contract, .. }, target) in targets {
            push(&mut components, from, contract, target);
        }
        let sorted = |(component, mut imports): (_, Vec<Import>)| {
            imports.sort_by(Import::before);
            (component, imports.into())
        };
        Self::of(components.into_iter().map(sorted).collect())
    }

    fn of(components: Vec<(ComponentId, Arc<[Import]>)>) -> Self {
        let places = components.iter().enumerate().map(|(place, (id, _))| (id.clone(), place));
        Self { places: places.collect(), components }
    }

    /// A copy in which `others` replace the links of `apps`.
    pub fn with_replaced(&self, apps: &BTreeSet<AppName>, others: Self) -> Self {
        let kept = self.components.iter().filter(|(id, _)| !apps.contains(&id.app));
        let mut components: Vec<_> = kept.cloned().chain(others.components).collect();
        components.sort_by(|(one, _), (other, _)| one.cmp(other));
        Self::of(components)
    }

    /// The links for `from`'s import of `wanted`; `None` if there are none.
    pub fn get(&self, from: &ComponentId, wanted: &ContractId) -> Option<&Import> {
        let imports = self.imports(from);
        let interfaces = [wanted.interface(), None];
        // An import without an interface names a whole package, and needs only one lookup.
        let count = if wanted.interface().is_some() { 2 } else { 1 };
        interfaces.into_iter().take(count).find_map(|interface| {
            let place = (wanted.namespace(), wanted.package(), interface);
            let first = imports.partition_point(|import| import.place() < place);
            let alike = imports.iter().skip(first).take_while(|import| import.place() == place);
            alike.into_iter().find(|import| import.contract.covers(wanted))
        })
    }

    /// The contracts of `from`'s links that `contract` covers but that are more exact. Their calls
    /// don't use a link of `contract`.
    pub fn more_exact<'a>(
        &'a self,
        from: &ComponentId,
        contract: &'a ContractId,
    ) -> impl Iterator<Item = &'a ContractId> {
        let others = self.imports(from).iter().map(|import| &import.contract);
        let exactness =
            |contract: &ContractId| (contract.interface().is_some(), contract.version().is_some());
        let own = exactness(contract);
        others.filter(move |other| exactness(other) > own && contract.covers(other))
    }

    /// Every link: by component, then contract, then name.
    pub fn iter(&self) -> impl Iterator<Item = (&ComponentId, &ContractId, &ImportTarget)> {
        self.components.iter().flat_map(|(from, imports)| {
            imports.iter().flat_map(move |import| {
                import.targets.iter().map(move |target| (from, &import.contract, target))
            })
        })
    }

    /// Number of links.
    pub fn len(&self) -> usize {
        self.iter().count()
    }

    /// Whether there are no links.
    pub fn is_empty(&self) -> bool {
        self.components.is_empty()
    }

    fn imports(&self, from: &ComponentId) -> &[Import] {
        let place = self.places.get(from).and_then(|place| self.components.get(*place));
        place.map_or(&[], |(_, imports)| imports)
    }
}

impl Import {
    /// The contract, as the links write it.
    pub fn contract(&self) -> &ContractId {
        &self.contract
    }

    /// Its links, by name. There is at least one.
    pub fn targets(&self) -> &[ImportTarget] {
        &self.targets
    }

    /// Whether one of its links goes to `id`.
    pub fn goes_to(&self, id: &ComponentId) -> bool {
        self.targets.iter().any(|target| target.to == *id)
    }

    /// The link called `name`, else the one called `default`, else the first by name. For stateful
    /// targets, which must not change from one call to the next.
    pub fn named(&self, name: &str) -> Option<&ImportTarget> {
        let called = |name: &str| self.targets.iter().find(|target| target.name.as_str() == name);
        called(name).or_else(|| called(LinkName::DEFAULT)).or_else(|| self.targets.first())
    }

    fn place(&self) -> (&str, &str, Option<&str>) {
        (self.contract.namespace(), self.contract.package(), self.contract.interface())
    }

    /// The sort order of imports: by namespace, package and interface, then the highest version
    /// first.
    fn before(&self, other: &Self) -> Ordering {
        let versions = || other.contract.version().cmp(&self.contract.version());
        self.place().cmp(&other.place()).then_with(versions)
    }
}

impl ImportTarget {
    fn of_app(app: &App, link: &LinkSpec, version: Version) -> Self {
        Self {
            name: link.name.clone(),
            to: ComponentId::new(app.name.clone(), link.to.clone()),
            options: Arc::new(link.options.clone()),
            origin: Origin::Manifest,
            version,
            instead_of: None,
        }
    }

    fn of_record(
        key: &LinkKey,
        link: &Link,
        version: Version,
        instead_of: Option<ComponentId>,
    ) -> Self {
        Self {
            name: key.name.clone(),
            to: link.to.clone(),
            options: Arc::new(link.options.clone()),
            origin: Origin::Record,
            version,
            instead_of,
        }
    }
}

/// Appends a link. Links must be pushed in the order of their keys.
fn push(
    components: &mut Vec<(ComponentId, Vec<Import>)>,
    from: ComponentId,
    contract: ContractId,
    target: ImportTarget,
) {
    let imports = match components.last_mut() {
        Some((last, imports)) if *last == from => imports,
        _ => &mut components.push_mut((from, Vec::new())).1,
    };
    match imports.last_mut() {
        Some(import) if import.contract == contract => import.targets.push(target),
        _ => imports.push(Import { contract, targets: vec![target] }),
    }
}

fn key_of(app: &App, link: &LinkSpec) -> LinkKey {
    LinkKey {
        from: ComponentId::new(app.name.clone(), link.from.clone()),
        contract: link.contract.clone(),
        name: link.name.clone(),
    }
}

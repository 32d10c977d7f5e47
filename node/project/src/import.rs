//! Converts manifests of other systems to Wattle's format, and reports what has no equivalent.

mod outbound_host;
mod spin;
mod wadm;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use toml::Table;
use wattle_contracts::id::{ContractId, LinkName, LocalName};
use wattle_contracts::manifest::{
    Manifest, ManifestComponent, ManifestError, ManifestProvider, Text, as_toml, decode,
};
use wattle_contracts::record::{Grant, HttpRoute, LimitSpec, LinkOptions, LinkSpec, ProviderKind};
use wattle_contracts::redact::redact;

/// The longest name of an app or a component, in bytes.
const MAX_NAME: usize = 63;

/// A Wattle manifest converted from another system's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Imported {
    /// The manifest.
    pub manifest: Manifest,
    /// Notes on settings that have no equivalent, and on the remaining manual steps.
    pub notes: Vec<String>,
}

/// A manifest of another system that can't be converted.
#[derive(Debug, thiserror::Error)]
enum ImportError {
    /// A part of a wadm manifest has the wrong shape.
    #[error("{0}: {1}")]
    Unreadable(String, serde_json::Error),
    /// A name, contract or subject is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A name can't be converted.
    #[error("{what} `{text}` needs a name with letters from a to z: {why}")]
    Name { what: String, text: String, why: String },
    /// Two components get the same name.
    #[error("two components are called `{0}`")]
    DuplicateComponent(LocalName),
    /// A component has the name of a generated provider.
    #[error("the component `{0}` has the same name as the provider of {1}: rename it")]
    ProviderName(LocalName, String),
    /// There is no embedded blob store.
    #[error("nodes have no blob store")]
    NoBlobStore,
}

/// Reads the manifest of another system. `file` is its name in errors.
pub fn import(file: &str, bytes: &[u8]) -> Result<Imported, ManifestError> {
    let text = decode(file, bytes)?;
    let extension = Path::new(file).extension().map(|end| end.to_ascii_lowercase());
    let is_yaml = extension.is_some_and(|end| end == "yaml" || end == "yml");
    let mut imported = if is_yaml { of_yaml(file, &text) } else { of_toml(file, &as_toml(&text)) }?;
    // Parse the output again to normalize it; routes, for instance, have several spellings. Each route is parsed
    // alone, since a conflict between two is for the user to resolve in the new manifest.
    let routes = std::mem::take(&mut imported.manifest.http);
    let mut manifest = Manifest::parse(file, &imported.manifest.to_string())?;
    for route in routes {
        imported.manifest.http = vec![route];
        manifest.http.extend(Manifest::parse(file, &imported.manifest.to_string())?.http);
    }
    for route in &manifest.http {
        if let Some(first) = route.shadowed_by(&manifest.http) {
            imported.notes.push(format!(
                "component `{}`: its route `{}` is the same as that of `{}`, which `wattle apply` \
                 refuses: give one of them another `path` or `host`",
                route.component, route.path, first.component
            ));
        }
    }
    let notes = imported.notes.iter().map(|note| redact(note).into_owned()).collect();
    Ok(Imported { manifest, notes })
}

fn of_toml(file: &str, text: &str) -> Result<Imported, ManifestError> {
    let at = Text { file, text };
    let table: Table = toml::from_str(text)
        .map_err(|error| at.error(error.span().unwrap_or(0..0), error.message().trim()))?;
    let is_spin =
        ["spin_manifest_version", "spin_version"].iter().any(|key| table.contains_key(*key));
    if !is_spin {
        let message = "this is not a Spin manifest: it has no `spin_manifest_version`";
        return Err(at.error(0..0, message));
    }
    spin::import(table).map_err(|why| at.error(0..0, why))
}

fn of_yaml(file: &str, text: &str) -> Result<Imported, ManifestError> {
    let at = Text { file, text };
    let application = serde_saphyr::from_str(text).map_err(|error| {
        let place = error.location().map_or(0, |location| location.span().offset() as usize);
        at.error(place..place, error.without_snippet().to_string())
    })?;
    wadm::import(application).map_err(|why| at.error(0..0, why))
}

/// A manifest under conversion.
struct Draft {
    manifest: Manifest,
    notes: Vec<String>,
    /// The hosts that any of its components may send requests to.
    hosts: BTreeSet<String>,
}

impl Draft {
    fn new(app: &str) -> Result<Self, ImportError> {
        let mut notes = Vec::new();
        let app = named(app, "the app", &mut notes)?;
        let manifest = Manifest {
            app,
            components: Default::default(),
            providers: Default::default(),
            links: Vec::new(),
            http: Vec::new(),
            subscriptions: Vec::new(),
            bridges: Vec::new(),
            timers: Vec::new(),
            update: Default::default(),
        };
        Ok(Self { manifest, notes, hosts: BTreeSet::new() })
    }

    fn note(&mut self, about: impl Display, what: impl Display) {
        self.notes.push(format!("{about}: {what}"));
    }

    /// Adds a component whose file is at `wasm`.
    fn component(&mut self, name: &str, wasm: PathBuf) -> Result<LocalName, ImportError> {
        let name: LocalName = named(name, "a component", &mut self.notes)?;
        let component = ManifestComponent {
            wasm,
            position: (0, 0),
            source: None,
            build: None,
            adapters: Vec::new(),
            files: None,
            uses: Vec::new(),
            replicas: 1,
            range: None,
            spread: None,
            on: Default::default(),
            config: Default::default(),
            from_node: Default::default(),
            limits: LimitSpec::default(),
            per: None,
        };
        match self.manifest.components.insert(name.clone(), component) {
            None => Ok(name),
            Some(_) => Err(ImportError::DuplicateComponent(name)),
        }
    }

    /// Allows a component to send HTTP requests to these hosts.
    fn internet(&mut self, from: &LocalName, hosts: Vec<String>) -> Result<(), ImportError> {
        if hosts.is_empty() {
            return Ok(());
        }
        self.hosts.extend(hosts.iter().cloned());
        let kind = ProviderKind::HttpClient { hosts: self.hosts.iter().cloned().collect() };
        let grant = Grant { hosts, ..Grant::default() };
        self.link(from, LinkName::default(), "internet", kind, grant)
    }

    /// Gives a component these buckets of the app's store.
    fn buckets(&mut self, from: &LocalName, buckets: Vec<String>) -> Result<(), ImportError> {
        if buckets.is_empty() {
            return Ok(());
        }
        let grant = Grant { buckets, ..Grant::default() };
        self.link(from, LinkName::default(), "store", ProviderKind::KeyValue, grant)
    }

    /// Lets a component publish messages to the mesh.
    fn messages(&mut self, from: &LocalName) -> Result<(), ImportError> {
        let kind = ProviderKind::Messaging { subjects: vec![parsed(">")?] };
        self.link(from, LinkName::default(), "messages", kind, Grant::default())
    }

    /// Gives a component these SQL databases of the app.
    fn databases(&mut self, from: &LocalName, databases: Vec<String>) -> Result<(), ImportError> {
        let Some(kind) = ProviderKind::embedded("wattle:sql").filter(|_| !databases.is_empty())
        else {
            return Ok(());
        };
        let grant = Grant { databases, ..Grant::default() };
        self.link(from, LinkName::default(), "databases", kind, grant)
    }

    fn link(
        &mut self,
        from: &LocalName,
        name: LinkName,
        provider: &str,
        kind: ProviderKind,
        grant: Grant,
    ) -> Result<(), ImportError> {
        let contract: ContractId = parsed(kind.contract())?;
        let to: LocalName = parsed(provider)?;
        if self.manifest.components.contains_key(&to) {
            return Err(ImportError::ProviderName(to, contract.to_string()));
        }
        let provider = ManifestProvider::new(kind);
        self.manifest.providers.insert(to.clone(), provider);
        let options = LinkOptions { grant, ..LinkOptions::default() };
        self.manifest.links.push(LinkSpec { from: from.clone(), contract, name, to, options });
        Ok(())
    }

    fn route(&mut self, component: LocalName, path: String) {
        self.manifest.http.push(HttpRoute {
            host: None,
            path,
            component,
            on: Default::default(),
            is_pattern: false,
        });
    }

    fn finish(mut self) -> Imported {
        let mut told = BTreeSet::new();
        self.notes.retain(|note| told.insert(note.clone()));
        Imported { manifest: self.manifest, notes: self.notes }
    }
}

/// The local path for a remote component, to which the user has to download it.
fn download_path(name: &str) -> PathBuf {
    Path::new(name).with_extension("wasm")
}

fn parsed<T: FromStr<Err: Display>>(text: &str) -> Result<T, ImportError> {
    text.parse().map_err(|error: T::Err| ImportError::Invalid(error.to_string()))
}

/// Converts a name to Wattle's syntax: lower-case letters, digits and `-`.
fn named<T: FromStr<Err: Display>>(
    text: &str,
    what: &str,
    notes: &mut Vec<String>,
) -> Result<T, ImportError> {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let name: String = text.chars().map(plain).take(MAX_NAME).collect();
    let name = name.trim_matches('-').trim_start_matches(|c: char| !c.is_ascii_lowercase());
    if name != text {
        notes.push(format!("{what} `{text}` is renamed to `{name}`"));
    }
    parsed(name).map_err(|why| ImportError::Name {
        what: what.into(),
        text: text.into(),
        why: why.to_string(),
    })
}

//! A manifest under conversion.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use wattle_contracts::id::{LinkName, LocalName, SubjectPattern};
use wattle_contracts::manifest::{Manifest, ManifestComponent, ManifestProvider};
use wattle_contracts::record::{
    Grant, HttpRoute, LimitSpec, LinkOptions, LinkSpec, ProviderKind, SubscriptionSpec,
};

use super::{COPIES, FileCopies, ImportError, Imported, parsed};

/// The longest name of an app or a component, in bytes.
const MAX_NAME: usize = 63;

/// A manifest under conversion. Components are added first, so that providers get other names.
pub(super) struct Draft {
    pub(super) manifest: Manifest,
    /// The folder that the manifest's paths are relative to.
    pub(super) folder: PathBuf,
    pub(super) notes: Vec<String>,
    copies: BTreeMap<PathBuf, FileCopies>,
}

impl Draft {
    pub(super) fn new(app: &str, folder: &Path) -> Result<Self, ImportError> {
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
            private: false,
            gateway: None,
            timers: Vec::new(),
            site: Default::default(),
            update: Default::default(),
        };
        Ok(Self { manifest, folder: folder.into(), notes, copies: BTreeMap::new() })
    }

    /// Adds a note about a component or a provider.
    pub(super) fn note(&mut self, about: &LocalName, what: impl Display) {
        let kind =
            if self.manifest.providers.contains_key(about) { "provider" } else { "component" };
        self.notes.push(format!("{kind} `{about}`: {what}"));
    }

    /// Reports a secret that the user has to set.
    pub(super) fn note_secret(&mut self, of: &LocalName, secret: &str) {
        let app = &self.manifest.app;
        self.note(of, format!("`{secret}` is a secret: wattle secret put {app}/{of} {secret}"));
    }

    /// Reports the keys that were not converted, except those in `silent`, which don't affect how the app runs.
    pub(super) fn note_keys<V>(
        &mut self,
        of: impl Display,
        rest: &BTreeMap<String, V>,
        silent: &[&str],
    ) {
        for key in rest.keys().filter(|key| !silent.contains(&key.as_str())) {
            self.notes.push(format!("{of}: `{key}` is left out: the manifest has no equivalent"));
        }
    }

    /// Adds a component whose file is at `wasm`.
    pub(super) fn add_component(
        &mut self,
        name: &str,
        wasm: PathBuf,
    ) -> Result<LocalName, ImportError> {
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
            service: false,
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

    pub(super) fn component(
        &mut self,
        name: &LocalName,
    ) -> Result<&mut ManifestComponent, ImportError> {
        let component = self.manifest.components.get_mut(name);
        component.ok_or_else(|| ImportError::UnknownComponent(name.to_string()))
    }

    /// The new name of a component that has been added.
    pub(super) fn name_of(&mut self, original: &str) -> Result<LocalName, ImportError> {
        let name = named(original, "a component", &mut Vec::new())?;
        self.component(&name)?;
        Ok(name)
    }

    /// Declares a provider, or reuses an equivalent one of that name. A name that is taken gets a number.
    pub(super) fn provider(
        &mut self,
        name: &str,
        kind: ProviderKind,
    ) -> Result<LocalName, ImportError> {
        use ProviderKind::{HttpClient, Sockets};
        let mut number = 0;
        loop {
            number += 1;
            let name = numbered(name, number)?;
            if self.manifest.components.contains_key(&name) {
                continue;
            }
            let provider = self.manifest.providers.entry(name.clone());
            let provider = provider.or_insert_with(|| ManifestProvider::new(kind.clone()));
            match (&mut provider.kind, &kind) {
                (HttpClient { hosts }, HttpClient { hosts: more })
                | (Sockets { hosts }, Sockets { hosts: more }) => {
                    hosts.extend_from_slice(more);
                    hosts.sort();
                    hosts.dedup();
                }
                (existing, _) if *existing == kind => {}
                _ => continue,
            }
            return Ok(name);
        }
    }

    /// Declares a store in the mesh.
    pub(super) fn store(&mut self, name: &str, contract: &str) -> Result<LocalName, ImportError> {
        let kind = match contract {
            "wasi:keyvalue" => Some(ProviderKind::KeyValue),
            _ => ProviderKind::embedded(contract),
        };
        let name = self.provider(name, kind.ok_or(ImportError::NotEmbedded(contract.into()))?)?;
        self.note(&name, "it is a new store in the mesh: existing data is not copied");
        Ok(name)
    }

    /// Declares a provider of the mesh's own messages.
    pub(super) fn messages(&mut self, name: &str) -> Result<LocalName, ImportError> {
        let name = self.provider(name, ProviderKind::Messaging { subjects: vec![parsed(">")?] })?;
        self.note(
            &name,
            "it publishes to the mesh, on any subject: to use a broker, give it a `backend`",
        );
        Ok(name)
    }

    /// Links a component to a declared provider.
    pub(super) fn link(
        &mut self,
        from: &LocalName,
        to: LocalName,
        grant: Grant,
    ) -> Result<(), ImportError> {
        self.named_link(from, LinkName::default(), to, grant)
    }

    pub(super) fn named_link(
        &mut self,
        from: &LocalName,
        name: LinkName,
        to: LocalName,
        grant: Grant,
    ) -> Result<(), ImportError> {
        let provider = self.manifest.providers.get(&to);
        let contract = parsed(provider.map_or("", |provider| provider.kind.contract()))?;
        let options = LinkOptions { grant, ..LinkOptions::default() };
        self.add_link(LinkSpec { from: from.clone(), contract, name, to, options });
        Ok(())
    }

    /// Adds a link, unless the import has one of that name.
    pub(super) fn add_link(&mut self, link: LinkSpec) {
        let LinkSpec { from, contract, name, to, .. } = &link;
        let is_same = |other: &&LinkSpec| {
            (&other.from, &other.contract, &other.name) == (from, contract, name)
        };
        match self.manifest.links.iter().find(is_same).map(|other| other.to.clone()) {
            None => self.manifest.links.push(link),
            Some(other) if other == *to => {}
            Some(other) => self.note(
                from,
                format!(
                    "its link to `{to}` is left out: `{contract}` is already linked to `{other}`"
                ),
            ),
        }
    }

    /// Allows a component to send HTTP requests to these hosts.
    pub(super) fn internet(
        &mut self,
        from: &LocalName,
        hosts: BTreeSet<String>,
    ) -> Result<(), ImportError> {
        if hosts.is_empty() {
            return Ok(());
        }
        if hosts.contains("*") {
            self.note(
                from,
                "it may send requests to any host except the node's own machine: list those that \
                 it needs in `hosts`",
            );
        }
        let hosts = Vec::from_iter(hosts);
        let to = self.provider("internet", ProviderKind::HttpClient { hosts: hosts.clone() })?;
        self.link(from, to, Grant { hosts, ..Grant::default() })
    }

    /// Allows a component to open sockets to these hosts, each with its protocol: `tcp`, `udp` or `*`.
    pub(super) fn sockets(
        &mut self,
        from: &LocalName,
        allowed: Vec<(String, String)>,
    ) -> Result<(), ImportError> {
        let (hosts, protocols): (BTreeSet<_>, BTreeSet<_>) = allowed.into_iter().unzip();
        let functions = match protocols.len() {
            0 => return Ok(()),
            1 => protocols.into_iter().filter(|protocol| protocol != "*").collect(),
            _ => {
                self.note(from, "it may use both TCP and UDP with each of its socket hosts");
                Vec::new()
            }
        };
        let hosts = Vec::from_iter(hosts);
        let to = self.provider("sockets", ProviderKind::Sockets { hosts: hosts.clone() })?;
        self.link(from, to, Grant { hosts, functions, ..Grant::default() })
    }

    /// Routes a path, and all below it, to a component.
    pub(super) fn route(&mut self, component: &LocalName, host: Option<&str>, path: &str) {
        let (host, path, component) = (host.map(str::to_owned), path.into(), component.clone());
        self.manifest.http.push(HttpRoute {
            host,
            path,
            is_pattern: false,
            origins: Vec::new(),
            component,
            on: Default::default(),
        });
    }

    /// Subscribes a component to a subject, in a group of its own.
    pub(super) fn subscribe(
        &mut self,
        component: &LocalName,
        subject: &str,
    ) -> Result<(), ImportError> {
        let subject: SubjectPattern = match subject.parse() {
            Ok(subject) => subject,
            Err(why) => {
                self.note(component, format!("its subscription to `{subject}` is left out: {why}"));
                return Ok(());
            }
        };
        self.note(
            component,
            format!("it receives `{subject}` from the mesh, not from an external server"),
        );
        let all = &mut self.manifest.subscriptions;
        match all.iter_mut().find(|one| one.component == *component) {
            Some(one) if one.subjects.contains(&subject) => {}
            Some(one) => one.subjects.push(subject),
            None => {
                // Groups are shared by all apps of a mesh.
                let group = format!("{component}-{}", self.manifest.app);
                all.push(SubscriptionSpec {
                    component: component.clone(),
                    subjects: vec![subject],
                    group: named(&group, "a group", &mut Vec::new())?,
                    provider: None,
                    inbox: None,
                    retries: Default::default(),
                });
            }
        }
        Ok(())
    }

    /// Plans a folder of copies for a component or provider, and returns its path in the manifest.
    pub(super) fn copy(&mut self, owner: &LocalName, files: FileCopies, what: &str) -> PathBuf {
        let path = Path::new(COPIES).join(owner.as_str());
        let (folder, shown) = (self.folder.join(&path), path.display());
        if folder.exists() {
            self.note(
                owner,
                format!("{shown} exists and is used unchanged: delete it to copy {what} again"),
            );
        } else {
            self.note(owner, format!("{shown} has a copy of {what}: make further changes there"));
            self.copies.insert(folder, files);
        }
        path
    }

    pub(super) fn finish(mut self) -> Imported {
        let mut seen = BTreeSet::new();
        self.notes.retain(|note| seen.insert(note.clone()));
        Imported { manifest: self.manifest, notes: self.notes, copies: self.copies }
    }
}

/// `name` for the first of its kind, then `name-2` and so on.
pub(super) fn numbered(name: &str, number: usize) -> Result<LocalName, ImportError> {
    if number == 1 { parsed(name) } else { parsed(&format!("{name}-{number}")) }
}

/// The value of `wasm` for a wasmCloud image: a `file://` URL, or an OCI reference.
pub(super) fn image_location(image: &str) -> PathBuf {
    if let Some(file) = image.strip_prefix("file://") {
        return file.trim_start_matches("./").into();
    }
    let image = image.trim_start_matches("oci://");
    let registry = match image.split_once('/') {
        Some((first, _)) if first.contains(['.', ':']) || first == "localhost" => "",
        Some(_) => "docker.io/",
        None => "docker.io/library/",
    };
    format!("oci://{registry}{image}").into()
}

/// Converts a name to Wattle's syntax: lower-case letters, digits and `-`.
pub(super) fn named<T: FromStr<Err: Display>>(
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

//! Declares the providers, links and triggers of capabilities.

use std::path::Path;

use toml_edit::{Array, InlineTable, Table, value};
use wattle_contracts::id::{ContractId, LocalName};
use wattle_contracts::manifest::Manifest;

use super::toml_file::TomlFile;
use super::{AddError, Addition, Capability, Edits, uneditable};
use crate::Part;

const FIRST_MIGRATION: &str = include_str!("../../templates/add/001_init.sql");

/// Edits the manifest at `path`, and returns the result.
pub(super) fn edit(
    edits: &mut Edits,
    path: &Path,
    part: &Part,
    addition: &Addition,
) -> Result<Manifest, AddError> {
    let Addition { capabilities, hosts, provider, .. } = addition;
    if !hosts.is_empty() && !capabilities.iter().any(|capability| capability.has_hosts()) {
        return Err(AddError::Hosts);
    }
    if provider.is_some() && capabilities.iter().all(|capability| capability.provider().is_none()) {
        return Err(AddError::NoProvider);
    }
    let parse = |file: &TomlFile| {
        Manifest::parse("the edited manifest", &file.text()).map_err(|why| uneditable(path, why))
    };
    let file = TomlFile::read(edits, path)?;
    let mut editor = Editor {
        manifest: parse(&file)?,
        file,
        root: path.parent().unwrap_or(path),
        part,
        addition,
    };
    for capability in capabilities {
        let linked = editor.link_provider(edits, *capability, provider.as_ref())?;
        if let (Capability::Outbox, Some(messages)) = (capability, linked) {
            editor.link_outbox(edits, &messages)?;
        }
        editor.configure(*capability)?;
        editor.manifest = parse(&editor.file)?;
    }
    editor.file.save(edits);
    Ok(editor.manifest)
}

struct Editor<'a> {
    file: TomlFile,
    manifest: Manifest,
    root: &'a Path,
    part: &'a Part,
    addition: &'a Addition,
}

impl Editor<'_> {
    /// Links the provider of `capability`, if it has one, and returns its name.
    fn link_provider(
        &mut self,
        edits: &mut Edits,
        capability: Capability,
        named: Option<&LocalName>,
    ) -> Result<Option<String>, AddError> {
        let Some((default, contract)) = capability.provider() else { return Ok(None) };
        let component = &self.part.component;
        let link = self.manifest.links.iter().find(|link| {
            link.from == *component
                && named.is_none_or(|name| *name == link.to)
                && contract.parse::<ContractId>().is_ok_and(|id| id.covers(&link.contract))
        });
        let name =
            link.map(|link| &link.to).or(named).map_or(default.to_owned(), ToString::to_string);
        if link.is_none() {
            let existing = self.manifest.providers.iter().find(|(known, _)| known.as_str() == name);
            match existing {
                Some((_, provider)) if provider.kind.contract() == contract => {}
                None if self.file.get(&["component", &name]).is_none() => {
                    self.file.set(&["provider", &name], "contract", contract)?;
                    self.set_defaults(edits, capability, &name)?;
                }
                _ => return Err(AddError::NameTaken { name, contract }),
            }
            self.file.include(&["component", component.as_str()], "uses", &name)?;
        }
        if capability.has_hosts() {
            for host in &self.addition.hosts {
                self.file.include(&["provider", &name], "hosts", host)?;
            }
        }
        Ok(Some(name))
    }

    /// Links the database that is the outbox of the provider `messages`. Without one, the component's database becomes it.
    fn link_outbox(&mut self, edits: &mut Edits, messages: &str) -> Result<(), AddError> {
        let declared = self.file.get(&["provider", messages, "outbox"]);
        let declared: Option<LocalName> = declared.and_then(|name| name.as_str()?.parse().ok());
        match self.link_provider(edits, Capability::Sql, declared.as_ref())? {
            Some(name) if declared.is_none() => {
                self.file.set(&["provider", messages], "outbox", name)
            }
            _ => Ok(()),
        }
    }

    /// Completes the new provider `name`.
    fn set_defaults(
        &mut self,
        edits: &mut Edits,
        capability: Capability,
        name: &str,
    ) -> Result<(), AddError> {
        let table = &["provider", name];
        match capability {
            Capability::Sql => {
                let relative =
                    self.part.folder.strip_prefix(self.root).unwrap_or(Path::new("")).join(name);
                let folder = self.root.join(&relative);
                if folder.read_dir().into_iter().flatten().next().is_none() {
                    edits.set(&folder.join("001_init.sql"), FIRST_MIGRATION);
                }
                self.file.set(table, "migrations", relative.display().to_string())
            }
            Capability::Messages | Capability::Requests | Capability::Outbox => {
                self.file.set(table, "subjects", self.subjects())
            }
            _ if capability.has_hosts() && self.addition.hosts.is_empty() => Err(AddError::Hosts),
            _ => Ok(()),
        }
    }

    /// Adds the tables and keys that are not a provider's.
    fn configure(&mut self, capability: Capability) -> Result<(), AddError> {
        let (name, Manifest { timers, subscriptions, http, .. }) =
            (&self.part.component, &self.manifest);
        let mut table = Table::from_iter([("component", name.as_str())]);
        match capability {
            Capability::Timers if timers.iter().all(|timer| timer.component != *name) => {
                table.insert("every", value("1min"));
                self.file.append("timer", table)
            }
            Capability::Subscription if subscriptions.iter().all(|one| one.component != *name) => {
                table.insert("subjects", value(self.subjects()));
                // A group has one component.
                if !subscriptions.is_empty() {
                    table.insert("group", value(name.as_str()));
                }
                self.file.append("subscribe", table)
            }
            Capability::WebSockets if http.iter().all(|route| route.component != *name) => {
                table.insert("path", value(format!("/{name}")));
                self.file.append("http", table)
            }
            Capability::Config
                if self.file.get(&["component", name.as_str(), "config"]).is_none() =>
            {
                self.file.set(&["component", name.as_str()], "config", InlineTable::new())
            }
            _ => Ok(()),
        }
    }

    fn subjects(&self) -> Array {
        Array::from_iter([format!("{}.>", self.manifest.app)])
    }
}

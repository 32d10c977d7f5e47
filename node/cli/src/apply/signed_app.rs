//! An app as it is sent to a node: its manifest, and its components with their signatures.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::Bytes;
use http::Method;
use wattle_contracts::id::{ComponentId, Digest, LocalName};
use wattle_contracts::manifest::{
    MAX_TEXT_FILE, Manifest, ModelFolder, Process, as_toml, decode, is_url,
};
use wattle_contracts::record::{App, ProviderKind};
use wattle_contracts::wire::reasons::Reason;
use wattle_contracts::{artifact, wire};
use wattle_node_api::from_manifest::is_of_manifest;
use wattle_node_api::signing::Asked;
use wattle_node_api::{AppFiles, ApplyReply, ApplyRequest, ArtifactReply, Client, NodesReply};
use wattle_node_local::input::read_file;

use super::Changes;
use crate::site::flag::SiteFlag;
use crate::versions::{self, NOT_COUNTED};
use crate::{registry, sign};

/// A manifest with the components that it names.
pub(crate) struct SignedApp {
    /// The manifest's name in errors.
    file: String,
    /// The manifest as the operator wrote it.
    written: Manifest,
    /// The digests of its files.
    files: AppFiles,
    /// The signed files.
    signed: Vec<SignedFile>,
    /// The command that declares it, if that is known.
    command: Option<String>,
}

struct SignedFile {
    path: PathBuf,
    digest: Digest,
    bytes: Bytes,
}

impl SignedFile {
    /// Reads a file that a manifest in `folder` names. A URL in `named` is replaced with the downloaded file, so no
    /// node sees it.
    fn read(
        folder: &Path,
        named: &mut PathBuf,
        read: &dyn Fn(&Path) -> Result<Vec<u8>>,
    ) -> Result<Self> {
        let mut path = registry::locate(folder, named)?;
        let bytes = Bytes::from(read(&path)?);
        if is_url(named) {
            ensure!(
                !artifact::signers(&bytes)?.is_empty(),
                "{} is not signed: wattle deploy signs it with your key, or its publisher signs it \
                 before wattle component push",
                named.display()
            );
            std::mem::swap(&mut path, named);
        }
        Ok(Self { path, digest: Digest::of(&bytes), bytes })
    }
}

impl SignedApp {
    /// Reads a manifest with its components, their adapters, and the programs, models and migrations of its providers. Each file
    /// is passed to `signed`, along with its component or provider, and whether it is built in this project.
    pub(crate) fn read(
        path: &Path,
        signed: impl Fn(&ComponentId, bool, Vec<u8>) -> Result<Vec<u8>>,
    ) -> Result<Self> {
        let file = path.display().to_string();
        let bytes = read_file(path, MAX_TEXT_FILE).with_context(|| format!("can't read {file}"))?;
        let text = as_toml(&decode(&file, &bytes)?).into_owned();
        let mut written = Manifest::parse(&file, &text)?;
        let folder = path.parent().unwrap_or(Path::new("."));
        let (mut files, mut all) = (AppFiles::default(), Vec::new());
        for (name, component) in &mut written.components {
            let (line, column) = component.position;
            let part = ComponentId::new(written.app.clone(), name.clone());
            let mut read =
                |path: &mut PathBuf, read: fn(&Path) -> Result<Vec<u8>>, is_built_here| {
                    let one = SignedFile::read(folder, path, &|path| {
                        signed(&part, is_built_here, read(path)?)
                    });
                    let one =
                        one.with_context(|| format!("{file}:{line}:{column}: component `{name}`"))?;
                    let digest = one.digest;
                    all.push(one);
                    anyhow::Ok(digest)
                };
            let is_built_here = component.source.is_some() || component.build.is_some();
            files
                .artifacts
                .insert(name.clone(), read(&mut component.wasm, sign::read, is_built_here)?);
            let adapters = component.adapters.iter_mut().map(|path| read(path, sign::read, false));
            let mut adapters: Vec<Digest> = adapters.collect::<Result<_>>()?;
            if let Some(folder) = &mut component.files {
                adapters.push(read(folder, sign::read_files, true)?);
            }
            if !adapters.is_empty() {
                files.adapters.insert(name.clone(), adapters);
            }
        }
        link_used(&mut written, &file, &files, &all)?;
        for (name, provider) in &mut written.providers {
            let (line, column) = provider.position;
            let part = ComponentId::new(written.app.clone(), name.clone());
            if let Some(declared) = &mut provider.migrations {
                let path = folder.join(&declared.path);
                let read = super::migrations::read(&path, &provider.kind, |file| {
                    signed(&part, true, file)
                });
                let (bytes, migrations) =
                    read.with_context(|| format!("{file}:{line}:{column}: provider `{name}`"))?;
                all.push(SignedFile { path, digest: migrations.digest, bytes: bytes.into() });
                declared.signed = Some(migrations);
            }
            let ProviderKind::Backend(backend) = &mut provider.kind else { continue };
            let model = ModelFolder::of(backend);
            let program = match Process::of(backend) {
                Some(Ok(process)) if process.digest().is_none() => Some(process.program),
                _ => None,
            };
            let (path, read) = match (&model, program) {
                (Some(model), _) => {
                    let path = folder.join(&model.path);
                    let read = sign::read_model(&path);
                    (path, read)
                }
                (None, Some(program)) => {
                    let path = folder.join(program);
                    let read = sign::read_program(&path);
                    (path, read)
                }
                (None, None) => continue,
            };
            let read = read.and_then(|file| signed(&part, false, file));
            let bytes = match read {
                Ok(bytes) => Bytes::from(bytes),
                Err(error) => bail!("{file}:{line}:{column}: provider `{name}`: {error:#}"),
            };
            let digest = Digest::of(&bytes);
            all.push(SignedFile { path, digest, bytes });
            match model {
                Some(model) => model.sent_as(digest, backend),
                None => {
                    _ = backend.settings.insert(Process::PROGRAM.to_owned(), digest.to_string())
                }
            }
        }
        Ok(Self { file, written, files, signed: all, command: None })
    }

    /// An earlier version of an app, whose files the nodes have. `file` is its name in errors.
    pub(crate) fn of_version(file: String, written: Manifest, files: AppFiles) -> Self {
        Self { file, written, files, signed: Vec::new(), command: None }
    }

    /// Sets the command that declares it, which errors and notes suggest repeating.
    pub(crate) fn declared_by(self, command: String) -> Self {
        Self { command: Some(command), ..self }
    }

    pub(super) fn command(&self) -> String {
        self.command.clone().unwrap_or_else(|| format!("wattle app apply {}", self.file))
    }

    /// Whether `declared` is this version.
    pub(super) fn is(&self, declared: &App) -> Result<bool> {
        let sent = Manifest::parse(&self.file, &as_declared(self.written.clone()))?;
        Ok(is_of_manifest(&declared.alone(), &sent, &self.files))
    }

    /// The manifest as it is written, with the signed files of programs and models.
    pub(crate) fn manifest(&self) -> &Manifest {
        &self.written
    }

    /// The content of one of its signed files, unless only the nodes have it.
    pub(super) fn signed_file(&self, digest: Digest) -> Option<&Bytes> {
        self.signed.iter().find(|file| file.digest == digest).map(|file| &file.bytes)
    }

    /// A digest of each component's code.
    pub(crate) fn code(&self) -> BTreeMap<LocalName, Digest> {
        let names = self.files.artifacts.keys();
        names.filter_map(|name| Some((name.clone(), self.files.code(name)?))).collect()
    }

    /// Declares the app as written. `sent` lists the files that the node already has; this app's files are added to
    /// it.
    pub(crate) async fn apply(
        &self,
        client: &Client,
        changes: Changes,
        sent: &mut BTreeSet<Digest>,
    ) -> Result<ApplyReply> {
        // In canonical form: earlier nodes know neither the newer spellings nor the keys for building.
        self.apply_as(self.written.clone(), client, changes, sent).await
    }

    /// Declares `manifest` instead of the written one, with the same components.
    pub(crate) async fn apply_as(
        &self,
        manifest: Manifest,
        client: &Client,
        changes: Changes,
        sent: &mut BTreeSet<Digest>,
    ) -> Result<ApplyReply> {
        let text = as_declared(manifest);
        // Parse it again: the node's errors refer to positions in this text.
        let manifest = Manifest::parse(&self.file, &text)?;
        let sent = self.send(manifest.clone(), text, client, changes, sent).await;
        sent.map_err(|error| {
            in_written_lines(&format!("{error:#}"), &self.file, &manifest, &self.written)
                .map_or(error, anyhow::Error::msg)
        })
    }

    async fn send(
        &self,
        manifest: Manifest,
        text: String,
        client: &Client,
        changes: Changes,
        sent: &mut BTreeSet<Digest>,
    ) -> Result<ApplyReply> {
        for SignedFile { path, digest, bytes } in &self.signed {
            if sent.contains(digest) {
                continue;
            }
            let _: ArtifactReply = client
                .put(&format!("/v1/artifacts/{digest}"), bytes.clone())
                .await
                .with_context(|| format!("{} is refused", path.display()))?;
            sent.insert(*digest);
        }
        declare(client, self, manifest, text, changes).await
    }
}

/// Turns the components in each `uses` into links, from their `signed` files. The operator then signs exactly these
/// links, and nodes of any version read them.
fn link_used(
    manifest: &mut Manifest,
    file: &str,
    files: &AppFiles,
    signed: &[SignedFile],
) -> Result<()> {
    let failed = |manifest: &Manifest, name: &LocalName, why: &dyn std::fmt::Display| {
        let (line, column) =
            manifest.components.get(name).map(|one| one.position).unwrap_or_default();
        anyhow!("{file}:{line}:{column}: component `{name}`: {why}")
    };
    let bytes = |digest: &Digest| Some(&*signed.iter().find(|one| one.digest == *digest)?.bytes);
    let mut interfaces = BTreeMap::new();
    for name in manifest.users_and_used() {
        let component = files.artifacts.get(&name).and_then(bytes).unwrap_or_default();
        let adapters: Vec<&[u8]> = files.adapters_of(&name).iter().filter_map(bytes).collect();
        let found = wattle_runtime::interfaces_of(component, &adapters);
        let found = found.map_err(|why| failed(manifest, &name, &why))?;
        interfaces.insert(name, found);
    }
    manifest.link_used(&interfaces).map_err(|why| failed(manifest, why.component(), &why))
}

/// Declares `app`, whose files the nodes have, by a manifest with this text.
async fn declare(
    client: &Client,
    app: &SignedApp,
    manifest: Manifest,
    text: String,
    changes: Changes,
) -> Result<ApplyReply> {
    let (file, files, command) = (app.file.clone(), app.files.clone(), app.command.clone());
    let Changes { if_version, take_over, new_stores, at_once, pause, now, now_at, only } = changes;
    if !only.is_empty() {
        let NodesReply { nodes, .. } = client.get("/v1/nodes").await?;
        if !nodes.iter().any(|node| node.is_self && node.reads >= Some(wire::RELEASE_0_3)) {
            bail!("--only needs Wattle 0.3 on the node, so nothing was changed");
        }
    }
    if if_version.is_some() && versions::of(client, &manifest.app).await?.version.is_none() {
        bail!("{NOT_COUNTED}, so nothing was changed");
    }
    let former = client.rollback_targets(&manifest.app).await?;
    let is_unproven = former.is_none() && !at_once;
    if is_unproven && pause {
        bail!("this change can't be paused, so nothing was changed: {UNPROVEN}");
    }
    if is_unproven && !(only.is_empty() && manifest.update.first.is_empty()) {
        bail!(
            "this change can't go to some nodes first, so nothing was changed: {UNPROVEN}; to apply it anyway, use --at-once"
        );
    }
    if is_unproven && (!now || now_at.is_some()) && manifest.update.window.is_some() {
        bail!(
            "this change can't wait for the maintenance window, so nothing was changed: {UNPROVEN}; to apply it anyway, use --at-once"
        );
    }
    let at_once = at_once || is_unproven;
    let (manifest, former) = (Box::new(manifest), former.unwrap_or_default());
    let is_built_in = |digest: &_| wattle_runtime::Adapter::built_in(digest).is_some();
    let asked = Asked::App { manifest, files: files.clone(), former, is_built_in, new_stores };
    let request = ApplyRequest {
        file,
        manifest: text,
        reads: wire::NEWEST,
        files,
        take_over,
        new_stores,
        at_once,
        pause,
        now,
        now_at: now_at.iter().map(SiteFlag::label).map(|site| (site.label, site.value)).collect(),
        only: only.into_iter().collect(),
        if_version,
        command,
    };
    let mut reply: ApplyReply = client.declare(Method::POST, "/v1/apps", &request, &asked).await?;
    if is_unproven {
        let note = "all nodes apply this change at once, without probe or rollback";
        reply.notes.push(format!("{note}: {UNPROVEN}"));
    }
    Ok(reply)
}

/// The reason why an operator signs no rollback to the current version.
const UNPROVEN: &str = "another key signed the current version, and the node can't prove that it is an operator's (that needs \
     Wattle 0.3 on the node, and a mesh with an admin)";

/// The text of a manifest, without the keys that only the command line reads.
pub(crate) fn as_declared(mut manifest: Manifest) -> String {
    for component in manifest.components.values_mut() {
        (component.source, component.build) = (None, None);
    }
    manifest.to_string()
}

/// Translates the position in a node's error from the manifest that was sent to the one that the operator wrote.
fn in_written_lines(
    error: &str,
    file: &str,
    sent: &Manifest,
    written: &Manifest,
) -> Option<String> {
    let place = |(line, column): (usize, usize)| Reason::InManifest { file, line, column };
    let components = sent.components.iter().filter_map(|(name, component)| {
        Some((component.position, written.components.get(name)?.position))
    });
    let providers = sent.providers.iter().filter_map(|(name, provider)| {
        Some((provider.position, written.providers.get(name)?.position))
    });
    components
        .chain(providers)
        .find_map(|(sent, written)| Some(place(written).with(place(sent).detail_in(error)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_lines_of_the_manifest() {
        let text =
            "# A shop.\n\napp = \"shop\"\n\n[component.web]\n# Its code.\nwasm = \"web.wasm\"\n";
        let written = Manifest::parse("app.toml", text).unwrap();
        let sent = Manifest::parse("app.toml", &written.to_string()).unwrap();
        let (line, column) = sent.components.values().next().unwrap().position;
        let shown = |error: &str| in_written_lines(error, "app.toml", &sent, &written);
        let own = shown(&format!("app.toml:{line}:{column}: no"));
        assert_eq!(own.as_deref(), Some("app.toml:7:8: no"));
        assert_eq!(shown("no node is there"), None);
    }
}

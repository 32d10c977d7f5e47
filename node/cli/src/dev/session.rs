//! The loop of `wattle dev`: from an edit to the running version.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use futures::StreamExt as _;
use http::Method;
use wattle_contracts::id::{AppName, ComponentId, Digest, LocalName};
use wattle_contracts::key::SigningKey;
use wattle_contracts::manifest::Manifest;
use wattle_contracts::provider::MigrationStatus;
use wattle_contracts::record::{RecordBody, RecordKey, TimerSpec};
use wattle_node_api::signing::Asked;
use wattle_node_api::{
    ApplyReply, AppsReply, Client, LogLine, MIGRATIONS_QUESTION, NodesReply, QuestionRequest,
};
use wattle_project::{BuildError, Part, Project};

use super::alone::{LOCAL_HOST, alone};
use super::sources::{Sources, files};
use super::watch::Watcher;
use crate::apply::{Changes, SignedApp, as_declared};
use crate::output::{notes, print};
use crate::{build, compiling, logs};

/// Interval between two checks whether the new version runs.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A project under development, and the node that runs it.
pub(super) struct Session {
    folder: PathBuf,
    key: Arc<SigningKey>,
    client: Client,
    http: SocketAddr,
    data: PathBuf,
    watcher: Watcher,
    sources: BTreeMap<LocalName, Sources>,
    /// The files that were uploaded to the node.
    sent: BTreeSet<Digest>,
    running: Option<Running>,
}

/// The version that was declared last.
#[derive(PartialEq)]
struct Running {
    app: AppName,
    manifest: String,
    components: BTreeMap<LocalName, Digest>,
}

impl Session {
    pub(super) fn new(
        project: &Project,
        key: SigningKey,
        client: Client,
        http: SocketAddr,
        data: PathBuf,
    ) -> Self {
        let folder = project.manifest.parent().unwrap_or(Path::new("/")).to_path_buf();
        let watcher = Watcher::new(project.clone());
        let (sources, sent) = (BTreeMap::new(), BTreeSet::new());
        let key = Arc::new(key);
        Self { folder, key, client, http, data, watcher, sources, sent, running: None }
    }

    /// Builds and runs the project, and does so again after each edit.
    pub(super) async fn run(&mut self) -> Result<()> {
        let logged = self.client.lines::<LogLine>("/v1/logs?lines=0&follow=true").await?;
        let mut logged = Box::pin(logged.fuse());
        let mut is_first = true;
        loop {
            let done = {
                let round = async {
                    if !is_first {
                        self.watcher.edited().await;
                    }
                    self.round().await
                };
                let mut round = std::pin::pin!(round);
                loop {
                    tokio::select! {
                        done = &mut round => break done,
                        Some(line) = logged.next() => print(&format!("{}\n", logs::text(&line?)))?,
                    }
                }
            };
            match done {
                // No edit of the project fixes a missing tool.
                Err(error) if is_first && is_missing_tool(&error) => return Err(error),
                Err(error) => self.failed(&error),
                Ok(()) => {}
            }
            is_first = false;
        }
    }

    fn failed(&self, error: &anyhow::Error) {
        let rest = match &self.running {
            Some(running) => format!("{} keeps running the previous version", running.app),
            None => "waiting for an edit".into(),
        };
        crate::output::print_error(error);
        eprintln!("{rest}");
    }

    /// Builds the edited components, and runs the result.
    async fn round(&mut self) -> Result<()> {
        let project = Project::find(&self.folder)?;
        self.watcher.watch(project.clone());
        let mut is_built = false;
        for part in &project.parts {
            is_built |= self.build(part).await?;
        }
        let begun = Instant::now();
        // Downloads may take long, and Ctrl-C must work meanwhile.
        let (path, key) = (project.manifest.clone(), self.key.clone());
        let read = move || SignedApp::read(&path, |_, _, file| crate::deploy::signed(&file, &key));
        let app = build::on_thread(read).await??;
        let elsewhere = app.manifest().components.values().filter(|one| one.source.is_none());
        let files = app
            .manifest()
            .components
            .values()
            .flat_map(|one| one.files.iter().chain(&one.adapters));
        let others = elsewhere.map(|one| &one.wasm).chain(files);
        self.watcher.watch_others(others.map(|path| self.folder.join(path)).collect());
        let manifest = alone(app.manifest());
        let next = Running {
            app: manifest.app.clone(),
            manifest: as_declared(manifest.clone()),
            components: app.code(),
        };
        if self.running.as_ref() == Some(&next) {
            if is_built {
                print(&format!("{} is the same as before\n", next.app))?;
            }
            return Ok(());
        }
        if let Some(old) = self.running.take_if(|old| old.app != next.app) {
            self.remove(old.app).await?;
        }
        let declared =
            app.apply_as(manifest.clone(), &self.client, Changes::AT_ONCE, &mut self.sent);
        let reply = compiling::told(&self.client, None, declared).await?;
        self.until_migrated(&manifest).await?;
        compiling::told(&self.client, None, self.until_running(&next.app)).await?;
        print(&notes(&reply.notes))?;
        match self.running.replace(next) {
            Some(old) => print(&format!(
                "{} is new, after {:.2} s\n",
                old.app,
                begun.elapsed().as_secs_f64()
            )),
            None => print(&self.welcome(&manifest)),
        }
    }

    /// Builds a component if it was edited. Returns whether it did.
    async fn build(&mut self, part: &Part) -> Result<bool> {
        let sources = self.sources.entry(part.component.clone()).or_default();
        let before = files(part.sources());
        let Some(edited) = sources.edited(&before) else { return Ok(false) };
        if let Some(edited) = edited.first() {
            let edited = edited.strip_prefix(&self.folder).unwrap_or(edited);
            eprintln!("{} was edited", edited.display());
        }
        let built = build::build(part).await?;
        for written in sources.built(before, files(part.sources())) {
            eprintln!(
                "{} changes during each build, so it is treated as build output; if you edited \
                 it, save it again",
                written.display()
            );
        }
        built?;
        Ok(true)
    }

    /// Waits until the databases of an app have its migrations.
    async fn until_migrated(&self, manifest: &Manifest) -> Result<()> {
        for (name, provider) in &manifest.providers {
            let Some(signed) = provider.migrations.as_ref().and_then(|one| one.signed.as_ref())
            else {
                continue;
            };
            let nodes: NodesReply = self.client.get("/v1/nodes").await?;
            let Some(node) = nodes.nodes.first().map(|node| node.id) else { continue };
            let target = ComponentId::new(manifest.app.clone(), name.clone());
            let (question, arguments) =
                (MIGRATIONS_QUESTION.into(), serde_json::to_string(&signed.digest)?);
            let request = QuestionRequest { node, target, question, arguments, proof: None };
            loop {
                let lines = self.client.post_lines("/v1/questions", &request).await?;
                match Box::pin(lines).next().await.transpose()? {
                    Some(MigrationStatus::Applied) => break,
                    Some(MigrationStatus::Failed(why) | MigrationStatus::Unreachable(why)) => {
                        bail!(
                            "a migration of `{name}` failed: {why}; a new `wattle dev` begins with empty databases"
                        )
                    }
                    _ => tokio::time::sleep(POLL_INTERVAL).await,
                }
            }
        }
        Ok(())
    }

    /// Waits until all components of an app run the declared version.
    async fn until_running(&self, app: &AppName) -> Result<()> {
        loop {
            let reply: AppsReply = self.client.get("/v1/apps").await?;
            let components = reply
                .apps
                .iter()
                .filter(|info| info.name == *app)
                .flat_map(|info| &info.components);
            let mut waits = false;
            for component in components {
                if let Some((_, why)) = component.failing.first_key_value() {
                    bail!("{} can't start: {why}", component.id);
                }
                waits |= component.replicas > 0 && component.running.is_empty();
            }
            if !waits {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn remove(&self, app: AppName) -> Result<()> {
        let path = format!("/v1/apps/{app}");
        let asked = Asked::record(RecordKey::App(app), RecordBody::Tombstone);
        let _: ApplyReply = self.client.declare(Method::DELETE, &path, &(), &asked).await?;
        Ok(())
    }

    /// Explains how to reach the app.
    fn welcome(&self, manifest: &Manifest) -> String {
        let (app, http, data) = (&manifest.app, self.http, self.data.display());
        let urls = manifest.http.iter().filter_map(|route| {
            let at = match route.host.as_deref() {
                None => http.to_string(),
                Some(host) if host.ends_with(LOCAL_HOST) => format!("{host}:{}", http.port()),
                Some(_) => return None,
            };
            Some(format!("{app} answers at http://{at}{}\n", route.path))
        });
        let urls: String = urls.collect();
        let subjects = manifest.subscriptions.iter().flat_map(|subscription| {
            let component = &subscription.component;
            subscription
                .subjects
                .iter()
                .map(move |subject| format!("{component} handles messages about {subject}\n"))
        });
        let subjects: String = subjects.collect();
        let timers = manifest.timers.iter().map(|timer| {
            let TimerSpec { name, component, .. } = timer;
            format!("{component} handles timer {name}\n")
        });
        let timers: String = timers.collect();
        format!(
            "{urls}{subjects}{timers}To use other commands on its node from another terminal: \
             export WATTLE_DATA={data}\n\
             The app is rebuilt and reloaded after each edit. Press Ctrl-C to stop.\n"
        )
    }
}

fn is_missing_tool(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(BuildError::Tool { .. }))
}

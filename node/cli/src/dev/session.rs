//! From a project to its running version: once for `wattle test`, and after each edit for `wattle dev`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use futures::StreamExt as _;
use http::Method;
use wattle_contracts::id::{AppName, ComponentId, Digest, LocalName};
use wattle_contracts::manifest::Manifest;
use wattle_contracts::provider::MigrationStatus;
use wattle_contracts::record::{RecordBody, RecordKey, TimerSpec};
use wattle_node_api::signing::Asked;
use wattle_node_api::{
    ApplyReply, AppsReply, LogLine, MIGRATIONS_QUESTION, NodesReply, QuestionRequest,
};
use wattle_project::{BuildError, Project};

use super::TemporaryNode;
use super::alone::{LOCAL_HOST, alone};
use super::sources::{Snapshot, Sources, snapshot};
use super::watch::Watcher;
use crate::apply::{Changes, SignedApp, as_declared};
use crate::output::{notes, print};
use crate::{build, compiling, logs};

/// Interval between two checks whether the new version runs.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A project under development, and the node that runs it.
pub(crate) struct Session<'a> {
    folder: PathBuf,
    node: &'a TemporaryNode,
    watcher: Watcher,
    sources: Sources,
    /// The files that were uploaded to the node.
    sent: BTreeSet<Digest>,
    running: Option<Running>,
}

/// The version that was declared last.
#[derive(Clone, PartialEq)]
struct Running {
    app: AppName,
    manifest: String,
    components: BTreeMap<LocalName, Digest>,
}

impl<'a> Session<'a> {
    pub(crate) fn new(project: &Project, node: &'a TemporaryNode) -> Self {
        Self {
            folder: project.folder().into(),
            node,
            watcher: Watcher::new(project.clone()),
            sources: Sources::default(),
            sent: BTreeSet::new(),
            running: None,
        }
    }

    /// Builds and runs the project, and does so again after each edit.
    pub(super) async fn run(&mut self) -> Result<()> {
        let logged = self.node.client.lines::<LogLine>("/v1/logs?lines=0&follow=true").await?;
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
        let is_built = self.build(&project).await?;
        let (begun, previous) = (Instant::now(), self.running.clone());
        let manifest = self.deploy(&project).await?;
        let app = &manifest.app;
        match previous.filter(|previous| previous.app == *app) {
            None => print(&self.welcome(&manifest)),
            previous if previous != self.running => {
                print(&format!("{app} is new, after {:.2} s\n", begun.elapsed().as_secs_f64()))
            }
            _ if is_built => print(&format!("{app} is the same as before\n")),
            _ => Ok(()),
        }
    }

    /// Runs the built components, and returns the manifest as it is adapted to the node.
    pub(crate) async fn deploy(&mut self, project: &Project) -> Result<Manifest> {
        // Downloads may take long, and Ctrl-C must work meanwhile.
        let (path, key) = (project.manifest.clone(), self.node.key.clone());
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
            return Ok(manifest);
        }
        if let Some(old) = self.running.take_if(|old| old.app != next.app) {
            self.remove(old.app).await?;
        }
        let was_empty = self.sent.is_empty();
        let declared =
            app.apply_as(manifest.clone(), &self.node.client, Changes::AT_ONCE, &mut self.sent);
        let reply = compiling::told(&self.node.client, None, declared).await?;
        let hint = if was_empty { "" } else { "; a new `wattle dev` begins with empty databases" };
        self.until_migrated(&manifest, hint).await?;
        compiling::told(&self.node.client, None, self.until_running(&next.app)).await?;
        print(&notes(&reply.notes))?;
        self.running = Some(next);
        Ok(manifest)
    }

    /// Builds the components that were edited. Returns whether there were any.
    pub(crate) async fn build(&mut self, project: &Project) -> Result<bool> {
        // During the build, the copies would count as an edit, and cause another.
        for part in &project.parts {
            part.restore_packages()?;
        }
        let before = snapshot(project);
        if before.iter().all(|(name, files)| self.sources.edited(name, files).is_none()) {
            return Ok(false);
        }
        let built = self.build_edited(project, &before).await;
        for written in self.sources.end_round(&before, snapshot(project)) {
            eprintln!(
                "{} changes during each build, so it is treated as build output; if you edited \
                 it, save it again",
                written.display()
            );
        }
        built.map(|()| true)
    }

    async fn build_edited(&mut self, project: &Project, now: &Snapshot) -> Result<()> {
        for part in &project.parts {
            let Some(files) = now.get(&part.component) else { continue };
            let Some(edited) = self.sources.edited(&part.component, files) else { continue };
            if let Some(edited) = edited.first() {
                let edited = edited.strip_prefix(&self.folder).unwrap_or(edited);
                eprintln!("{} was edited", edited.display());
            }
            self.sources.begin_build(&part.component, files);
            build::build(part).await??;
        }
        Ok(())
    }

    /// Waits until the databases of an app have its migrations.
    async fn until_migrated(&self, manifest: &Manifest, hint: &str) -> Result<()> {
        for (name, provider) in &manifest.providers {
            let Some(signed) = provider.migrations.as_ref().and_then(|one| one.signed.as_ref())
            else {
                continue;
            };
            let nodes: NodesReply = self.node.client.get("/v1/nodes").await?;
            let Some(node) = nodes.nodes.first().map(|node| node.id) else { continue };
            let target = ComponentId::new(manifest.app.clone(), name.clone());
            let (question, arguments) =
                (MIGRATIONS_QUESTION.into(), serde_json::to_string(&signed.digest)?);
            let request = QuestionRequest { node, target, question, arguments, proof: None };
            loop {
                let lines = self.node.client.post_lines("/v1/questions", &request).await?;
                match Box::pin(lines).next().await.transpose()? {
                    Some(MigrationStatus::Applied) => break,
                    Some(MigrationStatus::Failed(why) | MigrationStatus::Unreachable(why)) => {
                        bail!("a migration of `{name}` failed: {why}{hint}")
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
            let reply: AppsReply = self.node.client.get("/v1/apps").await?;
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
        let _: ApplyReply = self.node.client.declare(Method::DELETE, &path, &(), &asked).await?;
        Ok(())
    }

    /// Explains how to reach the app.
    fn welcome(&self, manifest: &Manifest) -> String {
        let (app, http, data) = (&manifest.app, self.node.http, self.node.data.display());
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

//! Waiting for the backends of an app whose components run.
//!
//! A program or a model is part of the app, so the command fails if it can't start. A server is not, and its password may
//! be put afterwards: while it fails, the app is only declared. The same holds for the device of a program that runs, and
//! for a model that a node is still fetching or loading.

use std::time::{Duration, Instant};

use anyhow::Result;
use wattle_contracts::id::ComponentId;
use wattle_contracts::manifest::{Manifest, ManifestProvider};
use wattle_contracts::record::ProviderKind;
use wattle_contracts::wire::reasons::{Reason, awaits_model};
use wattle_mesh_core::routing::carries;
use wattle_node_api::{AppsReply, Client, NodeInfo, NodesReply, ProviderInfo};

use super::State;
use super::watch::{NotRunning, is_alive};
use crate::output::{selector, shown};

/// Time from the declaration until another node has reported a refused connection or login, or a program that exits.
const REPORT_TIME: Duration = Duration::from_secs(2);

/// Maximum wait for the first node to connect to a broker, or to fail.
const CONNECT_TIME: Duration = Duration::from_secs(5);

/// Time until a node has reported a program that does not respond.
const HANG_TIME: Duration = Duration::from_secs(15);

/// Time from which the failure of a program counts. A node checks it again in that time, so the failure is not
/// that of the previous version or secret.
const FAILURE_TIME: Duration = Duration::from_secs(7);

/// Interval between two queries of the app's status.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Watches the backends of an app.
pub(super) struct BackendWatch<'a> {
    pub(super) client: &'a Client,
    pub(super) manifest: &'a Manifest,
    /// The time at which the app was declared.
    pub(super) declared: Instant,
    /// The operator's limit for the whole wait.
    pub(super) patience: Option<Duration>,
}

/// A backend whose state only the reports of the nodes tell.
struct Awaited {
    id: ComponentId,
    is_broker: bool,
    /// Whether its failure fails the command.
    must_start: bool,
    /// Whether it has failed the check of the asked node.
    is_suspect: bool,
    failing_since: Option<Instant>,
}

impl BackendWatch<'_> {
    /// The state of the app with its backends, given that of its components. Adds to `notes`, which has those of the
    /// asked node's own checks.
    pub(super) async fn run(&self, state: State, notes: &mut Vec<String>) -> Result<State> {
        let (mut awaited, mut problems) = self.awaited(state, notes).await?;
        if !awaited.is_empty() {
            problems.extend(self.follow(&mut awaited, notes).await?);
        }

        let has_note = |name| notes.iter().any(|note| Reason::BackendFailed(name).matches(note));
        let is_sound = problems.is_empty() && !self.manifest.providers.keys().any(has_note);
        notes.extend(problems);
        Ok(if state == State::Running && !is_sound { State::Declared } else { state })
    }

    /// The backends to wait for, and notes about those that have no node.
    async fn awaited(&self, state: State, known: &[String]) -> Result<(Vec<Awaited>, Vec<String>)> {
        let mut backends =
            self.manifest.providers.iter().filter(|(_, one)| is_outside(one)).peekable();
        let mut awaited = Vec::new();
        let mut unplaced = Vec::new();
        if backends.peek().is_none() {
            return Ok((awaited, unplaced));
        }

        let NodesReply { nodes, .. } = self.client.get("/v1/nodes").await?;
        for (name, provider) in backends {
            let eligible = || nodes.iter().filter(|node| carries(&node.labels, &provider.on));
            if eligible().next().is_none() {
                let on = selector(&provider.on);
                unplaced.push(format!("provider `{name}` waits for a node with the labels {on}"));
            }
            let is_shipped =
                matches!(&provider.kind, ProviderKind::Backend(backend) if backend.runs_on_node());
            let one = Awaited {
                id: ComponentId::new(self.manifest.app.clone(), name.clone()),
                is_broker: provider.kind.is_broker(),
                // Otherwise some nodes keep another version, and report its failures.
                must_start: is_shipped && state == State::Running,
                is_suspect: known.iter().any(|note| Reason::BackendFailed(name).matches(note)),
                failing_since: None,
            };
            let is_open = if one.is_suspect {
                one.must_start
            } else {
                let is_checked = eligible().any(|node: &NodeInfo| node.is_self)
                    && self.manifest.site.settings_of(name).next().is_none();
                // A broker may refuse a subscription after the login, and a program may start on only some nodes.
                one.is_broker || one.must_start || !is_checked
            };
            if is_open && eligible().any(is_alive) {
                awaited.push(one);
            }
        }
        Ok((awaited, unplaced))
    }

    /// Waits for the reports about `awaited`, and returns notes about those that don't work. Removes the `known` note of
    /// a broker that has connected after all.
    async fn follow(
        &self,
        awaited: &mut [Awaited],
        known: &mut Vec<String>,
    ) -> Result<Vec<String>> {
        let begun = Instant::now();
        loop {
            // The first pause lets the broker sessions of the previous version end.
            tokio::time::sleep(POLL_INTERVAL).await;
            let reply: AppsReply = self.client.get("/v1/apps").await?;
            let is_over = self.patience.is_some_and(|patience| self.declared.elapsed() >= patience);

            let mut notes = Vec::new();
            let mut is_settled = true;
            for info in reply.apps.iter().flat_map(|app| &app.providers) {
                let Some(one) = awaited.iter_mut().find(|one| one.id == info.id) else { continue };
                let name = &info.id.name;
                if let Some((node, why)) = info.failing.iter().min_by_key(|(_, why)| may_pass(why))
                {
                    let node = reply.names.short(*node);
                    let why = shown(why);
                    let is_fatal = one.must_start && !may_pass(&why);
                    let since = *one.failing_since.get_or_insert_with(Instant::now);
                    if is_fatal && (is_over || since.elapsed() >= FAILURE_TIME) {
                        return Err(NotRunning::Failing { id: info.id.clone(), node, why }.into());
                    }
                    notes.push(format!("provider `{name}` on {node}: {why}"));
                    is_settled &= !is_fatal;
                    continue;
                }

                one.failing_since = None;
                let waited = if one.must_start { begun } else { self.declared }.elapsed();
                is_settled &= waited >= one.report_time(info);
                if !info.connected.is_empty() {
                    known.retain(|note| !Reason::BackendFailed(name).matches(note));
                } else if one.is_broker {
                    notes.push(format!("provider `{name}` is not connected to its broker yet"));
                }
            }
            if is_settled || is_over {
                return Ok(notes);
            }
        }
    }
}

impl Awaited {
    /// The time within which a node would report its failure. Nodes report success only of brokers.
    fn report_time(&self, info: &ProviderInfo) -> Duration {
        if !info.connected.is_empty() {
            Duration::ZERO
        } else if self.must_start && (self.is_broker || self.is_suspect) {
            HANG_TIME
        } else if self.is_broker {
            CONNECT_TIME
        } else {
            REPORT_TIME
        }
    }
}

/// Whether the failure `why` of a program or model may end without a new version.
fn may_pass(why: &str) -> bool {
    Reason::ProgramUnhealthy.matches(why) || awaits_model(why)
}

/// Whether `provider` has a backend that is not part of the node.
fn is_outside(provider: &ManifestProvider) -> bool {
    matches!(&provider.kind, ProviderKind::Backend(backend) if !backend.is_embedded())
}

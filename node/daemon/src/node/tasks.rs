//! Starts the background tasks of a node.

use std::sync::Arc;

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wattle_mesh_net::{Mesh, Messenger};
use wattle_node_base::refresh::follow_records;
use wattle_node_stores::ProviderAccess as _;
use wattle_node_stores::admin::{
    check_stores, elect_homes, end_holds, rebuild_sites, recover_moves, sweep_stores, watch_files,
};
use wattle_node_stores::each_side;
use wattle_node_stores::followers;
use wattle_node_stores::replicas;

use super::Node;
use crate::alerts;
use crate::calls::messenger;
use crate::closing::DrainReporter;
use crate::gateway::issue_certificates;
use crate::outcomes::OutcomeSampler;
use crate::prefetch::{self, Prefetcher};
use crate::problems::ConditionReporter;
use crate::providers::{brokers, check_backends, follow_migrations, follow_outboxes};
use crate::scheduler::{self, Scheduler};
use crate::secrets::fetch_site_secrets;
use crate::timers::{self, TimerHost};
use crate::updates::{self, UpdateDriver};

impl Node {
    /// Starts the background tasks, which run until `stop`. Returns that of the timers, which ends once the node is stopping
    /// and no timer is being handled.
    pub(crate) fn spawn_tasks(
        &self,
        tasks: &TaskTracker,
        mesh: &Mesh,
        messenger: &Messenger,
        stop: &CancellationToken,
    ) -> JoinHandle<()> {
        let start_checks = Arc::new(self.dispatcher.start_checks.clone());
        let values = self.secrets.values();
        let scheduler = Scheduler::new(
            self.state.clone(),
            self.refresher.clone(),
            self.policy.clone(),
            self.loader.clone(),
            self.peers.clone(),
            self.providers.clone(),
            start_checks.starter.clone(),
            self.running.clone(),
            self.replicas.clone(),
            self.updates.clone(),
            values.clone(),
            self.executor.clone(),
            self.known_damage.clone(),
            self.audit.clone(),
            mesh.clone(),
        );
        tasks.spawn(follow_records(self.refresher.clone(), mesh.clone(), stop.clone()));
        tasks.spawn(scheduler::run(scheduler, stop.clone()));
        tasks.spawn(scheduler::follow_values(
            self.state.clone(),
            self.running.clone(),
            values.clone(),
            self.providers.clone(),
            stop.clone(),
        ));
        tasks.spawn(check_backends(self.providers.clone(), mesh.clone(), stop.clone()));
        tasks.spawn(follow_migrations(self.providers.clone(), mesh.clone(), stop.clone()));
        tasks.spawn(self.data.clone().follow_restores(mesh.clone(), start_checks, stop.clone()));
        tasks.spawn(self.data.clone().roll_back_imports(stop.clone()));
        let outcomes = Arc::new(OutcomeSampler::new(self.state.clone(), self.running.clone()));
        tasks.spawn(outcomes.clone().run(self.updates.clone(), mesh.clone(), stop.clone()));
        let driver = UpdateDriver {
            outcomes: outcomes.clone(),
            state: self.state.clone(),
            refresher: self.refresher.clone(),
            updates: self.updates.clone(),
            running: self.running.clone(),
            replicas: self.replicas.clone(),
            loader: self.loader.clone(),
            policy: self.policy.clone(),
            processes: self.processes.clone(),
        };
        tasks.spawn(updates::run(driver, mesh.clone(), stop.clone()));
        let prefetcher = Prefetcher {
            state: self.state.clone(),
            refresher: self.refresher.clone(),
            policy: self.policy.clone(),
            artifacts: self.loader.artifacts().clone(),
            processes: self.processes.clone(),
            replicas: self.replicas.clone(),
        };
        tasks.spawn(prefetch::run(prefetcher, mesh.clone(), stop.clone()));
        let (secrets, refresher) = (self.secrets.clone(), self.refresher.clone());
        tasks.spawn(fetch_site_secrets(secrets, refresher, mesh.clone(), stop.clone()));
        tasks.spawn(self.log_cargo.clone().spool(stop.clone()));
        tasks.spawn(self.bundles.clone().deliver_audit_log(mesh.clone(), stop.clone()));
        tasks.spawn(elect_homes(self.stores.clone(), mesh.clone(), stop.clone()));
        tasks.spawn(end_holds(self.stores.clone(), stop.clone()));
        tasks.spawn(rebuild_sites(self.stores.clone(), stop.clone()));
        tasks.spawn(watch_files(self.stores.clone(), stop.clone()));
        tasks.spawn(recover_moves(self.stores.clone(), stop.clone()));
        tasks.spawn(replicas::run(self.providers.replicas().clone(), mesh.clone(), stop.clone()));
        tasks.spawn(followers::run(self.dispatcher.followers.clone(), mesh.clone(), stop.clone()));
        tasks.spawn(each_side::run(
            self.providers.each_side().clone(),
            self.stores.clone(),
            self.known_damage.clone(),
            self.audit.clone(),
            mesh.clone(),
            stop.clone(),
        ));
        tasks.spawn(sweep_stores(self.stores.clone(), stop.clone()));
        tasks.spawn(check_stores(self.stores.clone(), stop.clone()));
        tasks.spawn(messenger::run(messenger.clone(), mesh.clone(), stop.clone()));
        let (providers, relayed) = (self.providers.clone(), messenger.clone());
        tasks.spawn(follow_outboxes(providers, mesh.clone(), relayed, stop.clone()));
        tasks.spawn(brokers::run(
            self.providers.clone(),
            mesh.clone(),
            messenger.clone(),
            stop.clone(),
        ));
        let reporter = DrainReporter {
            state: self.state.clone(),
            running: self.running.clone(),
            providers: self.providers.clone(),
            mesh: mesh.clone(),
            messenger: messenger.clone(),
        };
        tasks.spawn(reporter.run(stop.clone()));
        let conditions = ConditionReporter {
            state: self.state.clone(),
            followers: self.sources.followers.clone(),
            gateway: self.site_gateway.clone(),
            data_dir: self.data_dir.clone(),
            mesh: mesh.clone(),
        };
        tasks.spawn(issue_certificates(self.site_gateway.clone(), mesh.clone(), stop.clone()));
        tasks.spawn(conditions.run(stop.clone()));
        tasks.spawn(self.sources.cost.clone().run(stop.clone()));
        let problems = self.problems.clone();
        tasks.spawn(problems.clone().run(stop.clone()));
        tasks.spawn(alerts::run(self.alerts.clone(), problems, mesh.clone(), stop.clone()));
        let bundles = self.bundles.clone();
        tasks.spawn_blocking(move || bundles.resume());
        let host = TimerHost {
            state: self.state.clone(),
            refresher: self.refresher.clone(),
            running: self.running.clone(),
            outcomes,
            executor: self.executor.clone(),
            tracer: self.tracer.clone(),
            database: self.database.clone(),
        };
        tasks.spawn(timers::run(Arc::new(host), mesh.clone(), stop.clone()))
    }
}

//! Measures what only this node can know, and announces the changes.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wattle_mesh_core::problems::{ConditionAnnouncer, Sample};
use wattle_mesh_net::Mesh;
use wattle_node_api::FollowerInfo;
use wattle_node_base::state::NodeState;
use wattle_node_local::data_dir::DataDir;
use wattle_node_storage::state::Reserve;
use wattle_node_stores::followers::Followers;

use crate::gateway::SiteGateway;

/// Interval between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// The handles from which a node learns its conditions.
#[derive(Clone)]
pub(crate) struct ConditionReporter {
    pub(crate) state: Arc<NodeState>,
    pub(crate) followers: Arc<Followers>,
    pub(crate) gateway: Arc<SiteGateway>,
    pub(crate) data_dir: DataDir,
    pub(crate) mesh: Mesh,
}

impl ConditionReporter {
    /// Keeps the announcement current, until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let steps = async {
            let mut announcer = ConditionAnnouncer::default();
            loop {
                let reporter = self.clone();
                if let Ok(sample) = spawn_blocking(move || reporter.sample()).await
                    && let Some(conditions) = announcer.handle(self.state.now(), sample)
                {
                    self.mesh.say_conditions(conditions.clone()).await;
                }
                sleep(SAMPLE_INTERVAL).await;
            }
        };
        stop.run_until_cancelled(Box::pin(steps)).await;
    }

    fn sample(&self) -> Sample {
        let view = self.mesh.view();
        // The silence of a site is a problem of its own, and explains why its history gets no changes.
        let has_contact = |follower: &FollowerInfo| {
            view.alive().any(|node| follower.instance.is_used_by(&node.about.labels))
        };
        let followers = self.followers.describe_active();
        let gateway = self.gateway.describe();
        Sample {
            disk_left: Reserve::of(self.data_dir.root()).left(),
            has_wrong_clock: self.mesh.wrong_clock().is_some(),
            has_stale_history: followers.iter().any(|it| it.problem.is_some() && has_contact(it)),
            has_address_problem: !gateway.address_problems.is_empty(),
            has_certificate_problem: !gateway.certificate_problems.is_empty(),
        }
    }
}

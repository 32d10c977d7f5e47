//! Signs the intermediate certificates of sites, on a node that has the key of the HTTPS root.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{HttpsRoot, SiteCertificate, SiteRecord as _};
use wattle_contracts::secret;
use wattle_mesh_core::gateways::{CertificateOrder, IssuerCandidate, next_issuer, orders};
use wattle_mesh_core::problems::Condition;
use wattle_mesh_net::{Mesh, NodeView, View, WallClock};
use wattle_node_api::https::Certified;

use super::SiteGateway;

/// The pause after each round. Records change all the time, and a round reads all of them.
const PAUSE: Duration = Duration::from_secs(2);

/// The longest wait for a change. Certificates age, and other issuers die, without one.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Keeps the certificates of all sites current, until `stop`.
pub(crate) async fn issue_certificates(
    site: Arc<SiteGateway>,
    mesh: Mesh,
    stop: CancellationToken,
) {
    let rounds = async {
        let mut records = mesh.watch_records();
        loop {
            records.mark_unchanged();
            if let Some(root) = site.root()
                && let Err(error) = issue_due(&site, &mesh, root).await
            {
                tracing::warn!("can't issue the HTTPS certificates of sites: {error:#}");
                sleep(CHECK_INTERVAL).await;
            }
            sleep(PAUSE).await;
            if let Ok(Err(_)) = timeout(CHECK_INTERVAL, records.changed()).await {
                return;
            }
        }
    };
    stop.run_until_cancelled(Box::pin(rounds)).await;
}

/// Whether `node` is another one at a leaf, where it lacks the values and certificates of other sites.
pub(super) fn is_at_leaf(view: &View, node: &NodeView) -> bool {
    !node.is_self && (view.leaves.contains(&node.cell) || view.is_across_gap(node))
}

async fn issue_due(site: &SiteGateway, mesh: &Mesh, root: HttpsRoot) -> Result<()> {
    let (me, rights, view) = (site.state.id(), mesh.rights(), mesh.view());
    let candidates = view.alive().map(|node| IssuerCandidate {
        node: node.id,
        reads_0_4: site.state.reads_0_4(node.id),
        is_at_leaf: is_at_leaf(&view, node),
        has_wrong_clock: if node.is_self {
            mesh.wrong_clock().is_some()
        } else {
            node.conditions.contains(Condition::WrongClock)
        },
    });
    // The root, the gateways and the addresses in a backup may all have been replaced since.
    if next_issuer(&root, &rights, candidates) != Some(me) || !site.state.has_current_records() {
        return Ok(());
    }

    let (root, reader) = (Arc::new(root), mesh.clone());
    let read_root = Arc::clone(&root);
    let due = spawn_blocking(move || {
        let now = WallClock::default().now();
        orders(&read_root, reader.records().iter(), &reader.roster(), &rights, now)
    });

    // A leaf lacks the values and the certificates of other sites.
    let is_known =
        |order: &CertificateOrder| order.site == site.state.cell() || site.state.holds_all_sites();
    let due: Vec<CertificateOrder> = due.await?.into_iter().filter(is_known).collect();
    if due.is_empty() {
        return Ok(());
    }

    let root_key = site.keys.open(&HttpsRoot::sealed_as()?, &root.key)?;
    for CertificateOrder { site, hosts, gateways, validity } in due {
        let certified = Certified::site(&root_key, &hosts, validity)?;
        let gateways: Vec<NodeId> = gateways.into_iter().collect();
        let issued = SiteCertificate {
            root: root.digest(),
            key: secret::seal(&SiteCertificate::sealed_as(&site)?, &certified.key, &gateways)?,
            certificate: certified.certificate,
            hosts,
            begins: validity.begins,
            expires: validity.expires,
        };
        mesh.put_record(SiteCertificate::key(&site), issued.to_body()).await?;
        tracing::info!(%site, "issued the site's HTTPS certificate");
    }
    Ok(())
}

//! A member of one site that holds a valid key, and acts in the name of other sites below the command line.

mod announcements;
mod bundles;
mod error_texts;
mod former_homes;
mod labels;
mod messages;
mod questions;
mod reports;
mod stores;

use std::ffi::OsStr;
use std::path::PathBuf;

use wattle_tests::command::Answer;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode};

use crate::liar::Liar;

/// A hardened mesh with an office at `hq`, an honest till at `south`, and a stolen one at `north`.
pub(crate) struct Chain {
    pub(crate) mesh: TestMesh,
    pub(crate) office: TestNode,
    pub(crate) south: TestNode,
    pub(crate) liar: Liar,
    /// The file with the admin's key.
    pub(crate) admin: PathBuf,
}

impl Chain {
    /// Starts it. Both tills have the label `role=till`.
    pub(crate) async fn start() -> Self {
        let mesh = TestMesh::new().await;
        let office = mesh.node("office").label("cell", "hq").start().await;
        let admin = mesh.admin(&office).await;
        office.verb(["mesh", "harden", "--yes", "--key", admin.to_str().unwrap()]).await.ok();

        let invite = mesh.invite(["--labels", "cell=south,role=till,name=south"]).await;
        let south = mesh.node("south").invited(&invite.token).start().await;
        let liar = Liar::invited(&mesh, "cell=north,role=till", &office, |_| ()).await;
        liar.knows(&office, 0).await;
        eventually("both tills know the roster", PATIENCE, async || {
            let roster = south.api("/v1/sites").await;
            let is_known =
                roster["hardening"].is_object() && roster.to_string().contains(&liar.id());
            let rights = liar.mesh.rights();
            let ids = [liar.id().as_str(), south.id(), office.id()].map(|id| id.parse().unwrap());
            holds(is_known && ids.into_iter().all(|id| rights.is_recorded(id)), roster)
        })
        .await;
        Self { mesh, office, south, liar, admin }
    }

    /// Runs a command at `node` with the admin's key.
    pub(crate) async fn as_admin(&self, node: &TestNode, args: &[&str]) -> Answer {
        let key = ["--operator-key".as_ref(), self.admin.as_os_str()];
        node.verb(args.iter().map(OsStr::new).chain(key)).await
    }
}

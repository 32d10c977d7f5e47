//! The suites of SQL and blobs on components: the guest `logbook`, in front of SQLite and of files, and the guest `shelf`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use tokio::sync::Mutex as AsyncMutex;
use wattle_contracts::provider::{BlobReply, BlobRequest, SqlError, SqlReply, SqlStatement};
use wattle_node_providers::backends::Settings;
use wattle_node_providers::sql::{ComponentDatabases, Databases, Transaction};
use wattle_runtime::{Actor, BlobAnswer, BlobData, CallContext, SqlDatabase, SqlTransaction};

use super::{Behind, actors, context};
use crate::backends::{FILES, SQLITE};
use crate::blobstore::BlobStore;

/// A backend's database, as the node gives it to a component.
pub(super) struct Opened(pub(super) Arc<dyn Databases>, pub(super) String);

struct Begun(AsyncMutex<Option<Box<dyn Transaction>>>);

impl SqlDatabase for Opened {
    fn run<'a>(
        &'a self,
        _: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        self.0.run(&self.1, statement)
    }

    fn begin<'a>(
        &'a self,
        _: &'a CallContext,
    ) -> BoxFuture<'a, Result<Arc<dyn SqlTransaction>, SqlError>> {
        Box::pin(async move {
            let begun = Begun(Some(self.0.begin(&self.1).await?).into());
            Ok(Arc::new(begun) as Arc<dyn SqlTransaction>)
        })
    }
}

impl SqlTransaction for Begun {
    fn run<'a>(
        &'a self,
        _: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(async move { self.0.lock().await.as_mut().unwrap().run(statement).await })
    }

    fn end<'a>(&'a self, _: &'a CallContext, commit: bool) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move { self.0.lock().await.take().unwrap().end(commit).await })
    }
}

impl BlobStore for Arc<Actor> {
    async fn handle(
        &self,
        request: BlobRequest,
        data: Option<BlobData>,
    ) -> Result<BlobAnswer, String> {
        match self.blobs(context(), request, data).await.unwrap() {
            BlobAnswer { reply: BlobReply::Failed(why), .. } => Err(why),
            answer => Ok(answer),
        }
    }
}

/// Waits until dropped and finished calls have released their instances.
async fn comes_to_rest(actor: &Actor) {
    let begun = Instant::now();
    while actor.in_flight() > 0 {
        assert!(begun.elapsed() < Duration::from_secs(60), "{} calls go on", actor.in_flight());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn a_component_passes_the_sql_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let databases = crate::sql::databases(&SQLITE, folder.path(), &Settings::new());
    let behind = Behind { databases: Some(Arc::clone(&databases)), ..Behind::new(folder.path()) };
    for actor in actors("logbook", &Arc::new(behind)) {
        let name =
            format!("a component: `logbook` on `sqlite`, `reuse = {}`", actor.limits().reuse);
        let tested = ComponentDatabases { actor, context: context() };
        crate::sql::conforms(&tested, &name).await;
        comes_to_rest(&tested.actor).await;
        for statement in ["DROP TABLE orders", "DROP TABLE goods"] {
            databases.run("default", crate::sql::execute(statement, &[])).await.unwrap();
        }
    }
}

#[tokio::test]
async fn components_pass_the_blob_store_conformance_suite_with_host_or_own_streams() {
    use crate::blobstore::{conforms, containers, data, names, write};
    use futures::StreamExt as _;
    use wattle_contracts::provider::BlobOperation as Op;
    let folder = tempfile::tempdir().unwrap();
    let files = containers(&FILES, &folder.path().join("files"), &Settings::new());
    let behind = Arc::new(Behind { containers: Some(files), ..Behind::new(folder.path()) });
    for (guest, on) in [("logbook", "files"), ("shelf", "embedded")] {
        for actor in actors(guest, &behind) {
            let reuse = actor.limits().reuse;
            conforms(&actor, &format!("a component: `{guest}` on `{on}`, `reuse = {reuse}`")).await;

            // A reader that goes away in the middle ends the component's call.
            let ask = |operation| {
                actor.handle(BlobRequest { container: "photos".into(), operation }, None)
            };
            ask(Op::CreateContainer).await.unwrap();
            write(&actor, "long", data(900_000)).await.unwrap();
            let read = Op::GetData { object: "long".into(), start: 0, end: u64::MAX };
            let mut parts = ask(read).await.unwrap().data.unwrap();
            parts.next().await.unwrap().unwrap();
            drop(parts);
            comes_to_rest(&actor).await;
            assert_eq!(names(&actor, "photos").await, ["long"]);
            ask(Op::DeleteContainer).await.unwrap();
        }
    }
}

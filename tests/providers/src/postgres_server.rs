//! A PostgreSQL server of a test's own, which ends with it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tokio_postgres::{Client, NoTls};
use wattle_node_providers::backends::Settings;
use wattle_node_providers::keyvalue::Store;
use wattle_node_providers::sql::Databases;
use wattle_tests::requirement::left_out;
use wattle_tests::servers::{Postgres, Server};

use crate::backends::{POSTGRES_DATABASES, POSTGRES_STORE};
use crate::keyvalue::answers;

pub(crate) struct TestServer {
    postgres: Postgres,
    pub(crate) port: u16,
    _folder: TempDir,
}

impl TestServer {
    /// Starts a server with the superuser `wattle`, whose password is `secret`. Reports it and returns `None` if this
    /// machine has no PostgreSQL.
    pub(crate) async fn start() -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let Some(postgres) = Postgres::start(folder.path()).await else {
            left_out("providers on PostgreSQL", "this machine has no PostgreSQL server");
            return None;
        };

        let server = Self { port: postgres.port(), postgres, _folder: folder };
        // The first check creates the table of the key-value store.
        answers(&*server.store(&[])).await;
        Some(server)
    }

    /// Starts a standby of this server, with a copy of all its data.
    pub(crate) async fn stand_by(&self) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let postgres = self.postgres.start_standby(folder.path()).await;
        Self { port: postgres.port(), postgres, _folder: folder }
    }

    /// Starts PgBouncer, which gives each statement or transaction one of two shared connections. Reports it and
    /// returns `None` if this machine has none.
    pub(crate) async fn pooler(&self, mode: &str) -> Option<Server> {
        let pooler = self.postgres.start_pooler(mode).await;
        if pooler.is_none() {
            left_out("providers behind PgBouncer", "this machine has no pgbouncer");
        }
        pooler
    }

    /// Stops the server like a crash: connections break, and acknowledged writes are kept.
    pub(crate) fn stop(&mut self) {
        self.postgres.stop();
    }

    /// Restarts the server after it was stopped.
    pub(crate) async fn go_on(&mut self) {
        self.postgres.restart().await;
    }

    /// Changes a setting of the server, and waits until new sessions have it.
    pub(crate) async fn set(&self, name: &str, value: &str) {
        let client = self.client().await;
        for command in [&format!("ALTER SYSTEM SET {name} = '{value}'"), "SELECT pg_reload_conf()"]
        {
            client.batch_execute(command).await.unwrap();
        }
        let shown = format!("SELECT current_setting('{name}') = '{value}'");
        while !client.query_typed_one(&shown, &[]).await.unwrap().get::<_, bool>(0) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub(crate) fn url(&self) -> String {
        self.postgres.url()
    }

    /// Opens a key-value store on this server, as a node does. `settings` override the defaults.
    pub(crate) fn store(&self, settings: &[(&str, &str)]) -> Arc<dyn Store> {
        crate::keyvalue::store(&POSTGRES_STORE, &self.settings(settings))
    }

    /// Like [`Self::store`], for `wattle:sql`.
    pub(crate) fn databases(&self, settings: &[(&str, &str)]) -> Arc<dyn Databases> {
        crate::sql::databases(&POSTGRES_DATABASES, Path::new("/nowhere"), &self.settings(settings))
    }

    fn settings(&self, settings: &[(&str, &str)]) -> Settings {
        let url = self.url();
        let usual = [("url", &*url), ("password", "secret")];
        let all = usual.iter().chain(settings);
        all.map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    /// A connection of another program.
    pub(crate) async fn client(&self) -> Client {
        let mut config: tokio_postgres::Config = self.url().parse().unwrap();
        let (client, connection) = config.password("secret").connect(NoTls).await.unwrap();
        tokio::spawn(connection);
        client
    }

    /// Writes a file for the server's settings, which only the server can read.
    pub(crate) fn write(&self, name: &str, text: &str) {
        self.postgres.write(name, text);
    }
}

//! The same operations on a real server of the protocol.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use wattle_node_providers::blobstore::Containers;
use wattle_tests::ports;
use wattle_tests::requirement::left_out;
use wattle_tests::servers::{self, Server};

use crate::backends::S3;
use crate::blobstore::{conforms, containers, data, names, read, write};

pub(crate) const ACCESS_KEY: &str = "GK0123456789abcdef01234567";
pub(crate) const SECRET_KEY: &str =
    "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// A single-node cluster, which ends with the test.
pub(crate) struct Garage {
    _server: Server,
    program: PathBuf,
    config: PathBuf,
    pub(crate) port: u16,
}

impl Garage {
    pub(crate) async fn start(program: &Path, folder: &Path) -> Self {
        let port = ports::tcp().port();
        let rpc_port = ports::tcp().port();
        let config = folder.join("garage.toml");
        let at = folder.display();
        let text = format!(
            "metadata_dir = \"{at}/meta\"\ndata_dir = \"{at}/data\"\ndb_engine = \"sqlite\"\nreplication_factor = 1\n\
             rpc_bind_addr = \"127.0.0.1:{rpc_port}\"\nrpc_public_addr = \"127.0.0.1:{rpc_port}\"\nrpc_secret = \"{SECRET_KEY}\"\n\
             [s3_api]\ns3_region = \"garage\"\napi_bind_addr = \"127.0.0.1:{port}\"\n"
        );
        fs::write(&config, text).unwrap();

        let command = |words: &str| {
            let mut command = Command::new(program);
            command.arg("--config").arg(&config).args(words.split(' '));
            command
        };
        let server = Server::start("garage", command("server"), folder, &[rpc_port]).await;

        let admin = async |words: &str| {
            let attempt = async || match command(words).output().unwrap() {
                output if output.status.success() => Ok(String::from_utf8(output.stdout).unwrap()),
                output => Err(format!("{output:?}")),
            };
            server.until(&format!("accept `{words}`"), attempt).await
        };
        let node = admin("node id --quiet").await;
        let id = node.split('@').next().unwrap();
        admin(&format!("layout assign --zone here --capacity 1G {id}")).await;
        admin("layout apply --version 1").await;
        admin(&format!("key import --yes -n shop {ACCESS_KEY} {SECRET_KEY}")).await;
        admin("key allow --create-bucket shop").await;

        server.until_listening(&[port]).await;
        Self { _server: server, program: program.into(), config, port }
    }

    fn admin(&self, words: &str) {
        let mut command = Command::new(&self.program);
        let output = command.arg("--config").arg(&self.config).args(words.split(' ')).output();
        assert!(output.as_ref().unwrap().status.success(), "garage {words}: {output:?}");
    }

    fn containers(&self, more: &[(&str, &str)]) -> Arc<dyn Containers> {
        let endpoint = format!("http://127.0.0.1:{}", self.port);
        let login = [("access_key", ACCESS_KEY), ("secret_key", SECRET_KEY)];
        let place = [("endpoint", endpoint.as_str()), ("region", "garage")];
        let settings = place.iter().chain(&login).chain(more);
        let settings = settings.map(|(name, value)| ((*name).into(), (*value).into())).collect();
        containers(&S3, Path::new("/nowhere"), &settings)
    }
}

/// Finds Garage on this machine, or where `cargo xtask setup` installs it.
pub(crate) fn program() -> Option<PathBuf> {
    let installed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools/garage/bin");
    let installed = Some(installed.join("garage")).filter(|program| program.is_file());
    servers::program("garage").or(installed)
}

#[tokio::test]
async fn garage_passes_the_conformance_suite_with_buckets_and_within_one() {
    let Some(program) = program() else {
        return left_out("blob stores on a real server of S3", "this machine has no garage");
    };
    let folder = tempfile::tempdir().unwrap();
    let server = Garage::start(&program, folder.path()).await;
    let buckets = server.containers(&[]);
    buckets.check().await.unwrap();
    conforms(&*buckets, "`s3`: Garage, a bucket for each container").await;

    let shared = server.containers(&[("bucket", "shop")]);
    assert!(shared.check().await.unwrap_err().to_string().contains("NoSuchBucket"));
    server.admin("bucket create shop");
    server.admin("bucket allow --read --write shop --key shop");
    conforms(&*shared, "`s3`: Garage, all in one bucket").await;

    let size = super::PART * 2 + 1;
    shared.create("photos").await.unwrap();
    write(&*shared, "long", data(size)).await.unwrap();
    let end = read(&*shared, "long", (size as u64 - 3, u64::MAX)).await.unwrap();
    assert_eq!(end, [size - 3, size - 2, size - 1].map(|at| (at % 251) as u8));
    let why = server.containers(&[("secret_key", "other")]).check().await.unwrap_err().to_string();
    assert!(why.contains("signature") && !why.contains("other"), "{why}");
    let why = server.containers(&[("access_key", "GK0")]).check().await.unwrap_err().to_string();
    assert!(why.contains("No such key"), "{why}");

    // The right to write is needed after a write, or if the key has had it. Checking it creates nothing.
    let [idle, reader] = [(); 2].map(|()| server.containers(&[("bucket", "shop")]));
    shared.check().await.unwrap();
    idle.check().await.unwrap();
    assert_eq!(names(&*shared, "photos").await, ["long"]);
    assert_eq!(idle.created_at("wattle").await.unwrap(), None);
    server.admin("bucket deny --write shop --key shop");
    reader.check().await.unwrap();
    reader.check().await.unwrap();
    write(&*reader, "new", data(1)).await.unwrap_err();
    for containers in [&shared, &idle, &reader] {
        let why = containers.check().await.unwrap_err().to_string();
        assert!(why.contains("may not write to the bucket `shop`"), "{why}");
    }
    server.admin("bucket allow --write shop --key shop");
    shared.check().await.unwrap();
}

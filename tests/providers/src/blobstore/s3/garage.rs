//! The same operations on a real server of the protocol.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use wattle_node_providers::blobstore::Containers;
use wattle_tests::requirement::left_out;

use crate::backends::S3;
use crate::blobstore::{conforms, containers, data, names, read, write};

pub(crate) const ACCESS_KEY: &str = "GK0123456789abcdef01234567";
pub(crate) const SECRET_KEY: &str =
    "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// The timeout of a wait. It allows for a server that is starting, and for a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// A single-node cluster, which ends with the test.
pub(crate) struct Garage {
    process: Child,
    program: PathBuf,
    config: PathBuf,
    pub(crate) port: u16,
}

impl Garage {
    pub(crate) fn start(program: &Path, folder: &Path) -> Self {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [port, own] = listeners.map(|listener| listener.local_addr().unwrap().port());
        let (config, at) = (folder.join("garage.toml"), folder.display());
        let text = format!(
            "metadata_dir = \"{at}/meta\"\ndata_dir = \"{at}/data\"\ndb_engine = \"sqlite\"\nreplication_factor = 1\n\
             rpc_bind_addr = \"127.0.0.1:{own}\"\nrpc_public_addr = \"127.0.0.1:{own}\"\nrpc_secret = \"{SECRET_KEY}\"\n\
             [s3_api]\ns3_region = \"garage\"\napi_bind_addr = \"127.0.0.1:{port}\"\n"
        );
        fs::write(&config, text).unwrap();
        let command = |words: &str| {
            let mut command = Command::new(program);
            command.arg("--config").arg(&config).args(words.split(' ')).stdin(Stdio::null());
            command
        };
        let process = command("server").stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let garage = Self {
            process: process.unwrap(),
            program: program.into(),
            config: config.clone(),
            port,
        };
        let begun = Instant::now();
        let say = |words: &str| loop {
            let said = command(words).output().unwrap();
            if said.status.success() {
                return String::from_utf8(said.stdout).unwrap();
            }
            assert!(begun.elapsed() < PATIENCE, "garage {words}: {said:?}");
            std::thread::sleep(Duration::from_millis(100));
        };
        let id = say("node id --quiet");
        say(&format!("layout assign --zone here --capacity 1G {}", id.split('@').next().unwrap()));
        say("layout apply --version 1");
        say(&format!("key import --yes -n shop {ACCESS_KEY} {SECRET_KEY}"));
        say("key allow --create-bucket shop");
        garage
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

impl Drop for Garage {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Finds Garage on this machine, or where `cargo xtask setup` installs it.
pub(crate) fn program() -> Option<PathBuf> {
    let installed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools/garage/bin");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain([installed]);
    folders.map(|folder| folder.join("garage")).find(|program| program.is_file())
}

#[tokio::test]
async fn garage_passes_the_conformance_suite_with_buckets_and_within_one() {
    let Some(program) = program() else {
        return left_out("blob stores on a real server of S3", "this machine has no garage");
    };
    let folder = tempfile::tempdir().unwrap();
    let server = Garage::start(&program, folder.path());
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

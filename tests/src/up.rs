//! A builder that starts nodes.

use std::ffi::{OsStr, OsString};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use crate::certificate::Certificate;
use crate::clock::Clock;
use crate::mesh::Site;
use crate::network::Place;
use crate::node::TestNode;
use crate::paths;
use crate::publisher::Publisher;
use crate::wire::Wire;

/// `wattle up` with the flags that tests give it: on loopback, on a port of the system's choice,
/// without multicast, in a host-local directory of the mesh's own.
#[derive(Debug, Clone)]
pub struct Up {
    site: Arc<Site>,
    name: String,
    data: PathBuf,
    /// The admission flags, which only the first start needs.
    admission: Vec<OsString>,
    listen: Vec<OsString>,
    discovery: Vec<OsString>,
    trust: Vec<OsString>,
    more: Vec<OsString>,
    environment: Vec<(String, String)>,
    place: Option<Place>,
    clock: Option<Clock>,
    program: PathBuf,
}

impl Up {
    pub(crate) fn new(site: Arc<Site>, name: &str) -> Self {
        let data = site.folder().join(name);
        let admission = vec!["--mesh-key".into(), site.mesh_key().into()];
        let publisher = site.publisher().clone();
        let up = Self {
            site,
            name: name.into(),
            data,
            admission,
            listen: vec!["--listen".into(), "127.0.0.1:0".into()],
            discovery: vec!["--no-mdns".into()],
            trust: Vec::new(),
            more: Vec::new(),
            environment: Vec::new(),
            place: None,
            clock: None,
            program: paths::wattle(),
        };
        // The label shows that a node's statements have arrived, not only that it is connected.
        up.trusting(&publisher).label("name", name)
    }

    /// Adds a label.
    #[must_use]
    pub fn label(self, key: &str, value: &str) -> Self {
        self.args(["--label", &format!("{key}={value}")])
    }

    /// Adds flags.
    #[must_use]
    pub fn args<I>(mut self, args: I) -> Self
    where
        I: IntoIterator<Item: Into<OsString>>,
    {
        self.more.extend(args.into_iter().map(Into::into));
        self
    }

    /// Sets an environment variable.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.into(), value.into()));
        self
    }

    /// Serves HTTP.
    #[must_use]
    pub fn http(self) -> Self {
        self.args(["--http", "127.0.0.1:0"])
    }

    /// Serves HTTPS on `address`, with `certificate`.
    #[must_use]
    pub fn https(self, address: SocketAddr, certificate: &Certificate) -> Self {
        let address = address.to_string();
        self.args(["--https", &address])
            .args([OsStr::new("--https-cert"), certificate.file.as_os_str()])
            .args([OsStr::new("--https-key"), certificate.key.as_os_str()])
    }

    /// Runs this `wattle` binary instead of the one built with the tests.
    #[must_use]
    pub fn program(mut self, program: &Path) -> Self {
        self.program = program.into();
        self
    }

    /// Runs on `clock`. Commands that speak to the node don't, unless [`TestNode::verb_on`] runs them.
    #[must_use]
    pub fn clock(mut self, clock: &Clock) -> Self {
        self.clock = Some(clock.clone());
        self
    }

    /// Keeps its data elsewhere.
    #[must_use]
    pub fn data(mut self, folder: PathBuf) -> Self {
        self.data = folder;
        self
    }

    /// Joins with this certificate instead of the mesh's key.
    #[must_use]
    pub fn certificate(mut self, certificate: PathBuf) -> Self {
        self.admission = vec!["--paper".into(), certificate.into()];
        self
    }

    /// Joins with an invitation instead of the mesh's key.
    #[must_use]
    pub fn invited(mut self, token: &str) -> Self {
        self.admission = vec!["--invite".into(), token.into()];
        self
    }

    /// Starts as an already admitted node, with the credentials in its data folder.
    #[must_use]
    pub fn admitted(mut self) -> Self {
        self.admission.clear();
        self
    }

    /// Makes a mesh of its own, for development.
    #[must_use]
    pub fn dev(mut self) -> Self {
        self.admission = vec!["--dev".into()];
        self.listen.clear();
        self
    }

    /// Trusts `publisher` alone.
    #[must_use]
    pub fn trusting(mut self, publisher: &Publisher) -> Self {
        self.trust = vec!["--trust".into(), publisher.public().into()];
        self
    }

    /// Trusts nobody.
    #[must_use]
    pub fn trusting_nobody(mut self) -> Self {
        self.trust.clear();
        self
    }

    /// Listens on `address`, and on nothing else.
    #[must_use]
    pub fn listen(mut self, address: SocketAddr) -> Self {
        self.listen = vec!["--listen".into(), address.to_string().into()];
        self
    }

    /// Listens behind `wire`, and advertises the wire's address.
    #[must_use]
    pub fn behind(self, wire: &Wire) -> Self {
        let outside = wire.advertised();
        self.listen(wire.inside()).args(["--advertise", &outside])
    }

    /// Replaces the default discovery flags of [`Up`] with `flags`.
    #[must_use]
    pub fn discovery<I>(mut self, flags: I) -> Self
    where
        I: IntoIterator<Item: Into<OsString>>,
    {
        self.discovery = flags.into_iter().map(Into::into).collect();
        self
    }

    /// Runs in a place of a test network, as on a separate machine, with the default listening address and
    /// discovery.
    #[must_use]
    pub fn at(mut self, place: &Place) -> Self {
        self.place = Some(place.clone());
        self.listen.clear();
        self.discovery.clear();
        self
    }

    /// Starts it, and waits until it answers.
    pub async fn start(self) -> TestNode {
        let mut node = TestNode::new(self);
        node.ready().await;
        node.up().share_code();
        node
    }

    /// Starts several at once.
    pub async fn start_all<const N: usize>(nodes: [Self; N]) -> [TestNode; N] {
        let mut nodes = nodes.map(TestNode::new);
        for node in &mut nodes {
            node.ready().await;
            node.up().share_code();
        }
        nodes
    }

    /// Lets the started node exchange compiled code with other tests.
    fn share_code(&self) {
        // Benchmarks, which have no debug assertions, measure compilations too.
        let is_test = cfg!(debug_assertions);
        // A disk of the test's own may be nearly full, or hang.
        let has_usual_disk = self.data == self.site.folder().join(&self.name);
        let has_usual_compiler =
            self.program == paths::wattle() && !self.admission.iter().any(|flag| flag == "--dev");

        if is_test && has_usual_disk && has_usual_compiler {
            self.site.shared_code().add_node(&self.data);
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn data_folder(&self) -> &PathBuf {
        &self.data
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.site.folder().join(format!("{}.log", self.name))
    }

    /// The command of the first start.
    pub(crate) fn first(&self) -> Command {
        let mut command = self.again();
        command.args(&self.admission);
        command
    }

    /// The command of a later start: with the same flags, but nothing about admission.
    pub(crate) fn again(&self) -> Command {
        let mut command = self.bare();
        for flags in [&self.listen, &self.discovery, &self.trust, &self.more] {
            command.args(flags);
        }
        command
    }

    /// The command without any flag but the one that names the data folder.
    pub(crate) fn bare(&self) -> Command {
        let mut command = match &self.place {
            Some(place) => place.command(&self.program),
            None => Command::new(&self.program),
        };
        command.arg("up").arg("--data").arg(&self.data);
        if let Some(clock) = &self.clock {
            clock.apply_to(&mut command);
        }
        // The default directory through which nodes on one machine discover each other.
        let machine = match self.place {
            Some(_) => format!("run-{}", self.name),
            None => "run".into(),
        };
        command.env("XDG_RUNTIME_DIR", self.site.folder().join(machine));
        // The user's environment must not affect the tests.
        command.env_remove("WATTLE_LOG").env_remove("WATTLE_DATA");
        for name in ["HTTPS_PROXY", "ALL_PROXY", "NO_PROXY"] {
            command.env_remove(name).env_remove(name.to_lowercase());
        }
        command.envs(self.environment.iter().cloned());
        command
    }
}

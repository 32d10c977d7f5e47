//! An office of one machine and a plant of two, with the devices in their networks and one line between them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;
use wattle_tests::browser::Browser;
use wattle_tests::command;
use wattle_tests::network::{Network, Place};
use wattle_tests::process::Process;
use wattle_tests::servers::modbus::Modbus;
use wattle_tests::servers::{Server, mosquitto};
use wattle_tests::wait::{eventually, holds};

use super::erp::Erp;
use super::project::Project;
use super::{PATIENCE, shows};
use crate::machine::Machine;
use crate::site_address::start_keeper;

/// The floating addresses of the sites.
pub(super) const PLANT: &str = "10.77.0.100";
pub(super) const OFFICE: &str = "10.77.0.101";

/// The PLC's holding registers.
pub(super) const TEMPERATURE: u16 = 0;
pub(super) const SETPOINT: u16 = 1;

const PASSWORD: &str = "correct horse battery";

/// Timeout of a site's first start. Its nodes compile at a low priority, which takes minutes on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(900);

/// The fields are dropped in this order: processes, their network, and the folder with their logs.
pub(super) struct Sites {
    _keepers: [Process; 3],
    pub(super) plant: [Machine; 2],
    office: Machine,
    _broker: Server,
    pub(super) plc: Modbus,
    pub(super) erp: Erp,
    /// The plant's broker, PLC, sensors and tablet.
    floor: Place,
    /// The office's ERP system and browser.
    desk: Place,
    pub(super) network: Network,
    folder: TempDir,
}

impl Sites {
    /// Follows the README up to the sites' values.
    pub(super) async fn start(project: &Project) -> Self {
        let temporary = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
        let folder = temporary.path();
        let mut network = Network::new();
        network.lay_link();
        let floor = network.place();
        let desk = network.place_behind_link();

        let compile_time = format!("--compile-time={}", START_TIMEOUT.as_secs());
        let mut office = Machine::new(folder, "office", "office", network.place_behind_link());
        office.up(&["--harden", "--label", "cell=hq", &compile_time]).await;

        let join = office.place.join_address();
        let invite = ["invite", "--uses", "2", "--labels", "cell=north,role=line", "--join", &join];
        let invitation = office.run(&invite).await.ok();
        let token = invitation.split_whitespace().find(|word| word.starts_with("wattle-invite:"));
        let mut plant = ["north-1", "north-2"]
            .map(|name| Machine::new(folder, name, "office", network.place()));
        for machine in &mut plant {
            machine.up(&["--invite", token.unwrap(), &compile_time]).await;
        }

        let keepers = [&office, &plant[0], &plant[1]]
            .map(|machine| start_keeper(&machine.place, &machine.data(), folder));
        let sites = Self {
            _keepers: keepers,
            plant,
            office,
            _broker: mosquitto::start_at(&floor, folder).await,
            plc: Modbus::start_at(&floor, folder, &[20, 0]).await,
            erp: Erp::start(&desk),
            floor,
            desk,
            network,
            folder: temporary,
        };
        sites.deploy(project).await;
        sites
    }

    /// Adds the user `ada` at `site`, which has `address`.
    pub(super) async fn add_user(&self, site: &str, address: &str) {
        let token = format!("token-of-{site}");
        let file = self.folder.path().join("token");
        fs::write(&file, &token).unwrap();
        let put = ["secret", "put", "factory/web", "admin-token", "--site", site, "--file"];
        self.office.wattle(&[&put[..], &[file.to_str().unwrap()]].concat()).await.ok();

        eventually(&format!("{site} adds a user"), START_TIMEOUT, async || {
            let mut curl = self.desk.command(Path::new("curl"));
            curl.args(["--silent", "--show-error", "--fail-with-body", "--max-time", "30"]);
            curl.args(["--noproxy", "*", "--cacert"]).arg(self.root());
            curl.arg(format!("https://{address}/users"));
            curl.args(["-H", &format!("Authorization: Bearer {token}")]);
            curl.args(["-d", "name=ada", "-d", &format!("password={PASSWORD}")]);
            let answer = command::run(curl.into()).await;
            holds(answer.code == Some(0), answer)
        })
        .await;
    }

    /// Starts a browser in the site that has `address`, with the mesh's root installed, and logs in there.
    pub(super) async fn log_in(&self, address: &str) -> Browser {
        let place = if address == PLANT { &self.floor } else { &self.desk };
        let mut browser = Browser::start_at(place, &self.root()).await;
        browser.open(&format!("https://{address}/")).await;
        shows(&mut browser, "Log in").await;
        browser.submit("/login", &[("name", "ada"), ("password", PASSWORD)]).await;
        shows(&mut browser, "Logged in as ada").await;
        browser
    }

    /// Publishes a reading over MQTT, and waits until the broker has it.
    pub(super) async fn sense(&self, sensor: &str, celsius: u16) {
        let mut publish = self.floor.command(Path::new("mosquitto_pub"));
        publish.args(["--host", &self.floor.address().to_string(), "--qos", "1"]);
        publish.args(["--topic", &format!("sensors/{sensor}"), "--message", &celsius.to_string()]);
        command::run(publish.into()).await.ok();
    }

    /// Waits until a query of one column at `site` has these `rows`, which spaces separate.
    pub(super) async fn has(&self, site: &str, query: &str, rows: &str) {
        eventually(&format!("`{query}` is `{rows}` at {site}"), PATIENCE, async || {
            let sql = ["store", "sql", "factory/data", "--site", site, "--csv", query];
            let answer = self.office.wattle(&sql).await;
            let found: Vec<&str> = answer.stdout.lines().skip(1).collect();
            holds(answer.code == Some(0) && found.join(" ") == rows, &answer)
        })
        .await;
    }

    /// Waits until the plant can do without either machine, and returns the one that has its address.
    pub(super) async fn holder(&self) -> usize {
        for machine in &self.plant {
            can_take_over(machine).await;
        }
        eventually("one machine has the address", PATIENCE, async || {
            let mut holders = Vec::new();
            for (index, machine) in self.plant.iter().enumerate() {
                let mut ip = machine.place.command(Path::new("ip"));
                ip.arg("address");
                if command::run(ip.into()).await.ok().contains(PLANT) {
                    holders.push(index);
                }
            }
            holds(holders.len() == 1, &holders).map(|()| holders[0])
        })
        .await
    }

    async fn deploy(&self, project: &Project) {
        // The test's network has no names, and nobody waits for minutes.
        project.edit_manifest(&[
            ("broker.lan", &self.floor.address().to_string()),
            ("https://erp.example", "http://erp.example"),
            ("erp.example", &self.erp.address.to_string()),
            ("escalate-seconds = \"120\"", "escalate-seconds = \"3\""),
            ("every = \"1min\"", "every = \"5s\""),
        ]);

        let office = &self.office;
        office.wattle(&["mesh", "https"]).await.ok();
        project.deploy(office).await;
        office.wattle(&["site", "set", "hq", &format!("address={OFFICE}")]).await.ok();
        let address = format!("address={PLANT}");
        let plc = format!("plc={}", self.plc.address());
        office.wattle(&["site", "set", "north", &address, &plc]).await.ok();
        fs::write(self.root(), office.wattle(&["mesh", "https", "root"]).await.ok()).unwrap();
    }

    fn root(&self) -> PathBuf {
        self.folder.path().join("root.crt")
    }
}

/// Waits until `machine` runs the pages, is ready for the address, and knows all three voters of the plant's database.
async fn can_take_over(machine: &Machine) {
    eventually(&format!("{} can take over", machine.name), START_TIMEOUT, async || {
        for path in ["/.well-known/wattle/ready", "/login"] {
            let (status, body) = machine.request("GET", "localhost", path).await;
            holds(status == 200, (path, status, body))?;
        }
        let stores = machine.wattle(&["store", "ls", "--site", "north"]).await.stdout;
        let has_role = |role: &&str| stores.contains(*role);
        holds(["leader", "follower", "tiebreaker"].iter().all(has_role), &stores)
    })
    .await;
}

//! Two machines with nginx, and keepalived with its default timers and a check of nginx.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use tempfile::TempDir;
use wattle_tests::certificate::Certificate;
use wattle_tests::network::{Network, Place};
use wattle_tests::process::Process;
use wattle_tests::servers::{self, nginx};

use super::tablet::Tablet;
use super::{ADDRESS, Gateways};

pub(super) struct PlainSite {
    machines: Vec<Machine>,
    tablet: Tablet,
    certificate: Certificate,
    _folder: TempDir,
}

struct Machine {
    _keepalived: Process,
    nginx: Process,
    place: Place,
    folder: PathBuf,
}

impl PlainSite {
    pub(super) fn open() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let mut network = Network::new();
        let certificate = Certificate::write(folder.path(), &ADDRESS.to_string());

        let mut machines = Vec::new();
        for name in ["first", "second"] {
            let place = network.place();
            let folder = folder.path().join(name);
            fs::create_dir(&folder)?;
            let keepalived = start_keepalived(&place, &folder)?;
            let nginx = start_nginx(&place, &folder, &certificate)?;
            machines.push(Machine { _keepalived: keepalived, nginx, place, folder });
        }
        let tablet = Tablet::new(network.place(), &certificate.file)?;
        Ok(Self { machines, tablet, certificate, _folder: folder })
    }
}

impl Gateways for PlainSite {
    fn tablet(&self) -> &Tablet {
        &self.tablet
    }

    fn machine(&self, number: usize) -> Result<(&Place, u32)> {
        let machine = self.machines.get(number).context("no such machine")?;
        Ok((&machine.place, machine.nginx.id()))
    }

    async fn restart(&mut self, number: usize) -> Result<()> {
        let machine = self.machines.get_mut(number).context("no such machine")?;
        machine.nginx.kill();
        machine.nginx = start_nginx(&machine.place, &machine.folder, &self.certificate)?;
        Ok(())
    }

    async fn check_ready(&self) -> Result<()> {
        for Machine { place, .. } in &self.machines {
            place.tcp_socket().connect((place.address(), 443).into()).await?;
        }
        Ok(())
    }
}

fn start_keepalived(place: &Place, folder: &Path) -> Result<Process> {
    let file = folder.join("keepalived.conf");
    let curl = servers::program("curl").context("no curl")?;
    let check = format!("{} --fail --insecure --noproxy 127.0.0.1 --max-time 1", curl.display());
    let configuration = format!(
        "global_defs {{\nscript_user root\n}}\n\
         vrrp_script nginx {{\nscript \"{check} https://127.0.0.1/\"\n}}\n\
         vrrp_instance site {{\ninterface eth0\nvirtual_router_id 1\nnopreempt\n\
         virtual_ipaddress {{\n{ADDRESS}\n}}\ntrack_script {{\nnginx\n}}\n}}\n"
    );
    fs::write(&file, configuration)?;

    let mut command = place.command(&servers::program("keepalived").context("no keepalived")?);
    command.args(["--dont-fork", "--log-console", "--no-syslog", "--vrrp", "--use-file"]).arg(file);
    command
        .arg("--pid")
        .arg(folder.join("main.pid"))
        .arg("--vrrp_pid")
        .arg(folder.join("vrrp.pid"));
    Ok(Process::start(command, &folder.join("keepalived.log")))
}

fn start_nginx(place: &Place, folder: &Path, certificate: &Certificate) -> Result<Process> {
    let file = certificate.file.display();
    let key = certificate.key.display();
    let server = format!(
        "server {{ listen 443 ssl; ssl_certificate {file}; ssl_certificate_key {key}; return 200; }}"
    );
    let mut command = place.command(&servers::program("nginx").context("no nginx")?);
    nginx::configure(&mut command, folder, &server);
    Ok(Process::start(command, &folder.join("nginx.log")))
}

//! `wattle mesh https`.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use http::Method;
use serde_json::json;
use wattle_contracts::id::{CellName, Digest};
use wattle_contracts::record::{GatewaySpec, HttpsRoot};
use wattle_contracts::secret;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::gateways::Validity;
use wattle_node_api::https::Certified;
use wattle_node_api::signing::Asked;
use wattle_node_api::{ChangeReply, HttpsRootReply, ROOT_PATH};
use wattle_node_local::input::{pem, read_file};
use wattle_node_local::{data_dir, timestamp};
use zeroize::Zeroizing;

use super::NodeArgs;
use super::output::{print, print_outcome, rfc3339, shown};

const PATH: &str = "/v1/https-root";

/// The validity of a root. Replacing it means a visit to every device.
const LIFETIME: Duration = Duration::from_secs(25 * 365 * 24 * 3600);

/// The start of a root's validity, in 2020. It is fixed, so that this machine's clock can't put it into the future.
const BEGINS: UnixMillis = UnixMillis(1_577_836_800_000);

/// Maximum size of a root's file, in bytes.
const MAX_FILE: usize = 64 << 10;

/// Give the mesh a root for HTTPS, which devices install once.
///
/// Run this at the office. Its machines get the root's key, and sign a certificate for each site whose apps have
/// `https = true` in [gateway]. Run it again with the same file when the office has new machines.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct Https {
    #[command(subcommand)]
    verb: Option<HttpsVerb>,
    /// The root with its private key. It is created if it does not exist.
    #[arg(long, value_name = "FILE", default_value = "https.key")]
    key: PathBuf,
    /// A domain of your own that a new root may sign for, besides .internal, .local and .home.arpa. It can't be added
    /// later.
    #[arg(long = "domain", value_name = "DOMAIN")]
    domains: Vec<String>,
    /// Replace the mesh's root with another one, which every device must then install. After a theft, revoke the
    /// stolen machine first.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Subcommand)]
enum HttpsVerb {
    /// Show the root, and the machines that sign with it.
    Show(NodeArgs),
    /// Print the root's certificate, which devices install.
    Root(NodeArgs),
}

impl Https {
    pub(super) async fn run(self) -> Result<()> {
        match &self.verb {
            Some(HttpsVerb::Show(node)) => show(node, &node.client()?.get(PATH).await?),
            Some(HttpsVerb::Root(node)) => {
                let reply: HttpsRootReply = node.client()?.get(PATH).await?;
                let certificate = &existing(&reply)?.certificate;
                print_outcome(node.json, &json!({ "certificate": certificate }), certificate)
            }
            None => self.declare().await,
        }
    }

    async fn declare(self) -> Result<()> {
        let client = self.node.client()?;
        let before: HttpsRootReply = client.get(PATH).await?;
        let current = before.root.map(|root| root.certificate);
        let file = self.key.display();

        let is_new = !self.key.exists();
        let certified = if is_new {
            self.create(current.is_some() && !self.replace)?
        } else {
            read(&self.key)?
        };
        let is_same = current.map(|current| current == certified.certificate);
        ensure!(
            !(self.replace && is_same == Some(true)),
            "{file} has the mesh's present root, so nothing was replaced: name a new file with --key"
        );
        ensure!(
            self.replace || is_same != Some(false),
            "the mesh has another root than that in {file}, so nothing was changed: name its file with --key, or add \
             --replace, after which every device must install the new root"
        );
        let terms = certified.terms()?;
        if let Some(domain) = self.domains()?.difference(&terms.domains).next() {
            bail!(
                "the root in {file} does not cover {domain}, and can't be changed: make another with --replace and a \
                 new file in --key"
            );
        }

        let key = secret::seal(&HttpsRoot::sealed_as()?, &certified.key, &before.recipients)
            .context("can't seal the root's key")?;
        let (domains, expires) = (terms.domains, terms.expires);
        let root = HttpsRoot { certificate: certified.certificate, domains, expires, key };
        let asked = Asked::record(HttpsRoot::key(), root.to_body());
        let _: ChangeReply = client.declare(Method::PUT, PATH, &root, &asked).await?;

        show(&self.node, &client.get(PATH).await?)?;
        if is_new && !self.node.json {
            print(&format!(
                "\nits private key is in {file}: keep that offline, since the office's next machines need it\n"
            ))?;
        }
        Ok(())
    }

    /// Makes a root, and saves it before the mesh can depend on it.
    fn create(&self, would_replace: bool) -> Result<Certified> {
        ensure!(
            !would_replace,
            "the mesh has a root already, and there is no {}: name its file with --key; if that is lost or stolen, add \
             --replace, after which every device must install the new root",
            self.key.display()
        );
        let mut domains = self.domains()?;
        domains.extend(HttpsRoot::LOCAL_DOMAINS.map(String::from));

        let validity =
            Validity { begins: BEGINS, expires: timestamp::now().max(BEGINS).plus(LIFETIME) };
        let certified = Certified::root(&domains, validity)?;
        data_dir::write_private(&self.key, certified.to_pem()?.as_bytes())?;
        Ok(certified)
    }

    fn domains(&self) -> Result<BTreeSet<String>> {
        let parse = |text: &String| {
            let name =
                GatewaySpec::parse_name(text.trim_start_matches(['*', '.']), &CellName::default());
            name.ok().with_context(|| {
                format!("`{}` is not a domain, such as shops.example", shown(text))
            })
        };
        self.domains.iter().map(parse).collect()
    }
}

fn read(path: &Path) -> Result<Certified> {
    let read = || {
        let file = Zeroizing::new(read_file(path, MAX_FILE)?);
        let certificates = pem::certificates(&file)?;
        let certificate = certificates.first().context("it has no certificate")?;
        anyhow::Ok(Certified::read_root(&pem::private_key(&file)?, certificate)?)
    };
    read().with_context(|| {
        format!("can't use {}, which should be a file of wattle mesh https", path.display())
    })
}

fn existing(reply: &HttpsRootReply) -> Result<&HttpsRoot> {
    reply.root.as_ref().context("the mesh has no HTTPS root: at the office, run wattle mesh https")
}

fn show(node: &NodeArgs, reply: &HttpsRootReply) -> Result<()> {
    let root = existing(reply)?;
    let certificates = pem::certificates(root.certificate.as_bytes())?;
    let fingerprint = certificates.first().map(|der| Digest::of(der).hex()).unwrap_or_default();
    let domains: Vec<&str> = root.domains.iter().map(String::as_str).collect();

    let mut text = format!(
        "root     SHA-256 {fingerprint}\nuntil    {}\ncovers   {}, and private IPv4 addresses\n",
        rfc3339(root.expires.0),
        shown(&domains.join(", "))
    );
    let _ = match reply.issuers.as_slice() {
        [] => writeln!(
            text,
            "issuers  none: at the office, run wattle mesh https --key FILE with the root's file"
        ),
        issuers => writeln!(text, "issuers  {}", shown(&reply.names.all(issuers))),
    };
    let _ = writeln!(
        text,
        "\ndevices get it from {ROOT_PATH} at any gateway, or from: wattle mesh https root > root.crt"
    );

    let value = json!({
        "fingerprint": fingerprint,
        "expires": root.expires.0,
        "domains": domains,
        "issuers": reply.issuers,
    });
    print_outcome(node.json, &value, &text)
}

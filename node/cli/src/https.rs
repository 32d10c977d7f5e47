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
use wattle_mesh_core::gateways::{RootChange, Validity};
use wattle_node_api::https::Certified;
use wattle_node_api::signing::Asked;
use wattle_node_api::{ChangeReply, Client, HttpsRootReply, ROOT_PATH};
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
    /// Return to a root that was replaced by mistake.
    #[arg(long, requires = "replace")]
    not_stolen: bool,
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
        let is_new = !self.key.exists();
        let certified = if is_new {
            self.create(before.history.has_root() && !self.replace)?
        } else {
            read(&self.key)?
        };

        let digest = Digest::of(certified.certificate.as_bytes());
        let declared = self.put(&client, &before, certified).await;
        let after = client.get::<HttpsRootReply>(PATH).await;
        // A file that the mesh has never used would later pass for its root's.
        let is_unused = |it: &HttpsRootReply| it.history.change_to(digest) != RootChange::Same;
        if is_new && declared.is_err() && after.as_ref().is_ok_and(is_unused) {
            _ = std::fs::remove_file(&self.key);
        }
        declared?;

        show(&self.node, &after?)?;
        if is_new && !self.node.json {
            print(&format!(
                "\nits private key is in {}: keep that offline, since the office's next machines need it\n",
                self.key.display()
            ))?;
        }
        Ok(())
    }

    /// Seals the key of `certified` to the machines of the node's site, and makes it the mesh's root.
    async fn put(
        &self,
        client: &Client,
        before: &HttpsRootReply,
        certified: Certified,
    ) -> Result<()> {
        let digest = Digest::of(certified.certificate.as_bytes());
        self.check_is_meant(before.history.change_to(digest))?;
        let terms = certified.terms()?;
        if let Some(domain) = self.domains()?.difference(&terms.domains).next() {
            bail!(
                "the root in {} does not cover {domain}, and can't be changed: make another with --replace and a \
                 new file in --key",
                self.key.display()
            );
        }

        let key = secret::seal(&HttpsRoot::sealed_as()?, &certified.key, &before.recipients)
            .context("can't seal the root's key")?;
        let root = HttpsRoot {
            certificate: certified.certificate,
            domains: terms.domains,
            expires: terms.expires,
            key,
            replaced: before.history.replaced_by(digest),
        };
        let asked = Asked::record(HttpsRoot::key(), root.to_body());
        let _: ChangeReply = client.declare(Method::PUT, PATH, &root, &asked).await?;
        Ok(())
    }

    fn check_is_meant(&self, change: RootChange) -> Result<()> {
        let file = self.key.display();
        match change {
            RootChange::Same if self.replace => bail!(
                "{file} has the mesh's present root, so nothing was replaced: name a new file with --key"
            ),
            RootChange::Replacement if !self.replace => bail!(
                "the mesh has another root than that in {file}, so nothing was changed: name its file with --key, or add \
                 --replace, after which every device must install the new root"
            ),
            RootChange::Return if !self.not_stolen => bail!(
                "the root in {file} was replaced, and may have been stolen, so nothing was changed: name the file of the \
                 present root with --key. To undo a mistaken replacement, add --replace --not-stolen"
            ),
            _ => Ok(()),
        }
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
    reply.root.as_ref().context(if reply.history.has_root() {
        "the record of the mesh's HTTPS root has ended: at the office, run wattle mesh https --key FILE with the root's file"
    } else {
        "the mesh has no HTTPS root: at the office, run wattle mesh https"
    })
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

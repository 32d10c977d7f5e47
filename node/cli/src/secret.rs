//! `wattle secret`.

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, Read as _};
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use wattle_contracts::id::{CellName, ComponentId, ConfigName, NodeId};
use wattle_contracts::record::{ConfigKey, RecordBody, RecordKey, Secret, Site, SiteRecord as _};
use wattle_contracts::secret;
use wattle_node_api::signing::Asked;
use wattle_node_api::{ChangeReply, Names, SecretInfo, SecretNodes, SecretRequest, SecretsReply};
use zeroize::Zeroizing;

use super::NodeArgs;
use super::output::{changed, print, print_json, rfc3339, table};
use super::site::{SiteArgs, fetch_roster};

#[derive(Subcommand)]
pub(super) enum SecretVerb {
    /// Set a component's secret, read from standard input.
    ///
    /// The secret is sealed (encrypted) on this machine for the nodes that may run the component. It is opened only
    /// there, when the component reads it (`wattle:secrets`).
    ///
    /// The component need not be declared yet: the secret is then sealed to the node that receives this command,
    /// which hands it over later.
    ///
    /// With --site, only that site gets it, and reads it instead of a shared secret with the same name.
    ///
    /// Setting it again replaces the value. The component gets the new one at its next read, without a restart.
    Put(Put),
    /// Delete a secret.
    Rm(Rm),
    /// List the secrets, and the nodes that can open them. Values are never shown.
    Ls(Ls),
}

#[derive(Args)]
pub(super) struct Put {
    /// The component: app/component.
    #[arg(value_name = "COMPONENT")]
    component: ComponentId,
    /// The name under which the component reads it.
    #[arg(value_name = "NAME")]
    name: ConfigName,
    /// Use the exact contents of this file, instead of standard input (from which one trailing line feed is removed).
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(super) struct Rm {
    /// The component: app/component.
    #[arg(value_name = "COMPONENT")]
    component: ComponentId,
    /// The name under which the component reads it.
    #[arg(value_name = "NAME")]
    name: ConfigName,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(super) struct Ls {
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

impl SecretVerb {
    pub(super) async fn run(self) -> Result<()> {
        match self {
            Self::Put(verb) => verb.run().await,
            Self::Rm(Rm { component, name, site, node }) => {
                let about = at_site(ConfigKey { component, name }, site.cell()?.as_ref())?;
                let reply = change(&node, &about, None).await?;
                changed(&reply, "removed secret", node.json)
            }
            Self::Ls(verb) => verb.run().await,
        }
    }
}

impl Put {
    async fn run(self) -> Result<()> {
        let Self { component, name, file, site, node } = self;
        let about = at_site(ConfigKey { component, name }, site.cell()?.as_ref())?;
        let value = match file {
            Some(path) => Zeroizing::new(
                wattle_node_local::input::read_file(&path, Secret::MAX_VALUE)
                    .with_context(|| format!("can't read {}", path.display()))?,
            ),
            None => from_input(&about)?,
        };
        let path = match about.site() {
            Some(_) => path_of(&about),
            None => format!("/v1/secrets/{}", about.component),
        };
        let client = node.client()?;
        let SecretNodes { nodes } = client.get(&path).await?;
        let sealed = secret::seal(&about, &value, &nodes)
            .with_context(|| format!("can't seal secret `{about}`"))?;
        let reply = change(&node, &about, Some(sealed)).await?;
        changed(&reply, "put secret", node.json)?;
        if let Some(what) = unintended(&value) {
            eprintln!("wattle: secret `{about}` {what}");
        }
        if node.json {
            Ok(())
        } else {
            let names = Names::known_to(&client).await?;
            print(&format!("sealed to {}\n", listed(&nodes, &names)))
        }
    }
}

/// The secret that takes the place of `shared` at `site`, or `shared` itself without a site.
pub(super) fn at_site(shared: ConfigKey, site: Option<&CellName>) -> Result<ConfigKey> {
    ensure!(
        shared.site().is_none(),
        "names such as `{}` are reserved for the secrets of a site: name it as {}",
        shared.name,
        shared.as_arguments()
    );
    let Some(site) = site else { return Ok(shared) };
    shared.at_site(site).context("the name is too long for the secret of a site")
}

fn path_of(about: &ConfigKey) -> String {
    let name = utf8_percent_encode(about.name.as_str(), NON_ALPHANUMERIC);
    format!("/v1/secrets/{}/{name}", about.component)
}

/// A warning about bytes that an editor may have added to a password. A secret may be any bytes, so none are removed.
fn unintended(value: &[u8]) -> Option<&'static str> {
    let line = value.trim_ascii();
    let is_one_line = str::from_utf8(line).is_ok_and(|line| !line.contains(['\r', '\n']));
    match value {
        [] => Some("is empty"),
        [0xef, 0xbb, 0xbf, ..] => Some(
            "begins with a byte-order mark, which the component reads as part of the secret; if \
             that is unintended, save it as UTF-8 without one, and put it again",
        ),
        [0xff, 0xfe, _, 0, ..] | [0xfe, 0xff, 0, ..] => Some(
            "looks like UTF-16, which the component reads unchanged; if that is unintended, save \
             it as UTF-8, and put it again",
        ),
        _ if is_one_line && line.len() < value.len() => Some(
            "begins or ends with a line break or a space, which the component reads as part of \
             the secret; if that is unintended, put it again without",
        ),
        _ => None,
    }
}

/// Reads the secret from standard input. Arguments are not used, because other users can see them.
fn from_input(about: &ConfigKey) -> Result<Zeroizing<Vec<u8>>> {
    let mut input = std::io::stdin().lock();
    if input.is_terminal() {
        bail!(
            "no value for secret `{about}`: write it to standard input, which must not be a \
             terminal (wattle secret put … < FILE), or name a file with --file"
        );
    }
    // Allocate the full size at once: growing would leave copies behind.
    let mut value = Zeroizing::new(Vec::with_capacity(Secret::MAX_VALUE + 2));
    let most = Secret::MAX_VALUE as u64 + 2;
    input.by_ref().take(most).read_to_end(&mut value).context("can't read the secret")?;
    if value.last() == Some(&b'\n') {
        value.pop();
    }
    Ok(value)
}

pub(super) async fn change(
    node: &NodeArgs,
    about: &ConfigKey,
    secret: Option<Secret>,
) -> Result<ChangeReply> {
    let path = path_of(about);
    let body = match &secret {
        Some(secret) => RecordBody::Secret(Box::new(secret.clone())),
        None => RecordBody::Tombstone,
    };
    let client = node.client()?;
    let mut records = vec![(RecordKey::Secret(about.clone()), body)];
    // The first secret of any site comes with a record of that site's present name.
    if let Some(id) = about.site().filter(|_| secret.is_some())
        && let Some(site) = fetch_roster(&client).await?.site(&id)
    {
        records.push((Site::key(&id), Site { name: site.name.clone() }.to_body()));
    }

    let request = SecretRequest { secret };
    Ok(client.declare(Method::PUT, &path, &request, &Asked::records(records)).await?)
}

impl Ls {
    async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let mut reply: SecretsReply = client.get("/v1/secrets").await?;
        if let Some(site) = self.site.cell()? {
            let roster = fetch_roster(&client).await?;
            ensure!(
                roster.site(&site).is_none_or(|site| site.values.is_some()),
                "this node has the secrets of its own site only: run the command at a central \
                 site, such as the office"
            );
            keep_in_force(&mut reply.secrets, &site);
        }
        if self.node.json {
            return print_json(&reply);
        }
        if reply.secrets.is_empty() {
            return print("no secrets\n");
        }
        let names = Names::known_to(&client).await?;
        let rows: Vec<_> = reply.secrets.iter().map(|info| row(info, &names)).collect();
        let header = ["COMPONENT", "NAME", "SEALED TO", "HANDED OVER TO", "THROUGH", "AT"];
        // Scripts depend on the released columns, so the site comes last, and only if there is one.
        if reply.secrets.iter().all(|info| info.site.is_none()) {
            return print(&table(header, &rows));
        }

        let sites = fetch_roster(&client).await?.names();
        let site_of = |info: &SecretInfo| match &info.site {
            // A new site may have taken the name of a closed one, and has none of its secrets.
            Some(id) if sites.is_closed(id) => format!("{}={id} (closed)", CellName::LABEL),
            Some(id) => sites.name(id).map_or_else(|| id.to_string(), ToString::to_string),
            None => "-".into(),
        };
        let rows = rows.into_iter().zip(&reply.secrets);
        let rows: Vec<_> = rows.map(|(row, info)| with_last(row, site_of(info))).collect();
        print(&table(with_last(header, "SITE"), &rows))
    }
}

/// Keeps the secrets that components read at `site`: its own, and the shared ones that those don't replace.
fn keep_in_force(secrets: &mut Vec<SecretInfo>, site: &CellName) {
    let name_of = |info: &SecretInfo| (info.component.clone(), info.name.clone());
    let own = secrets.iter().filter(|info| info.site.as_ref() == Some(site));
    let own: BTreeSet<_> = own.map(name_of).collect();
    secrets.retain(|info| match &info.site {
        Some(of) => of == site,
        None => !own.contains(&name_of(info)),
    });
}

fn with_last<T>([component, name, sealed, handed, writer, at]: [T; 6], last: T) -> [T; 7] {
    [component, name, sealed, handed, writer, at, last]
}

/// The names of these nodes, or only their number if there are many. `--json` lists all.
fn listed(nodes: &[NodeId], names: &Names) -> String {
    const MAX_NAMED: usize = 8;
    if nodes.len() > MAX_NAMED { format!("{} nodes", nodes.len()) } else { names.all(nodes) }
}

fn row(info: &SecretInfo, names: &Names) -> [String; 6] {
    [
        info.component.to_string(),
        info.name.clone(),
        match &info.from_node {
            Some(of) => format!("nobody: value {of} of its node"),
            None => listed(&info.sealed_to, names),
        },
        listed(&info.not_sealed_to, names),
        names.short(info.writer),
        rfc3339(info.at),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn editor_additions_to_a_password_are_reported_and_keys_are_unchanged() {
        let told: [(&[u8], &str); 6] = [
            (b"", "empty"),
            (b"token\r", "line break"),
            (b"token \n\n", "line break"),
            (b" token", "a space"),
            (b"\xef\xbb\xbftoken", "byte-order mark"),
            (b"\xff\xfet\0o\0", "UTF-16"),
        ];
        for (value, what) in told {
            assert!(unintended(value).is_some_and(|said| said.contains(what)), "{value:?}");
        }
        for value in [&b"a token"[..], b"-----BEGIN\nkey\n-----END\n", b"\x80\x01\n"] {
            assert_eq!(unintended(value), None, "{value:?}");
        }
    }
}

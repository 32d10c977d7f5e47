//! `wattle up -d`: sets up a node, and starts it in the background.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::time::{Instant, sleep};
use wattle_contracts::id::MeshId;
use wattle_contracts::trust::{Authority, AuthoritySigner as _};
use wattle_mesh_net::JoinTarget;
use wattle_node_api::{Client, NodesReply};
use wattle_node_daemon::{OtelVariables, process};
use wattle_node_local::data_dir::{self, DataDir};

use super::background::{Background, POLL_INTERVAL};
use super::before::Before;
use super::joining::{self, Joining};
use super::proxy::ProxyVariables;
use super::{Complete, Options, ownership};
use crate::harden::harden_new;
use crate::invite;
use crate::node_args::socket_of;
use crate::output::print;
use crate::settings::{self, FILE, InEffect};
use crate::site::fetch_roster;
use crate::user_keys::UserKeys;

/// The default HTTP ports. The first free one is used.
const HTTP_PORTS: std::ops::Range<u16> = 8080..8100;

/// Delay after which the user is told that the node is still starting.
const SLOW_START_NOTICE_DELAY: Duration = Duration::from_secs(10);

/// The way in which a node is admitted to a mesh.
struct Admission {
    mesh: MeshId,
    /// The key of that mesh, if the operator has it.
    authority: Option<(Authority, PathBuf)>,
    /// Whether the mesh is being created now.
    is_new_mesh: bool,
    /// Whether the node joined by an invitation, now or earlier. The mesh then already has its admin.
    is_guest: bool,
    /// The addresses of the mesh, if the node is invited now.
    invited_to: Option<Vec<JoinTarget>>,
}

pub(super) async fn run(mut complete: Complete) -> Result<()> {
    // Keys pass through here, so disable core dumps.
    let _ = wattle_node_local::system::disable_core_dumps();
    // The process in the background has another working directory.
    complete.options.data = std::path::absolute(&complete.options.data)?;
    let (data, user_keys) = (complete.options.data.clone(), UserKeys::open()?);
    let client = Client::new(&data.join("api.sock"), None);
    let mut background = Background::of(&data);
    let running = client.get::<NodesReply>("/v1/nodes").await.ok();
    let (nodes, mut admission) = match running {
        Some(nodes) => {
            if complete.settings.told(&complete.known).next().is_some() {
                bail!(
                    "this node is already running, with the settings that it was started with; \
                     to change them: wattle node leave, then repeat this command"
                );
            }
            warn_of_edits(&complete, &data);
            let mesh: MeshId =
                nodes.mesh.parse().context("the node's response has no valid mesh id")?;
            let certificate = DataDir::open(&data)?.certificate()?;
            let used_invitation = certificate.and_then(|it| it.invite_key());
            if let Some(said) = &complete.options.invite {
                let token = invite::read_token(said)?;
                joining::joined_before(&nodes, mesh, &token, &data)?;
                if used_invitation != Some(token.invitation.body.key) {
                    joining::check_has_labels(&nodes, &token)?;
                }
            }
            let authority = user_keys.mesh_key()?.filter(|authority| authority.mesh() == mesh);
            let authority = authority.map(|authority| (authority, user_keys.mesh_key_path()));
            let is_guest = used_invitation.is_some();
            (nodes, Admission { mesh, authority, is_new_mesh: false, is_guest, invited_to: None })
        }
        None => {
            let before = Before::of(&data)?;
            if !before.is_member() && socket_of(&data) != data.join("api.sock") {
                bail!(
                    "this machine already runs a node as a system service: `wattle node ls` shows \
                     it, and `wattle invite` invites another machine. For a node of your own \
                     beside it, name a folder: wattle up -d --data FOLDER"
                );
            }
            let admission = prepare(&mut complete, &user_keys, &before)?;
            let nodes = match background.start(&data) {
                Ok(()) => started(&client, &mut background, &data).await,
                Err(error) => Err(error),
            };
            // Discard this attempt's settings on failure.
            let nodes = nodes.inspect_err(|_| before.put_back_settings())?;
            // The node logs this too, but nobody watches the log of a node in the background.
            if let Some(warning) = process::UNOPTIMIZED_WARNING {
                eprintln!("wattle: {warning}");
            }
            let nodes = match &admission.invited_to {
                None => joining::rejoin(&client, nodes).await?,
                Some(invited_to) => match joining::join(&client, nodes, invited_to).await? {
                    Joining::GoesOn(nodes) => *nodes,
                    Joining::Interrupted => {
                        background.stop();
                        bail!("interrupted: the node was stopped; to continue: wattle up -d");
                    }
                    Joining::Refused(why) => {
                        background.stop();
                        if background.has_stopped().await? {
                            before.put_back();
                        }
                        bail!(why);
                    }
                },
            };
            (nodes, admission)
        }
    };
    joining::check_not_revoked(&nodes)?;
    if let Some((authority, path)) = &admission.authority
        && *path == user_keys.mesh_key_path()
        && !admission.is_guest
    {
        // This also covers an earlier attempt that only created the key.
        let is_new = admission.is_new_mesh;
        admission.is_new_mesh = ownership::claim(&client, authority, &user_keys, is_new).await?;
    }
    if complete.options.harden {
        let (authority, _) = admission.authority.as_ref().context(
            "the node runs, but its mesh was not created here; to harden it: wattle mesh harden",
        )?;
        harden_new(&client, authority.key()).await?;
    }
    // Leaving a flag out does not remove its setting.
    let has_flags = complete.settings.told(&complete.known).next().is_some();
    let kept: Vec<_> =
        complete.settings.remembered().map(|(name, ..)| format!("--{name}")).collect();
    if has_flags && !kept.is_empty() {
        eprintln!("it also uses the remembered {}; `--NAME=off` removes one", kept.join(", "));
    }
    let is_hardened = fetch_roster(&client).await.is_ok_and(|roster| roster.hardening.is_some());
    print(&report(&nodes, &admission, &background, &data, is_hardened)?)?;
    if admission.invited_to.is_some() { joining::check_way_out(&nodes) } else { Ok(()) }
}

/// Warns if the settings files differ from what the running node was started with.
fn warn_of_edits(complete: &Complete, data: &Path) {
    if let Some(variables) = OtelVariables::of_environment()
        && OtelVariables::saved(data).is_ok_and(|saved| saved != variables)
    {
        eprintln!(
            "wattle: the node is already running, so these OTEL_* variables are not applied\n\
             to restart it: wattle node leave, then repeat this command"
        );
    }
    if ProxyVariables::load(data).ok() != ProxyVariables::saved(data).ok() {
        eprintln!(
            "wattle: the node is already running, so HTTPS_PROXY and NO_PROXY are not applied\n\
             to restart it: wattle node leave, then repeat this command"
        );
    }
    let Some(running) = InEffect::load(data) else { return };
    let edited = InEffect::of(&complete.settings, &complete.known);
    let names = running.differences(&edited);
    if !names.is_empty() {
        eprintln!(
            "wattle: these settings were edited after the node started, and need a restart: {}\n\
             to restart it: wattle node leave, then repeat this command",
            names.join(", ")
        );
    }
}

/// Saves everything that the node needs to start by itself: a certificate and settings.
fn prepare(complete: &mut Complete, user_keys: &UserKeys, before: &Before) -> Result<Admission> {
    let Complete { options, settings, known } = complete;
    if !before.has_settings() && ["http", "https"].iter().all(|name| settings.get(name).is_none()) {
        settings.say("http", vec![free_http()?]);
    }
    let is_invited = options.invite.is_some();
    let is_told = is_invited || options.mesh_key.is_some() || options.paper.is_some();
    let mut is_new_mesh = false;
    if !before.is_member() && !is_told {
        is_new_mesh = user_keys.make_mesh_key()?;
        options.mesh_key = Some(user_keys.mesh_key_path());
    }
    let mut up = options.clone().read()?;
    let addresses = up.join.len();
    let certificate = process::admit(&mut up)?;
    let mesh = certificate.body.mesh;
    // The invitation has the addresses of the mesh.
    if up.join.len() > addresses {
        settings.say("join", up.join.iter().map(ToString::to_string).collect());
    }
    settings::remember(&options.data.join(FILE), settings.told(known))?;
    save_otel_variables(options)?;
    ProxyVariables::load(&options.data)?.save(&options.data)?;
    if let (_, Some(ignored)) = options.proxy()? {
        eprintln!("wattle: {ignored}");
    }
    let paths = options.mesh_key.clone().into_iter().chain([user_keys.mesh_key_path()]);
    let mut authority = None;
    for path in paths.filter(|path| path.exists()) {
        authority =
            Some((data_dir::read_authority(&path)?, path)).filter(|(key, _)| key.mesh() == mesh);
        if authority.is_some() {
            break;
        }
    }
    let is_guest = certificate.invite_key().is_some();
    let invited_to = is_invited.then_some(up.join);
    Ok(Admission { mesh, authority, is_new_mesh, is_guest, invited_to })
}

/// Passes this command's `OTEL_*` variables to the node, and prints the warnings that would otherwise only be in its log.
fn save_otel_variables(options: &Options) -> Result<()> {
    let Some(variables) = OtelVariables::of_environment() else { return Ok(()) };
    let (_, warnings) = options.otlp_flags().resolve(&variables);
    for warning in warnings {
        eprintln!("wattle: {warning}");
    }
    variables.save(&options.data)
}

fn free_http() -> Result<String> {
    let free = |port: &u16| TcpListener::bind(("0.0.0.0", *port)).is_ok();
    let port = HTTP_PORTS.clone().find(free).with_context(|| {
        format!(
            "the ports {} to {} are all in use; choose an address for apps with --http IP:PORT, \
             or --http off",
            HTTP_PORTS.start,
            HTTP_PORTS.end - 1
        )
    })?;
    Ok(format!("0.0.0.0:{port}"))
}

/// Waits until the node responds. If it exits or the user interrupts, nothing is left running.
pub(super) async fn started(
    client: &Client,
    background: &mut Background,
    data: &Path,
) -> Result<NodesReply> {
    let begun = Instant::now();
    let mut is_told = false;
    let interrupt = tokio::signal::ctrl_c();
    tokio::pin!(interrupt);
    loop {
        if let Ok(nodes) = client.get::<NodesReply>("/v1/nodes").await {
            return Ok(nodes);
        }
        if let Some(why) = background.ended(data)? {
            background.stop();
            bail!("{why}\nthe node has not started; its log: {}", background.log(data));
        }
        if !is_told && begun.elapsed() > SLOW_START_NOTICE_DELAY {
            eprintln!("the node is still starting; its log: {}", background.log(data));
            is_told = true;
        }
        tokio::select! {
            () = sleep(POLL_INTERVAL) => {}
            _ = &mut interrupt => {
                background.stop();
                bail!("interrupted: the node was stopped");
            }
        }
    }
}

/// The summary for the operator.
fn report(
    nodes: &NodesReply,
    admission: &Admission,
    background: &Background,
    data: &Path,
    is_hardened: bool,
) -> Result<String> {
    let own = nodes.nodes.iter().find(|node| node.is_self);
    let own = own.context("the node's response does not identify the node")?;
    let mut text = format!("{} runs, {}\n", nodes.names().short(own.id), background.lasts());
    if let Some(http) = &own.http {
        text.push_str(&format!("it serves apps at {}\n", url(http)));
    }
    let others = nodes.nodes.iter().filter(|node| node.connected).count();
    if let Some(invited_to) = &admission.invited_to {
        text.push_str(&match others {
            0 => format!(
                "it has not reached another node yet, and keeps trying: {}\nits log: {}\n",
                joining::silence(nodes, invited_to),
                background.log(data)
            ),
            1 => "it has joined the mesh, and is connected to 1 node\n".into(),
            _ => format!("it has joined the mesh, and is connected to {others} nodes\n"),
        });
    }
    let Some((authority, path)) = &admission.authority else { return Ok(text) };
    if admission.is_new_mesh {
        text.push_str(&format!(
            "it is the first node of a new mesh, whose key is {}: the holder of that file can \
             admit nodes. Keep a copy in a safe place\n",
            path.display()
        ));
    }
    if is_hardened {
        text.push_str(
            "\nthe mesh is hardened, so a machine has only the labels of its invitation; to add one: \
             wattle invite --labels cell=SITE\n",
        );
        return Ok(text);
    }

    let token = invite::for_one_node(authority, invite::addresses(own))?;
    text.push_str(&format!(
        "\nto add another machine, run this there (it works once, within 7 days; for one more: wattle invite):\n\n  \
         wattle up -d --invite {token}\n"
    ));
    debug_assert_eq!(authority.mesh(), admission.mesh);
    Ok(text)
}

/// The URL at which this machine reaches the listen address `http`.
fn url(http: &str) -> String {
    match http.strip_prefix("0.0.0.0:").or_else(|| http.strip_prefix("[::]:")) {
        Some(port) => format!("http://localhost:{port}, on all addresses of this machine"),
        None if http.starts_with("https://") => http.into(),
        None => format!("http://{http}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_address_is_shown_as_localhost() {
        assert!(url("0.0.0.0:8080").starts_with("http://localhost:8080,"));
        assert_eq!(url("192.0.2.1:80"), "http://192.0.2.1:80");
        assert_eq!(url("https://0.0.0.0:443"), "https://0.0.0.0:443");
    }
}

//! The flags that select the node for a command.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use tokio::runtime::Handle;
use tokio::task::block_in_place;
use wattle_contracts::id::{NodeId, OperatorKey};
use wattle_node_api::{
    ApiError, ApiTransport, Client, ClientError, NetworkAddress, OperatorsReply,
};
use wattle_node_local::data_dir::{self, DataDir, OPERATOR_KEY, SERVICE_DATA, SERVICE_SOCKET};

use super::{output, token};
use crate::user_keys::{UserKeys, usual_operator_key};

/// The node that a command connects to, and the output format.
#[derive(Args, Clone, Default)]
pub(super) struct NodeArgs {
    /// The node's data folder. If it is omitted and you run no node, the system service is used.
    #[arg(long, value_name = "FOLDER", default_value_os_t = DataDir::default_root())]
    pub(super) data: PathBuf,
    /// A remote node that was started with --api: https://HOST:PORT#NODE-ID. Requires your key, or a token.
    #[arg(id = "api_address", long = "node", value_name = "URL", env = "WATTLE_NODE")]
    address: Option<NetworkAddress>,
    /// The expected id of the remote node, if the URL doesn't contain it.
    #[arg(id = "api_node", long = "node-id", value_name = "NODE-ID", requires = "api_address")]
    node: Option<NodeId>,
    /// The token for the remote node (wattle access token), or a file with it; `-` reads it from standard input.
    #[arg(
        id = "api_token",
        long = "token",
        value_name = "TOKEN",
        env = "WATTLE_TOKEN",
        hide_env_values = true
    )]
    token: Option<String>,
    /// The operator's private key. Default: `operator.key` in the data folder, or else your own (`~/.config/wattle`)
    /// if the mesh knows it.
    #[arg(long, value_name = "FILE", env = "WATTLE_OPERATOR_KEY")]
    operator_key: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
    /// The cached path of the user's own operator key, if the mesh knows it.
    #[arg(skip)]
    own_key: OnceLock<Option<PathBuf>>,
}

impl NodeArgs {
    /// The node of this machine with the folder `data`.
    pub(super) fn local(data: &Path) -> Self {
        Self { data: data.into(), ..Self::default() }
    }

    /// The same node, with this key instead of the default one.
    pub(super) fn with_key(self, operator_key: Option<PathBuf>) -> Self {
        Self { operator_key, ..self }
    }

    /// The client of that node.
    pub(super) fn client(&self) -> Result<Client> {
        let way = self.way()?;
        let key = self.operator_key();
        ensure!(
            key.is_some() || !self.is_remote_without_token(),
            "a remote node requires a token or an operator's key: use --token (see: wattle access token), or \
             --operator-key"
        );
        Ok(Client::through(way, key))
    }

    /// The flags with which another command reaches the same node, without the token.
    pub(super) fn flags(&self) -> Vec<String> {
        match &self.address {
            Some(at) => {
                let node = self.node.or(at.node).map(|node| format!("#{node}")).unwrap_or_default();
                vec!["--node".into(), format!("{at}{node}")]
            }
            None if self.data == DataDir::default_root() => Vec::new(),
            None => vec!["--data".into(), self.data.display().to_string()],
        }
    }

    /// The node's data folder, if it runs on this machine.
    pub(super) fn data_folder(&self) -> Option<PathBuf> {
        let is_service = || socket_of(&self.data) == Path::new(SERVICE_SOCKET);
        match &self.address {
            Some(_) => None,
            None if is_service() => Some(SERVICE_DATA.into()),
            None => Some(self.data.clone()),
        }
    }

    /// The transport to that node.
    pub(super) fn way(&self) -> Result<ApiTransport> {
        let Some(at) = &self.address else {
            return Ok(ApiTransport::Socket(socket_of(&self.data)));
        };
        let node = self.node.or(at.node).with_context(|| {
            format!(
                "the id of the node at {at} is missing: use {at}#NODE-ID, or --node-id (wattle \
                 node id on that machine, or wattle node ls, shows it)"
            )
        })?;
        let key = self.operator_key.clone().unwrap_or_else(|| usual_operator_key(&self.data));
        let token =
            self.token.as_deref().map(|token| token::read(token, node, &key)).transpose()?;
        Ok(ApiTransport::Network { at: at.clone(), node, token })
    }

    /// Whether the node is remote, and only a key can authenticate to it.
    pub(super) fn is_remote_without_token(&self) -> bool {
        self.address.is_some() && self.token.is_none()
    }

    /// The path of the operator's key, if there is one.
    pub(super) fn operator_key(&self) -> Option<PathBuf> {
        let of_node = || Some(self.data.join(OPERATOR_KEY)).filter(|path| path.exists());
        let own = || self.own_key.get_or_init(|| self.find_own_key()).clone();
        self.operator_key.clone().or_else(of_node).or_else(own)
    }

    /// The user's own key, if the node knows it as an operator's.
    fn find_own_key(&self) -> Option<PathBuf> {
        let path = UserKeys::open().ok()?.operator_key_path();
        if self.is_remote_without_token() {
            return path.exists().then_some(path);
        }

        let key = OperatorKey::from_bytes(data_dir::read_key(&path).ok()?.public()).to_string();
        let client = Client::through(self.way().ok()?, None);
        let known = async { client.get::<OperatorsReply>("/v1/operators").await };
        let known = block_in_place(|| Handle::current().block_on(known)).ok()?;
        known.operators.iter().any(|one| one.key == key && !one.revoked).then_some(path)
    }

    /// Reports a failed request. A refusal is shown with its kind, and in JSON if requested.
    pub(super) fn failed(&self, error: ClientError) -> Result<()> {
        let ClientError::Refused(error) = error else { return Err(error.into()) };
        if self.json {
            output::print_json(&error)?;
        }
        let ApiError { error, kind, .. } = error;
        let kind = kind.map(|kind| format!("{kind}: ")).unwrap_or_default();
        Err(anyhow::anyhow!("{kind}{error}"))
    }
}

/// The socket of the node with the data folder `data`. If no folder is named and the user runs no node, it is that of
/// the system service.
pub(super) fn socket_of(data: &Path) -> PathBuf {
    let own = data.join("api.sock");
    let is_named = wattle_node_local::input::variable("WATTLE_DATA").is_some()
        || data != DataDir::default_root();
    if is_named || own.exists() || !Path::new(SERVICE_SOCKET).exists() {
        own
    } else {
        SERVICE_SOCKET.into()
    }
}

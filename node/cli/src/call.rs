//! `wattle app call`.

use anyhow::{Context as _, Result};
use clap::Args;
use wattle_contracts::call::{OperatorCall, OperatorCallProof};
use wattle_contracts::id::ComponentId;
use wattle_contracts::key::SigningKey;
use wattle_node_api::{
    Base64Wire, CallReply, CallRequest, CallWay, CallWayReply, Client, ClientError,
    SignedCallRequest, addressed,
};
use wattle_node_local::data_dir;
use wattle_node_local::timestamp;

use super::NodeArgs;
use super::output::{print, print_json};
use super::site::SiteArgs;
use super::units::{MILLISECONDS, whole};

#[derive(Args)]
pub(super) struct Call {
    /// The component: app/component.
    #[arg(value_name = "APP/COMPONENT")]
    target: ComponentId,
    /// The function: its name, or contract#name if the name is ambiguous.
    function: String,
    /// The arguments in WAVE (WebAssembly Value Encoding), as separate words or separated by commas: '"text"' 7
    /// '{sku: "a", quantity: 2}'.
    arguments: Vec<String>,
    /// Timeout of the call, in milliseconds or with a unit (5s).
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = whole::<u64>(MILLISECONDS))]
    timeout: u64,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

impl Call {
    pub(super) async fn run(self) -> Result<()> {
        let key = self.node.operator_key().map(|path| data_dir::read_key(&path)).transpose()?;
        let client = self.node.client()?;
        let way = way_to_site(&self.site, &client, &self.target).await?;
        let mut request = CallRequest {
            node: way.as_ref().map(|way| way.to),
            target: self.target,
            function: self.function,
            arguments: self.arguments.join(", "),
            timeout_millis: self.timeout,
            signed: None,
        };
        let reply = async {
            if let Some(key) = &key {
                let CallRequest { target, function, arguments, .. } = &request;
                request.signed = sign(&client, key, way, target, function, arguments).await?;
            }
            client.post::<CallReply>("/v1/calls", &request).await
        };
        match reply.await {
            Ok(reply) if self.node.json => print_json(&reply),
            Ok(reply) => print(&format!("{}\n", reply.result)),
            Err(error) => self.node.failed(error),
        }
    }
}

/// The node that runs a call of `target`, if its instance is at another site than the connected node.
pub(super) async fn way_to_site(
    site: &SiteArgs,
    client: &Client,
    target: &ComponentId,
) -> Result<Option<CallWay>> {
    let Some((to, nodes)) = site.node_to_call(client, target).await? else { return Ok(None) };
    let mesh = nodes.mesh.parse().context("the node's response has no valid mesh id")?;
    Ok(Some(CallWay { mesh, to }))
}

/// Signs a call for the node that will run it, if that is not the node that receives the request. Without a `way`,
/// that node chooses one.
pub(super) async fn sign(
    client: &Client,
    key: &SigningKey,
    way: Option<CallWay>,
    target: &ComponentId,
    function: &str,
    arguments: &str,
) -> Result<Option<SignedCallRequest>, ClientError> {
    let way = match way {
        Some(way) => Some(way),
        None => client.get::<CallWayReply>(&format!("/v1/calls/{target}")).await?.sign,
    };
    let Some(CallWay { mesh, to }) = way else { return Ok(None) };
    let unsigned = |error: String| ClientError::Unsigned(error);
    let (contract, function) = addressed(function).map_err(|error| unsigned(error.to_string()))?;
    let asks = OperatorCall { mesh, to, target, contract: &contract, function, arguments };
    let proof = OperatorCallProof::sign(key, rand::random(), timestamp::now(), &asks)
        .map_err(|error| unsigned(error.to_string()))?;
    let proof = Base64Wire::of(&proof).map_err(|error| unsigned(error.to_string()))?;
    Ok(Some(SignedCallRequest { to, proof }))
}

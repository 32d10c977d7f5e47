//! `wattle call`.

use anyhow::Result;
use clap::Args;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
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
    node: NodeArgs,
}

impl Call {
    pub(super) async fn run(self) -> Result<()> {
        let mut request = CallRequest {
            target: self.target,
            function: self.function,
            arguments: self.arguments.join(", "),
            timeout_millis: self.timeout,
            signed: None,
        };
        let key = self.node.operator_key().map(|path| data_dir::read_key(&path)).transpose()?;
        let client = self.node.client()?;
        let reply = async {
            if let Some(key) = &key {
                let CallRequest { target, function, arguments, .. } = &request;
                request.signed = sign(&client, key, target, function, arguments).await?;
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

/// Signs a call for the node that will run it, if that is not the node that receives the request.
pub(super) async fn sign(
    client: &Client,
    key: &SigningKey,
    target: &ComponentId,
    function: &str,
    arguments: &str,
) -> Result<Option<SignedCallRequest>, ClientError> {
    let reply: CallWayReply = client.get(&format!("/v1/calls/{target}")).await?;
    let Some(CallWay { mesh, to }) = reply.sign else { return Ok(None) };
    let unsigned = |error: String| ClientError::Unsigned(error);
    let (contract, function) = addressed(function).map_err(|error| unsigned(error.to_string()))?;
    let asks = OperatorCall { mesh, to, target, contract: &contract, function, arguments };
    let proof =
        OperatorCallProof::sign(key, SmallRng::from_os_rng().random(), timestamp::now(), &asks)
            .map_err(|error| unsigned(error.to_string()))?;
    let proof = Base64Wire::of(&proof).map_err(|error| unsigned(error.to_string()))?;
    Ok(Some(SignedCallRequest { to, proof }))
}

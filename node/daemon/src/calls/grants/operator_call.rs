//! Calls signed with an operator's own key. They are authorized by the operator records, regardless of the forwarding
//! node.

use std::sync::PoisonError;
use std::time::Duration;

use tokio::time::timeout;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::call::{CallError, CallHeader, CallRoute, OperatorCall, OperatorCallProof};
use wattle_contracts::id::OperatorKey;
use wattle_contracts::record::{Denial, Revoked, Rule};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::authorization::ingress::operator_wait;
use wattle_mesh_core::authorization::operators::{DataUse, Requester};
use wattle_mesh_net::{Mesh, WallClock};
use wattle_node_base::rpc::Protocol;

use super::{CallAuthorizer, End};

impl CallAuthorizer {
    /// Verifies a call that an operator has signed for this node, and returns its arguments.
    pub(crate) async fn authorize_operator_call<'p>(
        &self,
        header: &CallHeader,
        payload: &'p [u8],
    ) -> Result<&'p str, CallError> {
        let route = &header.route;
        self.check_operator_call(route, payload, header.time_left)
            .await
            .map_err(|why| self.denied_route(End::In, route, &Denial::new(Rule::Operator, why)))
    }

    async fn check_operator_call<'p>(
        &self,
        route: &CallRoute,
        payload: &'p [u8],
        time_left: Duration,
    ) -> Result<&'p str, String> {
        let (proof, arguments) =
            OperatorCallProof::read(payload).map_err(|error| error.to_string())?;
        let mesh = self.state.mesh_started().map_err(|error| error.message)?;
        let asks = OperatorCall {
            mesh: mesh.mesh_id(),
            to: self.state.id(),
            target: &route.target,
            contract: &route.contract,
            function: &route.function,
            arguments,
        };
        let key = proof.key;
        if !proof.proves(&asks) {
            return Err(format!("{key} has not signed this call for this node"));
        }
        await_operator(mesh, key, operator_wait(self.state.now(), time_left)).await;

        // A question has a rule of its own, which is checked once its arguments are read.
        let is_question = Protocol::of(route) == Some(Protocol::Questions);
        let target = &route.target;
        let data_use = if is_question { DataUse::Status } else { DataUse::Call(&target.name) };
        let requester = Requester { operator: Some(key), on_socket: false };
        self.state.authorize(requester, &target.app, &data_use).map_err(|error| error.message)?;

        let mut once = self.operator_calls.lock().unwrap_or_else(PoisonError::into_inner);
        let now = WallClock::default().now();
        let uptime = u64::try_from(self.state.uptime().as_millis()).unwrap_or(u64::MAX);
        once.set_start(UnixMillis(now.0.saturating_sub(uptime)));
        once.take(now, key, proof.at, proof.nonce)
            .map_err(|refusal| format!("the call signed by {key} was rejected: {refusal}"))?;
        drop(once);

        if !is_question && mesh.rights().is_hardened() {
            self.audit.note(AuditEvent::ApiUsed {
                operator: key,
                from: "mesh".into(),
                request: format!("call {target}"),
                status: http::StatusCode::OK.as_u16(),
            });
        }
        Ok(arguments)
    }
}

/// Waits at most `limit` for any record about `key`. A call overtakes that of a new operator, or those of a new node.
async fn await_operator(mesh: &Mesh, key: OperatorKey, limit: Duration) {
    let mut records = mesh.watch_records();
    let arrival = async {
        while !mesh.rights().knows(&Revoked::Operator(key)) && records.changed().await.is_ok() {}
    };
    // The check that follows refuses a key that is still unknown.
    let _ = timeout(limit, arrival).await;
}

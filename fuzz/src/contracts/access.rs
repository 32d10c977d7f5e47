//! Operators' access tokens and call signatures.

use wattle_contracts::call::{OperatorCall, OperatorCallProof};
use wattle_contracts::id::{ComponentId, ContractId, MeshId, NodeId, OperatorKey};
use wattle_contracts::trust::{
    AccessBody, AccessError, AccessToken, Audience, KeyProof, UnixMillis,
};
use wattle_contracts::wire;

use super::{flipped, member, mesh, node};

/// The operator's key. It is the member's key, which signs everything here.
fn operator_key() -> OperatorKey {
    OperatorKey::from_bytes(member().public())
}

/// An accepted token or operator call was signed by that operator's key, for the mesh and node that
/// it names. Flipping one bit invalidates it.
pub fn holds(data: &[u8]) {
    let text = format!("wattle-token:{}", bs58::encode(data).with_check().into_string());
    let token = AccessToken::from_text(&text).ok();
    let fits = text.len() <= AccessToken::MAX_TEXT;
    assert_eq!(token, wire::decode::<AccessToken>(data).ok().filter(|_| fits));
    token.iter().for_each(check_token);
    if let Ok(text) = str::from_utf8(data) {
        AccessToken::from_text(text).iter().for_each(check_token);
    }
    if let Ok((proof, arguments)) = OperatorCallProof::read(data) {
        let written = proof.with(arguments).unwrap();
        assert!(written.len() <= data.len());
        assert_eq!(OperatorCallProof::read(&written).as_ref(), Ok(&(proof.clone(), arguments)));
        assert_eq!(proof.with(arguments).as_ref(), Ok(&written));
        check_proof(&proof, &call().asks(arguments));
    }
    if let Ok(proof) = wire::decode::<KeyProof>(data) {
        let _ = proof.is_fresh(UnixMillis(u64::MAX));
        assert!(!proof.is_for(Audience::Socket("a challenge that nobody has signed")));
    }
    issued(data);
    asked(data);
}

/// An id that differs from `id`.
fn other(id: &[u8; 32]) -> [u8; 32] {
    let mut other = *id;
    other[0] ^= 1;
    other
}

fn check_token(token: &AccessToken) {
    let text = token.to_text().unwrap();
    assert!(text.len() <= AccessToken::MAX_TEXT);
    assert_eq!(AccessToken::from_text(&text).as_ref(), Ok(token));
    let AccessBody { mesh: of, issued, expires, node: at, .. } = token.body;
    let at = at.unwrap_or(node());
    // Extreme times must not panic.
    let _ = token.verify(of, at, UnixMillis(0));
    let _ = token.verify(of, at, UnixMillis(u64::MAX));
    if token.verify(of, at, issued).is_err() {
        return;
    }
    let own = AccessToken::sign(&member(), token.body.clone());
    assert_eq!(own.as_ref(), Ok(token), "nobody else has signed anything");
    assert!(token.verify(of, at, expires).is_err());
    assert!(token.verify(MeshId::from_bytes(other(of.as_bytes())), at, issued).is_err());
    let elsewhere = token.verify(of, NodeId::from_bytes(other(at.as_bytes())), issued);
    assert_eq!(elsewhere.is_ok(), token.body.node.is_none());
}

/// Issues the token that the input describes, if it is valid.
fn issued(data: &[u8]) {
    let Ok(body) = wire::decode::<AccessBody>(data) else { return };
    let body = AccessBody { key: operator_key(), ..body };
    let (issued, expires) = (body.issued, body.expires);
    let token = match AccessToken::sign(&member(), body) {
        Ok(token) => token,
        Err(AccessError::TooLong(life)) => return assert!(life > AccessToken::MAX_LIFE),
        Err(error) => panic!("{error}"),
    };
    check_token(&token);
    let at = |token: &AccessToken| token.body.node.unwrap_or(node());
    let good = token.verify(token.body.mesh, at(&token), issued);
    assert_eq!(good.is_ok(), expires > issued, "{good:?}");
    let bytes = wire::encode(&token).unwrap();
    if let Ok(changed) = wire::decode::<AccessToken>(&flipped(&bytes, data))
        && changed != token
    {
        let body = &changed.body;
        assert!(changed.verify(body.mesh, at(&changed), body.issued).is_err());
        assert!(changed.verify(token.body.mesh, at(&token), issued).is_err());
    }
}

/// An operator's call.
struct Call {
    mesh: MeshId,
    to: NodeId,
    target: ComponentId,
    contract: ContractId,
    function: String,
}

/// The encoded form of a generated call.
type Made = ((MeshId, NodeId, ComponentId, ContractId), (String, String, [u8; 16], UnixMillis));

impl Call {
    fn asks<'a>(&'a self, arguments: &'a str) -> OperatorCall<'a> {
        OperatorCall {
            mesh: self.mesh,
            to: self.to,
            target: &self.target,
            contract: &self.contract,
            function: &self.function,
            arguments,
        }
    }
}

fn call() -> Call {
    Call {
        mesh: mesh(),
        to: node(),
        target: "shop/basket".parse().unwrap(),
        contract: "example:shop/basket@0.1.0".parse().unwrap(),
        function: "cheapest".into(),
    }
}

fn check_proof(proof: &OperatorCallProof, asks: &OperatorCall<'_>) {
    if proof.proves(asks) {
        let own = OperatorCallProof::sign(&member(), proof.nonce, proof.at, asks);
        assert_eq!(own.as_ref(), Ok(proof), "nobody else has signed anything");
    }
}

/// Signs the call that the input describes.
fn asked(data: &[u8]) {
    let Ok((of, (function, arguments, nonce, at))) = wire::decode::<Made>(data) else { return };
    let (mesh, to, target, contract) = of;
    let call = Call { mesh, to, target, contract, function };
    let asks = call.asks(&arguments);
    let proof = OperatorCallProof::sign(&member(), nonce, at, &asks).unwrap();
    assert!(proof.proves(&asks));
    for other in [
        OperatorCall { mesh: MeshId::from_bytes([8; 32]), ..asks },
        OperatorCall { to: NodeId::from_bytes([8; 32]), ..asks },
        OperatorCall { function: "another", ..asks },
        OperatorCall { arguments: "another", ..asks },
    ] {
        assert_eq!(proof.proves(&other), other == asks);
    }
    let payload = proof.with(&arguments).unwrap();
    assert_eq!(OperatorCallProof::read(&payload).as_ref(), Ok(&(proof.clone(), &*arguments)));
    let changed = flipped(&payload, data);
    if let Ok((other, arguments)) = OperatorCallProof::read(&changed)
        && (&other, arguments) != (&proof, asks.arguments)
    {
        assert!(!other.proves(&call.asks(arguments)));
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let issued = UnixMillis(1_800_000_000_000);
    let body = AccessBody {
        mesh: mesh(),
        key: operator_key(),
        issued,
        expires: UnixMillis(issued.0 + 3_600_000),
        read_only: false,
        node: None,
    };
    let mut seeds = Vec::new();
    for body in [
        AccessBody { read_only: true, node: Some(node()), ..body.clone() },
        AccessBody { expires: UnixMillis(u64::MAX), ..body.clone() },
        AccessBody { expires: UnixMillis(5), ..body.clone() },
        body,
    ] {
        seeds.push(wire::encode(&body).unwrap());
        let Ok(token) = AccessToken::sign(&member(), body) else { continue };
        seeds.push(wire::encode(&token).unwrap());
        seeds.push(token.to_text().unwrap().into_bytes());
    }
    for arguments in [r#"["tea"]"#, ""] {
        let Call { mesh, to, target, contract, function } = call();
        let what = (function, arguments, [7u8; 16], issued);
        seeds.push(wire::encode(&((mesh, to, target, contract), what)).unwrap());
        let (call, nonce) = (call(), [7; 16]);
        let proof =
            OperatorCallProof::sign(&member(), nonce, issued, &call.asks(arguments)).unwrap();
        seeds.push(proof.with(arguments).unwrap());
    }
    seeds
}

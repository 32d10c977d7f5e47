//! Invitation tokens and private key files.

use wattle_contracts::credential::Credential;
use wattle_contracts::id::InviteKey;
use wattle_contracts::key::SigningKey;
use wattle_contracts::redact::redact;
use wattle_contracts::trust::{Invitation, InvitationBody, Token};
use wattle_contracts::wire;

use super::{authority, flipped, invited, mesh, node_certificate};

/// An accepted token is within its limits, and carries an invitation signed by its mesh's authority
/// together with the key that the invitation names. Flipping one bit invalidates it.
pub fn holds(data: &[u8]) {
    let text = format!("wattle-invite:{}", bs58::encode(data).with_check().into_string());
    if let Ok(token) = Token::from_text(&text) {
        is_good(&token);
    }
    if let Ok(text) = str::from_utf8(data) {
        if let Ok(token) = Token::from_text(text) {
            is_good(&token);
        }
        for kind in Credential::ALL {
            if let Ok(found) = kind.find(text) {
                assert_eq!(kind.find(&found).as_ref(), Ok(&found));
            }
        }
        let line = serde_json::to_string(text).unwrap();
        serde_json::from_str::<String>(&redact(&line)).unwrap();
        if let Ok(key) = SigningKey::from_text(text) {
            let again = SigningKey::from_text(&key.to_text()).unwrap();
            assert_eq!((again.seed(), again.public()), (key.seed(), key.public()));
        }
    }
    made(data);
}

fn is_good(token: &Token) {
    let Invitation { body, .. } = &token.invitation;
    token.invitation.verify(body.mesh).unwrap();
    assert_eq!(&token.key().unwrap().public(), body.key.as_bytes());
    assert!(token.join.len() <= Token::MAX_JOIN);
    assert!(token.join.iter().all(|address| address.len() <= Token::MAX_ADDRESS));
    if body.mesh == mesh() {
        let own = Invitation::sign(&authority(), body.clone());
        assert_eq!(own.as_ref(), Ok(&token.invitation));
    }
    assert!(Token::from_text(&token.to_text().unwrap()).unwrap() == *token);
}

/// Creates the token that the input describes, if it is valid.
fn made(data: &[u8]) {
    let Ok((body, join)) = wire::decode::<(InvitationBody, Vec<String>)>(data) else { return };
    let key = InviteKey::from_bytes(invited().public());
    let Ok(invitation) =
        Invitation::sign(&authority(), InvitationBody { mesh: mesh(), key, ..body })
    else {
        return;
    };
    let Ok(token) = Token::new(invitation, &invited(), join) else { return };
    is_good(&token);
    let bytes = flipped(&wire::encode(&token).unwrap(), data);
    let text = format!("wattle-invite:{}", bs58::encode(bytes).with_check().into_string());
    if let Ok(changed) = Token::from_text(&text) {
        // The join addresses are not signed; everything else is.
        assert!(changed.invitation == token.invitation);
        assert_eq!(changed.key().unwrap().seed(), token.key().unwrap().seed());
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let join = || vec!["192.0.2.1:4747".to_string(), "/dns/a.example/udp/1/quic-v1".into()];
    let mut seeds = vec![invited().to_text().into_bytes()];
    for body in node_certificate::invitations() {
        seeds.push(wire::encode(&(&body, join())).unwrap());
        let invitation = Invitation::sign(&authority(), body).unwrap();
        let token = Token::new(invitation, &invited(), join()).unwrap();
        seeds.push(wire::encode(&token).unwrap());
        seeds.push(token.to_text().unwrap().into_bytes());
    }
    seeds
}

//! The invitation token: one line with everything that a new machine or operator needs to join.

use serde::{Deserialize, Serialize};

use super::{Invitation, InvitationError};
use crate::credential::Credential;
use crate::key::{KeyError, SigningKey};
use crate::record::Record;
use crate::wire;

/// An invitation with its private key, and where to find the mesh. Its holder can use it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The invitation.
    pub invitation: Invitation,
    seed: [u8; 32],
    /// The nodes to contact first: `HOST:PORT` or a multiaddress. Empty if multicast discovers them.
    pub join: Vec<String>,
    /// The signed revocations of the node that the invited one replaces, its present key last. They follow the other
    /// fields in the text form, which Wattle 0.2 then can't read.
    #[serde(skip)]
    pub revocations: Vec<Record>,
}

/// The reason that a token is malformed or unusable.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// It is not what `wattle invite` printed.
    #[error("not an invitation: {0}")]
    Malformed(String),
    /// The invitation in it is not valid.
    #[error("the invitation is not valid: {0}")]
    Invitation(#[from] InvitationError),
    /// The key in it is invalid.
    #[error(transparent)]
    Key(#[from] KeyError),
}

impl Token {
    /// The maximum number of addresses in a token.
    pub const MAX_JOIN: usize = 8;

    /// The longest address, in bytes.
    pub const MAX_ADDRESS: usize = 128;

    const PREFIX: &'static str = Credential::Invitation.prefix();

    /// A token of `invitation`, whose private key is `key`.
    pub fn new(
        invitation: Invitation,
        key: &SigningKey,
        join: Vec<String>,
    ) -> Result<Self, TokenError> {
        let token = Self { invitation, seed: *key.seed(), join, revocations: Vec::new() };
        token.check()?;
        Ok(token)
    }

    /// The invitation's private key.
    pub fn key(&self) -> Result<SigningKey, TokenError> {
        Ok(SigningKey::from_seed(self.seed)?)
    }

    fn check(&self) -> Result<(), TokenError> {
        let error = |why: String| Err(TokenError::Malformed(why));
        self.invitation.verify(self.invitation.body.mesh)?;
        if self.key()?.public() != *self.invitation.body.key.as_bytes() {
            return error("its key is not the invitation's".into());
        }
        let is_long = |address: &String| address.len() > Self::MAX_ADDRESS;
        if self.join.len() > Self::MAX_JOIN || self.join.iter().any(is_long) {
            let (most, longest) = (Self::MAX_JOIN, Self::MAX_ADDRESS);
            return error(format!(
                "it can carry at most {most} addresses of up to {longest} bytes"
            ));
        }
        Ok(())
    }

    /// The text form: one line, with a checksum.
    pub fn to_text(&self) -> Result<String, TokenError> {
        let bytes = match self.revocations.as_slice() {
            [] => wire::encode(self),
            revocations => wire::encode(&(self, revocations)),
        };
        let bytes = bytes.map_err(|error| TokenError::Malformed(error.to_string()))?;
        Ok(format!("{}{}", Self::PREFIX, bs58::encode(bytes).with_check().into_string()))
    }

    /// Parses the output of [`Token::to_text`], and checks that the authority of the named mesh
    /// signed the invitation.
    pub fn from_text(text: &str) -> Result<Self, TokenError> {
        let malformed = TokenError::Malformed;
        let body = text.trim().strip_prefix(Self::PREFIX).ok_or_else(|| {
            malformed(format!("expected text that starts with `{}`", Self::PREFIX))
        })?;
        let bytes = bs58::decode(body).with_check(None).into_vec().map_err(|_| {
            malformed("a character is wrong or missing (its checksum fails)".into())
        })?;
        let token = match wire::decode::<(Self, Vec<Record>)>(&bytes) {
            Ok((token, revocations)) => Self { revocations, ..token },
            Err(_) => wire::decode(&bytes).map_err(|error| malformed(error.to_string()))?,
        };
        token.check()?;
        Ok(token)
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { invitation, join, .. } = self;
        let mut shown = f.debug_struct("Token");
        shown.field("invitation", invitation).field("join", join).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::id::{InviteKey, Labels, MeshId};
    use crate::trust::{InvitationBody, Invited, UnixMillis};

    fn token(uses: u32, label: &str, join: Vec<String>) -> Result<Token, TokenError> {
        let authority = SigningKey::from_seed([3; 32]).unwrap();
        let key = SigningKey::from_seed([9; 32]).unwrap();
        let body = InvitationBody {
            mesh: MeshId::from_bytes(authority.public()),
            key: InviteKey::from_bytes(key.public()),
            invited: Invited::Node,
            labels: Labels::from([("role".into(), label.into())]),
            uses,
            issued: UnixMillis(1),
            expires: UnixMillis(2),
            certificate_lifetime: Some(Duration::from_secs(60)),
        };
        Token::new(Invitation::sign(&authority, body)?, &key, join)
    }

    #[test]
    fn the_private_key_of_a_token_is_never_displayed() {
        let token = token(1, "x", vec!["192.0.2.1:4747".into()]).unwrap();
        assert!(!format!("{token:?}").contains("seed"));
    }

    #[test]
    fn a_token_that_is_out_of_bounds_is_not_created() {
        assert!(token(0, "x", Vec::new()).is_err());
        assert!(token(1, &"x".repeat(65), Vec::new()).is_err());
        assert!(token(1, "x", vec![String::new(); 9]).is_err());
        assert!(token(1, "x", vec!["x".repeat(129)]).is_err());
    }

    #[test]
    fn a_token_with_a_mismatched_key_is_refused() {
        let good = token(1, "x", Vec::new()).unwrap();
        let swapped = Token { seed: [8; 32], ..good };
        let text = swapped.to_text().unwrap();
        let error = Token::from_text(&text).unwrap_err().to_string();
        assert!(error.contains("not the invitation's"), "{error}");
    }

    proptest! {
        #[test]
        fn a_token_round_trips_through_text_and_a_tampered_one_is_refused(
            uses in 1u32..1000,
            label in "[a-z]{1,20}",
            join in prop::collection::vec("[a-z0-9.:]{1,30}", 0..4),
            at in any::<prop::sample::Index>(),
        ) {
            let token = token(uses, &label, join).unwrap();
            let text = token.to_text().unwrap();
            prop_assert_eq!(&Token::from_text(&text).unwrap(), &token);
            let mut changed: Vec<char> = text.chars().collect();
            let at = at.index(changed.len());
            changed[at] = if changed[at] == '2' { '3' } else { '2' };
            prop_assert!(Token::from_text(&changed.into_iter().collect::<String>()).is_err());
        }

        #[test]
        fn reading_arbitrary_text_does_not_panic(text in ".*", bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = Token::from_text(&text);
            let body = bs58::encode(bytes).with_check().into_string();
            let _ = Token::from_text(&format!("wattle-invite:{body}"));
        }
    }
}

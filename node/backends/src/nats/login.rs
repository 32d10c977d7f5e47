//! Logins to a NATS server: password, token, NKey, or JWT.

use async_nats::Auth;
use nkeys::{KeyPair, KeyPairType};
use wattle_node_providers::backends::{Setting, Settings};
use wattle_node_providers::error::InvalidValue;

use crate::broker_settings::{PASSWORD, USERNAME};

const TOKEN: &str = "token";
const CREDS: &str = "creds";
const JWT: &str = "jwt";
const SEED: &str = "seed";

pub(crate) const SET_TOKEN: Setting = Setting { name: TOKEN, check: |_| only_secret(TOKEN) };
pub(crate) const SET_CREDS: Setting = Setting { name: CREDS, check: |_| only_secret(CREDS) };
pub(crate) const SET_JWT: Setting = Setting { name: JWT, check: |_| only_secret(JWT) };
pub(crate) const SET_SEED: Setting = Setting { name: SEED, check: |_| only_secret(SEED) };

/// The user name sent beside a JWT. A server in operator mode ignores it. Any other server ignores the JWT, and without a
/// name would log the node in as its `no_auth_user`.
const JWT_USER: &str = "(jwt)";

fn only_secret(name: &'static str) -> Result<(), InvalidValue> {
    Err(InvalidValue::NotPublic { noun: "it", name })
}

/// Unusable login settings.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LoginError {
    #[error(
        "`{0}` and `{1}` are different logins, and the server would ignore one: remove one of them"
    )]
    Conflict(&'static str, &'static str),
    #[error(
        "`{PASSWORD}` is set without `{USERNAME}`: add that setting, or put the secret as `{TOKEN}`"
    )]
    MissingUsername,
    #[error("`{0}` is empty: give it a value, or remove it")]
    Empty(&'static str),
    #[error("`{0}` does not contain a user's JWT: `nsc generate creds` writes a file that has one")]
    Jwt(&'static str),
    #[error(
        "`{0}` does not contain a user's NKey seed, which starts with SU and has 58 characters"
    )]
    Seed(&'static str),
    #[error(
        "the server does not use NKeys or JWTs: check the URL, or log in with `{USERNAME}` or `{TOKEN}`"
    )]
    NoChallenge,
}

/// The identity of a provider on the server.
pub(super) enum Login {
    /// No login, or that of the client certificate.
    Anonymous,
    Password {
        username: String,
        password: String,
    },
    Token(String),
    NKey(KeyPair),
    /// Without a key, the JWT must be a bearer token.
    Jwt {
        jwt: String,
        key: Option<KeyPair>,
    },
}

impl Login {
    pub(crate) fn new(settings: &Settings) -> Result<Self, LoginError> {
        let get = |name: &str| settings.get(name).map(String::as_str);
        let mut set = [USERNAME, TOKEN, CREDS, JWT, SEED].into_iter().filter(|n| get(n).is_some());
        let first = set.next();
        if let (Some(first), Some(second)) = (first, set.next())
            && (first, second) != (JWT, SEED)
        {
            return Err(LoginError::Conflict(first, second));
        }
        if get(PASSWORD).is_some() && first != Some(USERNAME) {
            return Err(LoginError::MissingUsername);
        }
        let Some((name, value)) = first.and_then(|name| Some((name, get(name)?))) else {
            return Ok(Self::Anonymous);
        };
        if value.is_empty() {
            return Err(LoginError::Empty(name));
        }
        Ok(match name {
            USERNAME => {
                let password = get(PASSWORD).unwrap_or_default().to_owned();
                Self::Password { username: value.to_owned(), password }
            }
            TOKEN => Self::Token(value.to_owned()),
            CREDS => Self::Jwt { jwt: jwt(CREDS, value)?, key: Some(key(CREDS, value)?) },
            JWT => {
                let key = get(SEED).map(|seed| key(SEED, seed)).transpose()?;
                Self::Jwt { jwt: jwt(JWT, value)?, key }
            }
            _ => Self::NKey(key(SEED, value)?),
        })
    }

    /// The response to the server's `nonce`, which is empty if the server does not use keys.
    pub(super) fn respond(&self, nonce: &[u8]) -> Result<Auth, LoginError> {
        let sign = |key: &KeyPair| key.sign(nonce).map_err(|_| LoginError::Seed(SEED));
        let mut auth = Auth::new();
        match self {
            Self::Anonymous => {}
            Self::Password { username, password } => {
                auth.username = Some(username.clone());
                auth.password = Some(password.clone());
            }
            Self::Token(token) => auth.token = Some(token.clone()),
            Self::NKey(_) | Self::Jwt { .. } if nonce.is_empty() => {
                return Err(LoginError::NoChallenge);
            }
            Self::NKey(key) => {
                auth.nkey = Some(key.public_key());
                auth.signature = Some(sign(key)?);
            }
            Self::Jwt { jwt, key } => {
                auth.username = Some(JWT_USER.to_owned());
                auth.jwt = Some(jwt.clone());
                auth.signature = key.as_ref().map(sign).transpose()?;
            }
        }
        Ok(auth)
    }
}

/// Finds the JWT in `text`, which is the JWT itself or a file with markers around it.
fn jwt(setting: &'static str, text: &str) -> Result<String, LoginError> {
    // A JWT's header is a JSON object in Base64.
    let is_jwt = |word: &&str| word.starts_with("eyJ") && word.split('.').count() == 3;
    text.split_whitespace().find(is_jwt).map(str::to_owned).ok_or(LoginError::Jwt(setting))
}

/// Finds the user's seed in `text`, like [`jwt`].
fn key(setting: &'static str, text: &str) -> Result<KeyPair, LoginError> {
    let mut keys = text.split_whitespace().filter_map(|word| KeyPair::from_seed(word).ok());
    keys.find(|key| key.key_pair_type() == KeyPairType::User).ok_or(LoginError::Seed(setting))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn login(settings: &[(&str, &str)]) -> Result<Login, LoginError> {
        Login::new(
            &settings.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect(),
        )
    }

    #[test]
    fn settings_that_the_server_would_ignore_are_refused() {
        let account = KeyPair::new_account().seed().unwrap();
        let cases: [(&[(&str, &str)], LoginError); 8] = [
            (&[(PASSWORD, "x")], LoginError::MissingUsername),
            (&[(TOKEN, "x"), (PASSWORD, "x")], LoginError::MissingUsername),
            (&[(USERNAME, "")], LoginError::Empty(USERNAME)),
            (&[(USERNAME, "ann"), (TOKEN, "x")], LoginError::Conflict(USERNAME, TOKEN)),
            (&[(CREDS, "x"), (JWT, "x"), (SEED, "x")], LoginError::Conflict(CREDS, JWT)),
            (&[(CREDS, "/etc/nats/shop.creds")], LoginError::Jwt(CREDS)),
            (&[(CREDS, "eyJa.b.c")], LoginError::Seed(CREDS)),
            (&[(SEED, &account)], LoginError::Seed(SEED)),
        ];
        for (settings, error) in cases {
            assert_eq!(login(settings).err(), Some(error));
        }
    }

    proptest! {
        #[test]
        fn a_creds_file_is_read_whatever_surrounds_its_values(
            noise in "\\PC{0,70}",
            almost in "SU[A-Z2-7=]{56}",
            newline in "\r?\n",
        ) {
            prop_assert!(login(&[(CREDS, &noise)]).is_err());
            let _ = login(&[(SEED, &almost)]);
            let user = KeyPair::new_from_raw(KeyPairType::User, [7; 32]).unwrap();
            let file = ["eyJa.b.c", &user.seed().unwrap(), &noise].join(&newline);
            let auth = login(&[(CREDS, &file)]).unwrap().respond(b"nonce").unwrap();
            prop_assert_eq!(auth.jwt.as_deref(), Some("eyJa.b.c"));
            prop_assert!(user.verify(b"nonce", &auth.signature.unwrap()).is_ok());
        }
    }
}

//! The office's login: HTTP Basic authentication of the user `office`, with the secret `password`.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use subtle::ConstantTimeEq as _;
use wattle_sdk::http::{HeaderValue, IntoResponse, Request, Response, StatusCode, header};
use wattle_sdk::{Error, secrets};

/// The reason why a request may not enter.
pub(crate) enum Refusal {
    NoPassword,
    Unavailable(Error),
    WrongLogin,
    FromWebPage,
}

/// Checks the login of a request. Without a password, the office is closed.
pub(crate) fn check(request: &Request) -> Result<(), Refusal> {
    let password = secrets::get("password").map_err(Refusal::Unavailable)?;
    let password = password.filter(|password| !password.is_empty()).ok_or(Refusal::NoPassword)?;

    // The time of an ordinary comparison would reveal how much of a guess is right.
    let expected = [b"office:".as_slice(), &password].concat();
    if !credentials(request).is_some_and(|given| given.ct_eq(&expected).into()) {
        return Err(Refusal::WrongLogin);
    }

    // A browser also adds a remembered login to another website's form. The office has no forms of its own.
    if request.headers().contains_key(header::ORIGIN) {
        return Err(Refusal::FromWebPage);
    }
    Ok(())
}

fn credentials(request: &Request) -> Option<Vec<u8>> {
    let value = request.headers().get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = value.split_once(' ')?;
    BASE64_STANDARD.decode(encoded).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        match self {
            Self::NoPassword => {
                let text = "the office is closed: wattle secret put chain/office password < FILE\n";
                (StatusCode::FORBIDDEN, text).into_response()
            }
            Self::Unavailable(error) => error.into_response(),
            Self::WrongLogin => {
                let text = "log in as `office`\n";
                let mut response = (StatusCode::UNAUTHORIZED, text).into_response();
                let challenge = HeaderValue::from_static("Basic realm=\"office\"");
                response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
                response
            }
            Self::FromWebPage => {
                (StatusCode::FORBIDDEN, "other websites may not use the office\n").into_response()
            }
        }
    }
}

//! The parts of an error from PostgreSQL, which `wattle:sql` carries as one text.

use wattle_contracts::provider::{SqlError, SqlErrorKind};

pub(super) struct ServerError {
    pub(super) severity: String,
    pub(super) code: String,
    pub(super) message: String,
    pub(super) detail: Option<String>,
    pub(super) extras: Vec<(String, String)>,
}

impl ServerError {
    /// Splits `message; DETAIL: detail; HINT: hint (23505)`. Returns `None` for any other error.
    pub(super) fn of(error: &SqlError) -> Option<Self> {
        let (text, code) = error.why.strip_suffix(')')?.rsplit_once(" (")?;
        let is_code = code.len() == 5
            && code.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase());
        if !is_code || error.kind == SqlErrorKind::Unavailable {
            return None;
        }
        let (rest, hint) = text.rsplit_once("; HINT: ").unzip();
        let text = rest.unwrap_or(text);
        let (message, detail) = text.split_once("; DETAIL: ").unzip();
        Some(Self {
            severity: "ERROR".into(),
            code: code.into(),
            message: message.unwrap_or(text).into(),
            detail: detail.map(Into::into),
            extras: Vec::from_iter(hint.map(|hint| ("hint".into(), hint.into()))),
        })
    }
}

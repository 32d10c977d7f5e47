//! Formats a message for the log.

/// Formats the log line for a message.
pub fn note(subject: &str, body: &[u8]) -> Result<String, String> {
    let text = str::from_utf8(body).map_err(|_| format!("{subject}: expected text"))?;
    let about = subject.strip_prefix("notes.").unwrap_or(subject);
    Ok(format!("{about}: {}", text.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_subject_and_body() {
        assert_eq!(note("notes.tea", b" is ready\n").unwrap(), "tea: is ready");
        assert!(note("notes.tea", b"\xff").is_err());
    }
}

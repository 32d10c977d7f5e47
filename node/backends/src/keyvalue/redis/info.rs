//! The response to `INFO`.

use std::time::Duration;

use wattle_node_providers::error::BackendError;

/// The value of the field `name`.
pub(super) fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    let mut fields = info.lines().filter_map(|line| line.trim().split_once(':'));
    fields.find(|(known, _)| *known == name).map(|(_, value)| value)
}

/// The maximum age of a replica's data, from its response to `INFO replication`.
pub(super) fn age(info: &str) -> Result<Duration, BackendError> {
    let value_of = |name| field(info, name);
    if value_of("role") != Some("slave") {
        return Err(BackendError::Misconfigured(
            "it follows no other server, so the age of its data is unknown; if it is the new \
             primary, make it the `url`"
                .into(),
        ));
    }
    if value_of("master_sync_in_progress") == Some("1") {
        return Err(BackendError::Unreachable("it is copying all data from its primary".into()));
    }
    // As Redis Cluster computes it for elections: the time since the last contact while the link is up, and otherwise
    // the time since it went down.
    let since = match value_of("master_link_status") {
        Some("up") => "master_last_io_seconds_ago",
        _ => "master_link_down_since_seconds",
    };
    let seconds = value_of(since).and_then(|seconds| seconds.parse::<u64>().ok());
    let seconds = seconds
        .ok_or_else(|| BackendError::Unreachable("it has not reached its primary yet".into()))?;
    // The server reports whole seconds, so round up.
    Ok(Duration::from_secs(seconds.saturating_add(1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_counts_from_the_last_contact_with_the_primary() {
        let up = "# Replication\r\nrole:slave\r\nmaster_link_status:up\r\nmaster_last_io_seconds_ago:4\r\n\
                  master_sync_in_progress:0\r\n";
        let down = "role:slave\r\nmaster_link_status:down\r\nmaster_last_io_seconds_ago:-1\r\n\
                    master_sync_in_progress:0\r\nmaster_link_down_since_seconds:90\r\n";
        assert_eq!(age(up).unwrap(), Duration::from_secs(5));
        assert_eq!(age(down).unwrap(), Duration::from_secs(91));
        for (text, part) in [
            ("role:master\r\nconnected_slaves:0\r\n".to_owned(), "follows no other server"),
            (up.replace("progress:0", "progress:1"), "copying all data"),
            (down.replace(":90", ":-1"), "has not reached"),
        ] {
            let why = age(&text).unwrap_err().to_string();
            assert!(why.contains(part), "{why}");
        }
    }
}

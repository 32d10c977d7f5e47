//! The file for a bug report.

use std::path::Path;

use anyhow::{Context as _, Result};
use serde_json::Value;
use wattle_contracts::redact::redact;
use wattle_node_api::Client;

/// The parts of the API that a report contains. Settings, logs, records and the errors of apps may
/// contain secrets, and are left out.
const SECTIONS: [&str; 3] = ["/v1/nodes", "/v1/traffic", "/v1/metrics"];

/// Writes the `findings` and the state of the node to `path`.
pub(super) async fn write(path: &Path, findings: &str, client: &Client) -> Result<()> {
    let system = rustix::system::uname();
    let mut text = format!(
        "wattle {} on {} {} {}\n\n{findings}",
        env!("CARGO_PKG_VERSION"),
        system.sysname().to_string_lossy(),
        system.release().to_string_lossy(),
        system.machine().to_string_lossy(),
    );
    for section in SECTIONS {
        let reply = client.get::<Value>(section).await;
        let content = reply.map_or_else(|error| error.to_string(), |reply| format!("{reply:#}"));
        text.push_str(&format!("\n# {section}\n{content}\n"));
    }
    std::fs::write(path, redact(&text).as_bytes())
        .with_context(|| format!("can't write the report to {}", path.display()))
}

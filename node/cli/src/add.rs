//! `wattle add`.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Result;
use clap::Args;
use wattle_contracts::id::LocalName;
use wattle_project::{Added, Addition, Capability, add};

use super::output::print;

/// Add a store, a timer or another capability to a project.
#[derive(Args)]
pub(super) struct Add {
    /// One or more of kv, sql, blobs, messages (publish), subscription (handle messages), requests, outbox (send to one
    /// site, or later), delivery (a message's origin and rejection), timers, config, secrets, passwords, websockets,
    /// sockets, sdk (only copy or update the SDK) and wit (copy all WIT packages).
    #[arg(value_name = "CAPABILITY", required = true, value_delimiter = ',')]
    capabilities: Vec<Capability>,
    /// The component; by default the only one, or the one in this folder.
    #[arg(long, value_name = "NAME")]
    component: Option<LocalName>,
    /// The provider to use or create; by default it is named after the capability.
    #[arg(long, value_name = "NAME")]
    provider: Option<LocalName>,
    /// For sockets: an address that the component may reach. Repeat it for several.
    #[arg(long = "host", value_name = "HOST:PORT")]
    hosts: Vec<String>,
}

impl Add {
    pub(super) fn run(self) -> Result<()> {
        let Self { capabilities, component, provider, hosts } = self;
        let addition = Addition { capabilities, component, provider, hosts };
        let Added { app, component, language, changed } = add(Path::new("."), &addition)?;
        let mut text = String::new();
        for path in &changed {
            writeln!(text, "wrote {}", path.display())?;
        }
        if changed.is_empty() {
            writeln!(text, "`{component}` needs no changes")?;
        }
        for capability in addition.capabilities {
            let example = capability.example(language);
            match (capability.export(), example) {
                (Some(_), Some(_)) => {
                    writeln!(text, "\nthe main file of `{component}` needs a handler like this:")?
                }
                (Some(export), None) => writeln!(text, "\n`{component}` must implement {export}")?,
                (None, Some(_)) => writeln!(text, "\nexample:")?,
                (None, None) => {}
            }
            for line in example.unwrap_or_default().replace("{{name}}", app.as_str()).lines() {
                writeln!(text, "    {line}")?;
            }
        }
        print(&text)
    }
}

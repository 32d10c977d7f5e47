//! `wattle add`.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Result;
use clap::{Args, Subcommand};
use wattle_contracts::id::LocalName;
use wattle_project::{
    Added, AddedComponent, Addition, Capability, Language, NewComponent, Template, add,
    add_component,
};

use super::output::print;

/// Add a component, a store or another capability to a project.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(disable_help_subcommand = true)]
pub(super) struct Add {
    #[command(subcommand)]
    part: Option<AddPart>,
    /// One or more of kv, sql, blobs, messages (publish), subscription (handle messages), requests, outbox (send to one
    /// site, or later), delivery (a message's origin and rejection), timers, config, secrets, passwords, websockets,
    /// http (outgoing requests), sockets, sdk (only copy or update the SDK) and wit (copy all WIT packages).
    #[arg(value_name = "CAPABILITY", required = true, value_delimiter = ',')]
    capabilities: Vec<Capability>,
    /// The component; by default the only one, or the one in this folder.
    #[arg(long, value_name = "NAME")]
    component: Option<LocalName>,
    /// The provider to use or create; by default it is named after the capability.
    #[arg(long, value_name = "NAME")]
    provider: Option<LocalName>,
    /// For http and sockets: a host that the component may reach; sockets need its port. Repeat it for several.
    #[arg(long = "host", value_name = "HOST:PORT")]
    hosts: Vec<String>,
}

#[derive(Subcommand)]
enum AddPart {
    Component(AddComponent),
}

/// Add a component, with its source in a new folder.
#[derive(Args)]
struct AddComponent {
    /// The name of the component and of its folder.
    name: LocalName,
    /// The language: rust, typescript, javascript, python, go, c or assemblyscript.
    #[arg(short, long, visible_alias = "lang")]
    language: Language,
    /// The template: http (serves requests), http-keyvalue (also stores data) or messages (handles messages).
    #[arg(short, long, default_value_t = Template::Http)]
    template: Template,
}

impl AddComponent {
    fn run(self) -> Result<()> {
        let Self { name, language, template } = self;
        let new = NewComponent { name: name.clone(), language, template };
        let AddedComponent { handles, changed } = add_component(Path::new("."), &new)?;
        let mut text = String::new();
        for path in &changed {
            writeln!(text, "wrote {}", path.display())?;
        }
        let kind = if template == Template::Messages { "messages about" } else { "requests for" };
        writeln!(text, "`{name}` handles {kind} {handles}")?;
        if language == Language::Python {
            let install = format!(".venv/bin/pip install -r {name}/requirements.txt");
            writeln!(text, "next, beside app.toml: python3 -m venv .venv && {install}")?;
        }
        print(&text)
    }
}

impl Add {
    pub(super) fn run(self) -> Result<()> {
        let Self { part, capabilities, component, provider, hosts } = self;
        if let Some(AddPart::Component(verb)) = part {
            return verb.run();
        }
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

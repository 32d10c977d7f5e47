//! `wattle up --show-settings`.

use std::fmt::Write as _;

use anyhow::Result;
use clap::Arg;
use wattle_node_daemon::{OtelVariables, OtlpTarget};

use super::proxy::{ProxyVariables, without_login};
use super::{Complete, NO_SETTINGS, command, options::machine_name};
use crate::output::print;
use crate::settings::{SettingSource, written};

/// Prints all settings in the syntax of the file, each with its source.
pub(super) fn show(complete: &Complete) -> Result<()> {
    let data = complete.options.data.display();
    let mut text = format!("# the node with the data folder {data}\n");
    let (mut lines, mut unset) = (Vec::new(), Vec::new());
    let command = command();
    let variables = OtelVariables::load(&complete.options.data).unwrap_or_default();
    let proxy = ProxyVariables::load(&complete.options.data)?;
    for arg in command.get_arguments() {
        let Some(name) = arg.get_long().filter(|name| !NO_SETTINGS.contains(name)) else {
            continue;
        };
        let Some(setting) = complete.known.iter().find(|setting| setting.name == name) else {
            continue;
        };
        match complete.settings.get(name) {
            Some((said, origin)) => {
                let from = match origin {
                    SettingSource::Flag => format!("flag --{name}"),
                    SettingSource::File(path) => path.display().to_string(),
                };
                let said = without_login(name, said);
                lines.push((format!("{name} = {}", written(setting, &said)), from));
            }
            None => match proxy.default_of(name).or_else(|| default_of(arg, &variables)) {
                Some((value, from)) => {
                    lines.push((format!("{name} = {}", written(setting, &vec![value])), from));
                }
                None => unset.push(name),
            },
        }
    }
    let width =
        lines.iter().map(|(line, _)| line.chars().count()).filter(|width| *width <= 50).max();
    let width = width.unwrap_or_default();
    for (line, from) in lines {
        writeln!(text, "{line:width$}  # {from}")?;
    }
    print(&format!("{text}# not set: {}\n", unset.join(", ")))
}

fn default_of(arg: &Arg, variables: &OtelVariables) -> Option<(String, String)> {
    if arg.get_long() == Some("name") {
        return Some((machine_name(), "this machine's name".into()));
    }
    if arg.get_long() == Some("otlp") {
        let name = OtelVariables::ENDPOINT;
        // An invalid URL is not in effect, and may have a password.
        let url = variables.get(name).filter(|url| url.parse::<OtlpTarget>().is_ok())?;
        return Some((url.into(), format!("environment, {name}")));
    }
    let value = arg.get_default_values().first()?.to_string_lossy().into_owned();
    Some((value, "default".into()))
}

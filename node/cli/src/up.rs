//! `wattle up`.

mod addresses;
mod background;
mod before;
mod detach;
mod joining;
mod options;
mod ownership;
mod proxy;
mod replace;
mod show;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use clap::builder::OsStringValueParser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, ValueHint};
use wattle_node_daemon::process::{self, Ended, Launcher};
use wattle_node_local::data_dir::{DataDir, SERVICE_DATA};

use super::units;
use crate::settings::{
    self, Arity, FILE, InEffect, OFF, ResolvedSettings, Said, SettingSpec, SettingsFile, keeps_off,
};
use options::Options;
pub(super) use options::label;

/// The flags that are not saved as settings: they apply to one start, or are needed only once.
const NO_SETTINGS: [&str; 11] = [
    "data",
    "detach",
    "dev",
    "harden",
    "help",
    "invite",
    "mesh-key",
    "new-session",
    "paper",
    "replaces",
    "show-settings",
];

/// Settings that have no effect without another one.
const PARTS: [(&str, &[&str]); 2] =
    [("https", &["https-cert", "https-key"]), ("api", &["api-host"])];

/// The flags as they were typed. Their meaning depends on the node's saved settings.
#[derive(Debug)]
pub(super) struct Up {
    flags: BTreeMap<String, Vec<OsString>>,
    complete: Option<Complete>,
}

/// The complete configuration of a node.
#[derive(Debug)]
struct Complete {
    options: Options,
    settings: ResolvedSettings,
    known: Vec<SettingSpec>,
}

/// The settings that the files of the node with the data folder `data` have.
pub(crate) fn saved_settings(data: &Path) -> Result<ResolvedSettings> {
    let known = known(&command());
    let mut saved = ResolvedSettings::default();
    for path in settings::files_of(data) {
        saved.add(&SettingsFile::read(&path, &known)?);
    }
    Ok(saved)
}

impl Up {
    /// Reads the settings files, and takes from them every setting that no flag gives.
    pub(super) fn complete(&mut self) -> Result<()> {
        let mut command = command();
        let known = known(&command);
        let (mut args, mut settings) = self.flags(&command, &known)?;
        let data = self.data();
        args.push(flag("data", data.as_os_str()));
        let mut files = Vec::new();
        for path in settings::files_of(&data) {
            files.push(SettingsFile::read(&path, &known)?);
        }
        files.iter().for_each(|file| settings.add(file));
        if self.flags.contains_key("dev") {
            settings.drop_from_files(&["listen", "tcp-port", "advertise", "join"]);
        }
        for (whole, parts) in PARTS {
            if settings.is_off(whole) {
                settings.drop_from_files(parts);
            }
        }
        for (name, said) in settings.iter() {
            args.extend(said.iter().map(|value| {
                if is_switch(&command, name) {
                    format!("--{name}").into()
                } else {
                    flag(name, value.as_ref())
                }
            }));
        }
        let parsed = command.try_get_matches_from_mut(args);
        let parsed = parsed.and_then(|matches| Options::from_arg_matches(&matches));
        let options = match parsed {
            Ok(options) => options,
            Err(error) => match in_file(&error, &settings, &files) {
                Some(error) => return Err(error),
                None => super::help::explain(error),
            },
        };
        if let Some((one, other)) = missing(&settings) {
            let error = format!("--{one} needs --{other}, too");
            command.error(ErrorKind::MissingRequiredArgument, error).exit()
        }
        self.complete = Some(Complete { options, settings, known });
        Ok(())
    }

    /// Splits the flags into those that are not saved, as typed, and the settings.
    fn flags(
        &self,
        command: &Command,
        known: &[SettingSpec],
    ) -> Result<(Vec<OsString>, ResolvedSettings)> {
        let (mut once, mut told) = (Vec::new(), Vec::new());
        for (name, values) in self.flags.iter().filter(|(name, _)| *name != "data") {
            match known.iter().find(|setting| setting.name == *name) {
                Some(setting) => {
                    told.push((name.clone(), without_units(command, name, said(setting, values)?)));
                }
                None if is_switch(command, name) => once.push(format!("--{name}").into()),
                None => once.extend(values.iter().map(|value| flag(name, value))),
            }
        }
        Ok((once, ResolvedSettings::of_flags(told)))
    }

    pub(super) fn log_json(&self) -> bool {
        self.complete.as_ref().is_some_and(|complete| complete.options.log_json)
    }

    /// Whether this process is to be the node.
    pub(super) fn is_node(&self) -> bool {
        !["detach", "show-settings"].iter().any(|flag| self.flags.contains_key(*flag))
    }

    /// Shows the settings, or starts the node in the background.
    pub(super) async fn run(self) -> Result<()> {
        let mut complete = self.complete.context("the settings were not read")?;
        if complete.options.show_settings {
            return show::show(&complete);
        }
        replace::warn_if_omitted(&mut complete.options)?;
        replace::run(&mut complete).await?;
        detach::run(complete).await
    }

    /// Runs the node until it stops: in this process, or as its child after an upgrade.
    pub(super) fn run_node(self) -> Result<ExitCode> {
        let complete = self.complete.context("the settings were not read")?;
        let options = &complete.options;
        if options.new_session {
            // An error means that this process leads a session already.
            let _ = rustix::process::setsid();
        }
        // The settings are saved, and the other flags are needed only once.
        let mut restart_args = vec!["up".into(), flag("data", options.data.as_os_str())];
        restart_args.extend(options.dev.then(|| "--dev".into()));
        let (data, drain) = (options.data.clone(), options.drain);
        let launcher =
            Launcher { data, restart_args, is_opted_out: !options.accepts_upgrades(), drain };
        launcher.run(Box::new(|| Self::run_here(complete)))
    }

    fn run_here(mut complete: Complete) -> Result<Ended> {
        replace::warn_if_omitted(&mut complete.options)?;
        if complete.options.replaces.is_some() {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(replace::run(&mut complete))?;
        }
        let Complete { options, settings, known } = complete;
        for (name, values, file) in settings.remembered() {
            let (value, file) = (proxy::without_login(name, values).join(" "), file.display());
            tracing::info!(value, %file, "using the remembered setting --{name}; `--{name}=off` removes it");
        }
        let watched = options.watch_bundles.clone();
        let options = options.read()?;
        let data = options.data.clone();
        process::run(options, &|| {
            crate::bundle::watch(&watched, &data);
            if let Err(error) = settings::remember(&data.join(FILE), settings.told(&known)) {
                let error = format!("{error:#}");
                tracing::warn!(error, "failed to save this node's settings for its next start");
            }
            if let Err(error) = InEffect::of(&settings, &known).save(&data) {
                tracing::warn!(%error, "`wattle up -d` won't notice edits of the settings");
            }
        })
    }

    fn data(&self) -> PathBuf {
        let told = self.flags.get("data").and_then(|values| values.last());
        match told {
            Some(data) => data.into(),
            None if self.flags.contains_key("detach") => background_data(),
            None => DataDir::default_root(),
        }
    }
}

impl Args for Up {
    fn augment_args(command: Command) -> Command {
        Options::augment_args(command).mut_args(as_typed)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Up {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let command = command();
        let typed = command.get_arguments().filter_map(|arg| {
            let (id, long) = (arg.get_id().as_str(), arg.get_long()?);
            if matches.value_source(id) != Some(ValueSource::CommandLine) {
                return None;
            }
            let values = matches.get_raw(id)?;
            Some((long.to_owned(), values.map(Into::into).collect()))
        });
        Ok(Self { flags: typed.collect(), complete: None })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// The default data folder of `wattle up -d`.
pub(super) fn background_data() -> PathBuf {
    if background::is_service_of_machine() { SERVICE_DATA.into() } else { DataDir::default_root() }
}

/// The parser of flags and settings together.
fn command() -> Command {
    Options::augment_args(Command::new("wattle up")).no_binary_name(true)
}

/// A flag whose value is read later, and may be `off`.
fn as_typed(arg: Arg) -> Arg {
    if arg.get_long().is_none_or(|name| NO_SETTINGS.contains(&name)) {
        return arg;
    }
    let hint = arg.get_value_hint();
    match kind(&arg) {
        Arity::Switch => arg
            .action(ArgAction::Set)
            .value_parser(OsStringValueParser::new())
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .value_name(OFF),
        Arity::One | Arity::Many => arg.value_parser(OsStringValueParser::new()).value_hint(hint),
    }
}

fn kind(arg: &Arg) -> Arity {
    match arg.get_action() {
        ArgAction::SetTrue => Arity::Switch,
        ArgAction::Append => Arity::Many,
        _ => Arity::One,
    }
}

/// The definitions of all settings.
fn known(command: &Command) -> Vec<SettingSpec> {
    let setting = |arg: &Arg| {
        let name = arg.get_long().filter(|name| !NO_SETTINGS.contains(name))?;
        let is_path = arg.get_value_hint() == ValueHint::AnyPath;
        Some(SettingSpec { name: name.into(), kind: kind(arg), is_path })
    };
    command.get_arguments().filter_map(setting).collect()
}

fn is_switch(command: &Command, name: &str) -> bool {
    let arg = command.get_arguments().find(|arg| arg.get_long() == Some(name));
    arg.is_some_and(|arg| kind(arg) == Arity::Switch)
}

fn flag(name: &str, value: &std::ffi::OsStr) -> OsString {
    let mut flag = OsString::from(format!("--{name}="));
    flag.push(value);
    flag
}

/// The values that a flag gives a setting.
fn said(setting: &SettingSpec, values: &[OsString]) -> Result<Said> {
    let name = &setting.name;
    let text = |value: &OsString| {
        let text = value.to_str().with_context(|| format!("--{name}: expected text in UTF-8"))?;
        if !setting.is_path || text == OFF {
            return Ok(text.to_owned());
        }
        // The next start may have another working directory.
        let path = std::path::absolute(text).with_context(|| format!("--{name}: `{text}`"))?;
        Ok(path.to_string_lossy().into_owned())
    };
    let said: Vec<String> = values.iter().map(text).collect::<Result<_>>()?;
    match setting.kind {
        Arity::Switch => match said.last().map(String::as_str) {
            Some("true") => Ok(vec!["true".into()]),
            Some("false" | OFF) => Ok(Vec::new()),
            _ => bail!("--{name} takes no value; to remove it: --{name}=off"),
        },
        _ if keeps_off(name) => Ok(said),
        _ => Ok(said.into_iter().filter(|value| value != OFF).collect()),
    }
}

/// The values of a flag as bare numbers, where the flag has a unit and that is exact.
fn without_units(command: &Command, name: &str, values: Said) -> Said {
    let arg = command.get_arguments().find(|arg| arg.get_long() == Some(name));
    let Some([unit]) = arg.and_then(Arg::get_value_names) else { return values };
    values.into_iter().map(|text| units::as_bare_number(unit, &text).unwrap_or(text)).collect()
}

/// The error for an invalid value from a file, with its position there.
fn in_file(
    error: &clap::Error,
    settings: &ResolvedSettings,
    files: &[SettingsFile],
) -> Option<anyhow::Error> {
    let Some(ContextValue::String(arg)) = error.get(ContextKind::InvalidArg) else { return None };
    let name = arg.strip_prefix("--")?.split([' ', '=']).next()?;
    let (_, origin) = settings.get(name)?;
    let file = files.iter().find(|file| origin.is(file.path()))?;
    let why = std::error::Error::source(error).map(ToString::to_string);
    Some(file.error(name, &why.unwrap_or_else(|| "this value can't be used".into())))
}

/// A setting that is given without another one that it needs.
fn missing(settings: &ResolvedSettings) -> Option<(&'static str, &'static str)> {
    const NEEDS: [(&str, &str); 5] = [
        ("https", "https-cert"),
        ("https", "https-key"),
        ("https-cert", "https"),
        ("https-key", "https"),
        ("api-host", "api"),
    ];
    let is_on = |name: &str| settings.get(name).is_some_and(|(said, _)| !said.is_empty());
    NEEDS.into_iter().find(|(one, other)| is_on(one) && !is_on(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn up(data: &std::path::Path, args: &[&str]) -> Result<Complete> {
        let command = Up::augment_args(Command::new("up").no_binary_name(true));
        let data = ["--data", data.to_str().unwrap()];
        let matches = command.try_get_matches_from(data.iter().chain(args))?;
        let mut up = Up::from_arg_matches(&matches)?;
        up.complete()?;
        Ok(up.complete.unwrap())
    }

    #[test]
    fn flags_are_remembered_until_they_are_unset() {
        let folder = tempfile::tempdir().unwrap();
        let start = |args: &[&str]| {
            let complete = up(folder.path(), args).unwrap();
            let file = folder.path().join(FILE);
            settings::remember(&file, complete.settings.told(&complete.known)).unwrap();
            complete.options.read().unwrap()
        };
        let told = ["--http", "127.0.0.1:80", "--label", "a=b", "--label", "c=d", "--no-mdns"];
        for options in [start(&told), start(&[])] {
            assert_eq!(options.gateway.http, Some("127.0.0.1:80".parse().unwrap()));
            assert_eq!((options.labels.len(), options.mdns), (2, false));
        }
        let options = start(&["--label", "e=f"]);
        assert_eq!(options.labels.into_keys().collect::<Vec<_>>(), ["e"]);
        start(&["--http", "off", "--label=off", "--no-mdns=off"]);
        let options = start(&[]);
        assert_eq!((options.gateway.http, options.labels.len(), options.mdns), (None, 0, true));
        assert_eq!(options.drain.as_secs(), 10);
    }

    #[test]
    fn times_and_sizes_take_units_and_are_saved_as_earlier_versions_read_them() {
        units::assert_flags_take_units(&command());
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(FILE);
        std::fs::write(&file, "http-idle = '1.5min'\nhttp-timeout = 2.5\n").unwrap();
        let flags = ["--drain", "2min", "--outbox-age", "1w", "--audit-size", "1GiB"];
        let complete = up(folder.path(), &flags).unwrap();
        settings::remember(&file, complete.settings.told(&complete.known)).unwrap();
        let saved = std::fs::read_to_string(&file).unwrap();
        for line in ["drain = 120\n", "outbox-age = 168\n", "audit-size = 1024\n"] {
            assert!(saved.contains(line), "{saved}");
        }
        let options = up(folder.path(), &[]).unwrap().options.read().unwrap();
        assert_eq!((options.drain.as_secs(), options.audit_limit), (120, 1 << 30));
        assert_eq!(
            (options.gateway.idle.as_secs(), options.gateway.timeout.as_millis()),
            (90, 2500)
        );
    }

    #[test]
    fn an_invalid_value_is_reported_with_its_line() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(FILE), "drain = 5\nhttp = \"localhost\"\n").unwrap();
        let error = up(folder.path(), &[]).unwrap_err().to_string();
        assert!(error.contains("wattle.toml:2:1: http: "), "{error}");
        assert!(up(folder.path(), &["--http", "127.0.0.1:1"]).is_ok());
        assert!(up(folder.path(), &["--no-mdns=maybe"]).is_err());
    }

    #[test]
    fn disabled_https_needs_no_certificate_and_dependent_settings_are_checked() {
        let folder = tempfile::tempdir().unwrap();
        let text = "https = '0.0.0.0:443'\nhttps-cert = 'a.pem'\nhttps-key = 'b.pem'\n";
        std::fs::write(folder.path().join(FILE), text).unwrap();
        let https =
            |args: &[&str]| up(folder.path(), args).unwrap().options.read().unwrap().gateway.https;
        assert_eq!(https(&[]).unwrap().1.certificate, folder.path().join("a.pem"));
        assert!(https(&["--https", "off"]).is_none());
        let said = |names: &[&str]| {
            ResolvedSettings::of_flags(names.iter().map(|name| ((*name).into(), vec!["x".into()])))
        };
        assert_eq!(missing(&said(&["https", "https-key"])), Some(("https", "https-cert")));
        assert_eq!(missing(&said(&["api-host"])), Some(("api-host", "api")));
        assert_eq!(missing(&said(&["api", "api-host"])), None);
    }
}

//! Combines the telemetry flags with the `OTEL_*` variables, as OpenTelemetry's "Environment Variable Specification" and
//! "OTLP Exporter" define them.
//!
//! A variable never keeps a node from starting. One that has no effect gives a warning, which never repeats its value.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use wattle_node_local::input::OFF;

use super::tls::TlsFiles;
use super::{Destination, OtlpHeaders, OtlpSettings, OtlpTarget, OtlpUrl};
use crate::exporters::OtelVariables;
use crate::telemetry::{SampledShare, Sampling};

/// Default timeout of one request to the collector.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Default interval between two exports of the metrics.
const DEFAULT_METRICS_INTERVAL: Duration = Duration::from_secs(30);

/// The telemetry flags of `wattle up`. Each takes precedence over its variables.
#[derive(Default)]
pub struct OtlpFlags {
    /// The collector.
    pub target: Option<OtlpTarget>,
    /// A file with the headers of requests to the collector.
    pub headers: Option<PathBuf>,
    /// The share of requests that are traced.
    pub share: Option<SampledShare>,
    /// Whether a trusted proxy's sampling decision is followed.
    pub follows_proxies: bool,
}

impl OtlpFlags {
    /// Returns the settings, unless nothing is exported, and the warnings for the operator.
    pub fn resolve(self, variables: &OtelVariables) -> (Option<OtlpSettings>, Vec<String>) {
        let mut resolver =
            Resolver { flags: self, variables, used: BTreeSet::new(), warnings: Vec::new() };
        (resolver.settings(), resolver.warnings)
    }
}

struct Resolver<'v> {
    flags: OtlpFlags,
    variables: &'v OtelVariables,
    /// The names of the variables that were read.
    used: BTreeSet<&'v str>,
    warnings: Vec<String>,
}

/// A variable that is set.
#[derive(Clone, Copy)]
pub(super) struct Variable<'v> {
    pub(super) name: &'v str,
    pub(super) value: &'v str,
}

impl<'v> Resolver<'v> {
    fn settings(&mut self) -> Option<OtlpSettings> {
        let is_off = match &self.flags.target {
            Some(target) => *target == OtlpTarget::Off,
            None => self.variables.get(OtelVariables::ENDPOINT) == Some(OFF),
        };
        if is_off {
            return None;
        }
        let disabled = self.get("OTEL_SDK_DISABLED");
        if self.choice(disabled, &["true", "false"]) == Some("true") {
            if self.flags.target.is_some() {
                self.warn("--otlp is ignored: OTEL_SDK_DISABLED is true".into());
            }
            return None;
        }
        if !cfg!(feature = "otlp") && self.flags.target.is_none() {
            self.warn_of_unused("this wattle was built without OTLP");
            return None;
        }
        let [traces, metrics, logs] =
            ["TRACES", "METRICS", "LOGS"].map(|signal| self.destination(signal));
        if traces.is_none() && metrics.is_none() && logs.is_none() {
            self.warn_of_unused("nothing is exported; --otlp names a collector");
            return None;
        }
        for (name, supported) in [
            ("OTEL_PROPAGATORS", "tracecontext"),
            ("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", "cumulative"),
        ] {
            let variable = self.get(name);
            self.choice(variable, &[supported]);
        }
        let interval = self.get("OTEL_METRIC_EXPORT_INTERVAL");
        let settings = OtlpSettings {
            traces,
            metrics,
            logs,
            resource: self.resource(),
            sampling: self.sampling(),
            metrics_interval: self.duration(interval).unwrap_or(DEFAULT_METRICS_INTERVAL),
        };
        self.warn_of_unused("not supported, overridden by a flag, or without effect here");
        Some(settings)
    }

    /// The destination of a signal, which is given in capitals; `None` if it is not exported.
    fn destination(&mut self, signal: &str) -> Option<Destination> {
        if !self.is_exported(signal) {
            return None;
        }
        let url = self.url(signal)?;
        let protocol = self.option(signal, "PROTOCOL");
        self.choice(protocol, &["http/protobuf"]);
        let mut files = TlsFiles::default();
        if url.is_encrypted() {
            files.authority = self.option(signal, "CERTIFICATE");
            files.certificate = self.option(signal, "CLIENT_CERTIFICATE");
            files.key = self.option(signal, "CLIENT_KEY");
        }
        // Falling back to the machine's authorities would trust servers that the operator has excluded.
        let tls =
            files.load(url.is_encrypted()).map_err(|why| self.not_exported(signal, why)).ok()?;
        let (timeout, compression) =
            (self.option(signal, "TIMEOUT"), self.option(signal, "COMPRESSION"));
        Some(Destination {
            url,
            tls,
            headers: self.headers(signal),
            timeout: self.duration(timeout).unwrap_or(DEFAULT_TIMEOUT),
            is_compressed: self.choice(compression, &["gzip", "none"]) == Some("gzip"),
        })
    }

    fn is_exported(&mut self, signal: &str) -> bool {
        let Some(list) = self.get(&format!("OTEL_{signal}_EXPORTER")) else { return true };
        let exporters = list.value.split(',').map(str::trim);
        let exporters: Vec<_> = exporters
            .map(|value| self.choice(Some(Variable { value, ..list }), &["otlp", "none"]))
            .collect();
        exporters.contains(&Some("otlp"))
    }

    /// A signal's own endpoint is used as it is. The general one gets the signal's path.
    fn url(&mut self, signal: &str) -> Option<OtlpUrl> {
        let path = signal.to_lowercase();
        if let Some(OtlpTarget::At(base)) = &self.flags.target {
            return Some(base.of(&path));
        }
        let Variable { name, value } = self.option(signal, "ENDPOINT")?;
        let url = if name == OtelVariables::ENDPOINT {
            value.parse().map(|base: OtlpUrl| base.of(&path))
        } else {
            OtlpUrl::exact(value)
        };
        url.map_err(|why| self.not_exported(signal, format!("{name}: {why}"))).ok()
    }

    fn headers(&mut self, signal: &str) -> OtlpHeaders {
        if let Some(file) = &self.flags.headers {
            return OtlpHeaders::File(file.clone());
        }
        let listed = self.option(signal, "HEADERS").and_then(|variable| {
            OtlpHeaders::listed(variable.value).map_err(|why| self.ignore(variable, why)).ok()
        });
        listed.unwrap_or_default()
    }

    fn resource(&mut self) -> BTreeMap<String, String> {
        let mut resource = BTreeMap::new();
        if let Some(variable) = self.get("OTEL_RESOURCE_ATTRIBUTES") {
            match attributes(variable.value) {
                Some(attributes) => resource = attributes,
                None => {
                    self.ignore(variable, "expected KEY=VALUE,KEY=VALUE, with escapes as in a URL")
                }
            }
        }
        if let Some(service) = self.get("OTEL_SERVICE_NAME") {
            resource.insert("service.name".into(), service.value.into());
        }
        resource
    }

    /// The parent of a `parentbased` sampler is a trusted proxy: any other client could have all its requests traced.
    fn sampling(&mut self) -> Sampling {
        const SAMPLERS: [&str; 6] = [
            "always_on",
            "always_off",
            "traceidratio",
            "parentbased_always_on",
            "parentbased_always_off",
            "parentbased_traceidratio",
        ];
        let follows_proxies = self.flags.follows_proxies;
        if let Some(share) = self.flags.share {
            return Sampling { share, follows_proxies };
        }
        let sampler = self.get("OTEL_TRACES_SAMPLER");
        let sampler = self.choice(sampler, &SAMPLERS).unwrap_or_default();
        let root = sampler.strip_prefix("parentbased_");
        let share = match root.unwrap_or(sampler) {
            "always_on" => SampledShare::ALL,
            "always_off" => SampledShare::NONE,
            "traceidratio" => self.ratio().unwrap_or(SampledShare::ALL),
            _ => self.ratio().unwrap_or_default(),
        };
        Sampling { share, follows_proxies: follows_proxies || root.is_some() }
    }

    fn ratio(&mut self) -> Option<SampledShare> {
        let variable = self.get("OTEL_TRACES_SAMPLER_ARG")?;
        variable.value.parse().map_err(|why| self.ignore(variable, why)).ok()
    }

    fn get(&mut self, name: &str) -> Option<Variable<'v>> {
        let (name, value) = self.variables.0.get_key_value(name)?;
        self.used.insert(name);
        Some(Variable { name, value })
    }

    /// An option of the exporter: the signal's own variable, or else the general one.
    fn option(&mut self, signal: &str, option: &str) -> Option<Variable<'v>> {
        let general = self.get(&format!("OTEL_EXPORTER_OTLP_{option}"));
        self.get(&format!("OTEL_EXPORTER_OTLP_{signal}_{option}")).or(general)
    }

    /// The supported value that a variable has, in any letter case.
    fn choice(
        &mut self,
        variable: Option<Variable<'_>>,
        supported: &[&'static str],
    ) -> Option<&'static str> {
        let variable = variable?;
        let found = supported.iter().find(|value| value.eq_ignore_ascii_case(variable.value));
        if found.is_none() {
            let (name, supported) = (variable.name, supported.join(", "));
            self.warn(format!("{name} has an unsupported value; supported: {supported}"));
        }
        found.copied()
    }

    fn duration(&mut self, variable: Option<Variable<'_>>) -> Option<Duration> {
        let variable = variable?;
        let millis = variable.value.parse::<u32>().ok().filter(|millis| *millis > 0);
        if millis.is_none() {
            self.ignore(variable, "expected a number of milliseconds greater than zero");
        }
        millis.map(|millis| Duration::from_millis(millis.into()))
    }

    fn ignore(&mut self, variable: Variable<'_>, why: impl Display) {
        self.warn(format!("{} is ignored: {why}", variable.name));
    }

    fn not_exported(&mut self, signal: &str, why: impl Display) {
        self.warn(format!("{} are not exported: {why}", signal.to_lowercase()));
    }

    fn warn_of_unused(&mut self, why: &str) {
        let names = self.variables.0.keys().map(String::as_str);
        let unused: Vec<&str> = names.filter(|name| !self.used.contains(name)).collect();
        if !unused.is_empty() {
            self.warn(format!("ignoring {}: {why}", unused.join(", ")));
        }
    }

    /// A general variable is read for each signal, and reported once.
    fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }
}

/// Parses `key=value,key=value` with percent escapes. One malformed pair discards all, as the specification says.
pub(super) fn attributes(list: &str) -> Option<BTreeMap<String, String>> {
    let decoded =
        |text: &str| Some(percent_decode_str(text.trim()).decode_utf8().ok()?.into_owned());
    let pairs = list.split(',').filter(|pair| !pair.trim().is_empty());
    pairs
        .map(|pair| {
            let (key, value) = pair.split_once('=')?;
            Some((decoded(key).filter(|key| !key.is_empty())?, decoded(value)?))
        })
        .collect()
}

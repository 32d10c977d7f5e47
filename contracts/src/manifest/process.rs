//! A provider that runs as a separate process: the `process` backend. The node reads some of its
//! settings; the rest are for the program.

use std::time::Duration;

use super::quantities::{parse_millis, parse_size};
use crate::id::Digest;
use crate::quantity::{format_millis, format_size};
use crate::record::{Backend, LimitSpec};

/// The settings that a node needs to run such a provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    /// The contract that it serves.
    pub contract: ProcessContract,
    /// The program: a file relative to the manifest's folder, or the digest of the signed file after its upload.
    pub program: String,
    /// The program's arguments.
    pub arguments: Vec<String>,
    /// The memory limit, in bytes.
    pub memory_bytes: u64,
    /// The timeout of one request.
    pub time: Duration,
}

/// The contracts that processes can serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessContract {
    /// `wasi:keyvalue`.
    KeyValue,
    /// `wattle:sql`.
    Sql,
    /// `wasi:blobstore`.
    Blobs,
    /// `wattle:inference`.
    Inference,
    /// `wattle:messaging`.
    Messaging,
}

impl ProcessContract {
    const ALL: [Self; 5] =
        [Self::KeyValue, Self::Sql, Self::Blobs, Self::Inference, Self::Messaging];

    /// The contract's name in a manifest.
    pub fn name(self) -> &'static str {
        match self {
            Self::KeyValue => "wasi:keyvalue",
            Self::Sql => "wattle:sql",
            Self::Blobs => "wasi:blobstore",
            Self::Inference => "wattle:inference",
            Self::Messaging => "wattle:messaging",
        }
    }

    /// Looks up a contract by its name in a manifest.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|contract| contract.name() == name)
    }
}

/// An invalid declaration of a process.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProcessError {
    /// A process can't serve this contract.
    #[error(
        "a process can serve `{expected}`, and not `{0}`",
        expected = ProcessContract::ALL.map(ProcessContract::name).join("`, `")
    )]
    Contract(String),
    /// The program is missing.
    #[error("expected its program: process = \"provider.py\"")]
    NoProgram,
    /// This setting is invalid, for this reason.
    #[error("the setting `{0}`: {1}")]
    Setting(&'static str, String),
}

impl Process {
    /// The name of the backend.
    pub const BACKEND: &str = "process";
    /// The setting with the program.
    pub const PROGRAM: &str = "program";
    /// The settings that the node reads.
    pub const SETTINGS: [&str; 4] = [Self::PROGRAM, "arguments", "memory", "time"];

    const DEFAULT_MEMORY_BYTES: u64 = 512 << 20;
    const DEFAULT_TIME: Duration = Duration::from_secs(10);

    /// Parses the process settings of `backend`. Returns `None` for any other backend, and an error
    /// for invalid settings.
    pub fn of(backend: &Backend) -> Option<Result<Self, ProcessError>> {
        (backend.name == Self::BACKEND).then(|| Self::read(backend))
    }

    fn read(backend: &Backend) -> Result<Self, ProcessError> {
        let contract = ProcessContract::named(&backend.contract)
            .ok_or_else(|| ProcessError::Contract(backend.contract.clone()))?;
        let setting = |name: &str| backend.settings.get(name).map(String::as_str);
        let program = setting(Self::PROGRAM).filter(|program| !program.is_empty());
        let program = program.ok_or(ProcessError::NoProgram)?;
        let memory = setting("memory").map(|text| {
            parse_size(text).map_err(|why| ProcessError::Setting("memory", why.to_string()))
        });
        let time = setting("time").map(|text| {
            let time = parse_millis(text, LimitSpec::MAX_TIME).map(Duration::from_millis);
            time.map_err(|why| ProcessError::Setting("time", why.to_string()))
        });
        Ok(Self {
            contract,
            program: program.to_owned(),
            arguments: setting("arguments")
                .map(|text| text.split_whitespace().map(str::to_owned).collect())
                .unwrap_or_default(),
            memory_bytes: memory.transpose()?.unwrap_or(Self::DEFAULT_MEMORY_BYTES),
            time: time.transpose()?.unwrap_or(Self::DEFAULT_TIME),
        })
    }

    /// Rewrites the limits in `backend` in units that all versions read: each node parses them from the record. Such
    /// units are left as they are, since earlier command lines compare the record with their manifest.
    pub(super) fn normalize(&self, backend: &mut Backend) {
        let millis = u64::try_from(self.time.as_millis()).unwrap_or(u64::MAX);
        let time = (millis < 3_600_000).then_some(format_millis(millis));
        for (name, units, normal) in [
            ("memory", &["B", "KiB", "MiB", "GiB"][..], format_size(self.memory_bytes)),
            ("time", &["ms", "s", "min"], time.unwrap_or_else(|| format!("{millis}ms"))),
        ] {
            if let Some(text) = backend.settings.get_mut(name)
                && !units.contains(&text.trim_start_matches(|c: char| c.is_ascii_digit()).trim())
            {
                *text = normal;
            }
        }
    }

    /// The digest of the signed program, after its upload.
    pub fn digest(&self) -> Option<Digest> {
        self.program.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Manifest;
    use crate::record::ProviderKind;

    fn parse(provider: &str) -> Result<Manifest, String> {
        let text = format!("app = \"shop\"\n[provider.carts]\n{provider}\n");
        Manifest::parse("app.toml", &text).map_err(|error| error.to_string())
    }

    fn process(manifest: &Manifest) -> Process {
        let ProviderKind::Backend(backend) = &manifest.providers.values().next().unwrap().kind
        else {
            panic!("a process is a backend");
        };
        Process::of(backend).unwrap().unwrap()
    }

    #[test]
    fn a_provider_names_its_program_and_limits() {
        let contract = "contract = \"wasi:keyvalue\"\nprocess = \"provider.py\"";
        let plain = process(&parse(contract).unwrap());
        assert_eq!((&*plain.program, plain.digest()), ("provider.py", None));
        assert_eq!((plain.memory_bytes, plain.time), (512 << 20, Duration::from_secs(10)));
        let settings =
            "settings = { arguments = \"--fast 1\", memory = \"1GiB\", time = \"2s\", a = 1 }";
        let manifest = parse(&format!("{contract}\n{settings}")).unwrap();
        let limited = process(&manifest);
        assert_eq!(limited.arguments, ["--fast", "1"]);
        assert_eq!((limited.memory_bytes, limited.time), (1 << 30, Duration::from_secs(2)));
        // `process` is written out as the equivalent backend.
        let text = manifest.to_string();
        assert!(text.contains("backend = \"process\""), "{text}");
        assert_eq!(process(&Manifest::parse("app.toml", &text).unwrap()), limited);
    }

    #[test]
    fn an_invalid_process_is_reported_with_its_position() {
        let store = "contract = \"wasi:keyvalue\"";
        for (rest, place, part) in [
            (format!("{store}\nprocess = \"\""), "4:11", "expected its program"),
            (
                format!("{store}\nprocess = \"a\"\nbackend = \"redis\""),
                "4:11",
                "both `process` and `backend`",
            ),
            (
                format!("{store}\nprocess = \"a\"\nsettings = {{ time = \"soon\" }}"),
                "4:11",
                "`time`: expected a time",
            ),
            (
                "contract = \"wasi:http/outgoing-handler\"\nprocess = \"a\"".into(),
                "4:11",
                "not `wasi:http/outgoing-handler`",
            ),
        ] {
            let error = parse(&rest).unwrap_err();
            assert!(
                error.contains(part) && error.contains(&format!("app.toml:{place}: ")),
                "{error}"
            );
        }
    }
}

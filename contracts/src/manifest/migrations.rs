//! The key `migrations` of an SQL provider.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::path::PathBuf;

use serde::Deserialize;
use toml::Value;

use super::position::{ManifestError, Text};
use super::spanned::Spanned;
use super::{quoted, quoted_pairs};
use crate::id::Digest;
use crate::provider::SqlDialect;
use crate::record::{Migrations, ProviderKind};

/// The migrations of a provider as declared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManifestMigrations {
    /// The folder, relative to the manifest's folder.
    pub path: PathBuf,
    /// Its signed files. The command line adds them to the manifest that it sends to a node.
    pub signed: Option<Migrations>,
}

/// The form of [`ManifestMigrations`] with signed files.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawSignedMigrations {
    path: PathBuf,
    digest: Digest,
    files: BTreeMap<String, String>,
}

pub(super) fn parse(
    at: Text<'_>,
    raw: &Spanned<Value>,
    kind: &ProviderKind,
) -> Result<ManifestMigrations, ManifestError> {
    if SqlDialect::of_kind(kind).is_none() {
        let why = "only a provider of `wattle:sql` on SQLite or PostgreSQL has `migrations`";
        return Err(at.error(raw.span(), why));
    }
    let expected = || at.error(raw.span(), "expected the path of a folder, such as \"migrations\"");
    match raw.get_ref() {
        Value::String(path) if !path.is_empty() => {
            Ok(ManifestMigrations { path: path.into(), signed: None })
        }
        table @ Value::Table(_) => {
            let RawSignedMigrations { path, digest, files } =
                table.clone().try_into().map_err(|_| expected())?;
            Ok(ManifestMigrations { path, signed: Some(Migrations { digest, files }) })
        }
        _ => Err(expected()),
    }
}

pub(super) fn write(out: &mut String, migrations: &ManifestMigrations) -> fmt::Result {
    let path = quoted(&migrations.path.display().to_string());
    let Some(Migrations { digest, files }) = &migrations.signed else {
        return writeln!(out, "migrations = {path}");
    };
    let files = quoted_pairs(files);
    writeln!(out, "migrations = {{ path = {path}, digest = \"{digest}\", files = {files} }}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Manifest;

    fn parse(provider: &str) -> Result<Manifest, String> {
        let text = format!("app = \"shop\"\n[provider.orders]\n{provider}\n");
        Manifest::parse("app.toml", &text).map_err(|error| error.to_string())
    }

    #[test]
    fn a_folder_and_its_signed_files_are_read_back() {
        let mut manifest = parse("contract = \"wattle:sql\"\nmigrations = \"sql\"").unwrap();
        let files = [("1 \"a\".sql".into(), "00".into())].into();
        for signed in [None, Some(Migrations { digest: Digest::of(b"sql"), files })] {
            let declared = manifest.providers.values_mut().next().unwrap();
            declared.migrations.as_mut().unwrap().signed = signed.clone();
            let read = Manifest::parse("app.toml", &manifest.to_string()).unwrap();
            let read = read.providers.into_values().next().unwrap().migrations;
            assert_eq!(read, Some(ManifestMigrations { path: "sql".into(), signed }));
        }
        for (provider, problem) in [
            ("contract = \"wasi:keyvalue\"\nmigrations = \"sql\"", "4:14: only a provider of"),
            ("contract = \"wattle:sql\"\nmigrations = [\"1.sql\"]", "4:14: expected the path"),
        ] {
            assert!(parse(provider).unwrap_err().contains(problem), "{provider}");
        }
    }
}

//! Makes the SDK importable as `#wattle/…`, which needs no installation.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::{AddError, Edits, uneditable};
use crate::Part;
use crate::embedded::SDK_FOLDER;

/// Entries of `package.json`, with their values in JSON: the SDK's modules, and the SQLite and Argon2 of its fakes.
const MODULES: (&str, &str) =
    ("#wattle/*", r#"{ "types": "./wattle-sdk/types/*.d.ts", "default": "./wattle-sdk/*.js" }"#);
const SQLITE: (&str, &str) = ("sql.js", r#""^1.17.0""#);
const ARGON2: (&str, &str) = ("@noble/hashes", r#""^2.5.1""#);

type Object<'a> = BTreeMap<String, &'a RawValue>;

pub(super) fn edit(
    edits: &mut Edits,
    part: &Part,
    has_sql: bool,
    has_passwords: bool,
) -> Result<(), AddError> {
    let path = part.folder.join("package.json");
    let mut text = edits.read(&path)?;
    let malformed = |why| uneditable(&path, why);
    insert(&mut text, "imports", MODULES).map_err(malformed)?;
    if has_sql {
        insert(&mut text, "devDependencies", SQLITE).map_err(malformed)?;
    }
    if has_passwords {
        insert(&mut text, "devDependencies", ARGON2).map_err(malformed)?;
    }
    edits.set(&path, &text);
    edits.copy_sdk(&part.folder.join(SDK_FOLDER), part.language);
    Ok(())
}

/// Adds a missing entry to a top-level object. It edits the text, to keep the order and layout of the rest.
fn insert(text: &mut String, section: &str, (key, value): (&str, &str)) -> serde_json::Result<()> {
    let indented = text
        .lines()
        .find_map(|line| line.split_once('"').filter(|(before, _)| before.trim().is_empty()));
    let indent = indented.map_or("  ", |(indent, _)| indent);
    let entry = format!("\n{indent}{indent}\"{key}\": {value}\n{indent}");
    let (object, added) = match serde_json::from_str::<Object<'_>>(text)?.get(section) {
        Some(raw) if serde_json::from_str::<Object<'_>>(raw.get())?.contains_key(key) => {
            return Ok(());
        }
        Some(raw) => (raw.get(), entry),
        None => (text.trim(), format!("\n{indent}\"{section}\": {{{entry}}}\n")),
    };
    let members = object.strip_suffix('}').unwrap_or(object).trim_end();
    let comma = if members == "{" { "" } else { "," };
    let start = object.as_ptr().addr() - text.as_ptr().addr();
    let end_of_object = start + members.len()..start + object.len();
    text.replace_range(end_of_object, &format!("{comma}{added}}}"));
    Ok(())
}

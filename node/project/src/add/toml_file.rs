//! Edits TOML in any of its notations, and keeps its comments and layout.

use std::path::{Path, PathBuf};

use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, Table, TableLike, Value};
use wattle_contracts::manifest::as_toml;

use super::{AddError, Edits, uneditable};

pub(super) struct TomlFile {
    path: PathBuf,
    document: DocumentMut,
    original: String,
}

impl TomlFile {
    pub(super) fn read(edits: &Edits, path: &Path) -> Result<Self, AddError> {
        let text = edits.read(path)?;
        // `as_toml` would drop whatever follows the fence.
        if text.trim_start().starts_with("```") {
            return Err(uneditable(path, "remove the Markdown fence around it"));
        }
        let document: DocumentMut = as_toml(&text).parse().map_err(|why| uneditable(path, why))?;
        Ok(Self { path: path.into(), original: document.to_string(), document })
    }

    pub(super) fn text(&self) -> String {
        self.document.to_string()
    }

    pub(super) fn save(&self, edits: &mut Edits) {
        if self.text() != self.original {
            edits.set(&self.path, &self.text());
        }
    }

    pub(super) fn get(&self, keys: &[&str]) -> Option<&Item> {
        keys.iter().try_fold(self.document.as_item(), |item, key| item.get(*key))
    }

    /// Sets a key, and creates the tables above it.
    pub(super) fn set(
        &mut self,
        table: &[&str],
        key: &str,
        value: impl Into<Value>,
    ) -> Result<(), AddError> {
        let (is_inline, mut value) =
            (self.get(table).is_some_and(Item::is_inline_table), value.into());
        let table = self.table(table)?;
        if let Some(old) = table.get_mut(key).and_then(Item::as_value_mut) {
            *value.decor_mut() = old.decor().clone();
            *old = value;
            return Ok(());
        }
        // The space before the closing brace belongs to the last value.
        if let Some((_, Item::Value(last))) = table.iter_mut().last()
            && is_inline
            && last.decor().suffix().and_then(|raw| raw.as_str()) == Some(" ")
        {
            last.decor_mut().set_suffix("");
        }
        table.insert(key, Item::Value(value));
        Ok(())
    }

    /// Removes a top-level key or table.
    pub(super) fn remove(&mut self, key: &str) {
        self.document.remove(key);
    }

    /// Adds a string to a list, unless it is there.
    pub(super) fn include(
        &mut self,
        table: &[&str],
        key: &str,
        entry: &str,
    ) -> Result<(), AddError> {
        let no_list = uneditable(&self.path, format!("`{key}` is not a list"));
        let Some(item) = self.table(table)?.get_mut(key) else {
            return self.set(table, key, Array::from_iter([entry]));
        };
        let list = item.as_array_mut().ok_or(no_list)?;
        if !list.iter().any(|value| value.as_str() == Some(entry)) {
            push(list, entry.into());
        }
        Ok(())
    }

    /// Appends a `[[key]]` table.
    pub(super) fn append(&mut self, key: &str, table: Table) -> Result<(), AddError> {
        match self.document.entry(key).or_insert(Item::ArrayOfTables(ArrayOfTables::new())) {
            Item::ArrayOfTables(tables) => tables.push(table),
            Item::Value(Value::Array(list)) => push(list, table.into_inline_table().into()),
            _ => return Err(uneditable(&self.path, format!("`{key}` is not a list of tables"))),
        }
        Ok(())
    }

    fn table(&mut self, keys: &[&str]) -> Result<&mut dyn TableLike, AddError> {
        let mut table: &mut dyn TableLike = self.document.as_table_mut();
        for key in keys {
            if !table.contains_key(key) {
                let mut new = Table::new();
                new.set_implicit(true);
                table.insert(key, Item::Table(new));
            }
            let next = table.get_mut(key).and_then(Item::as_table_like_mut);
            table =
                next.ok_or_else(|| uneditable(&self.path, format!("`{key}` is not a table")))?;
        }
        Ok(table)
    }
}

/// Appends a value. In a list of several lines it gets its own, so that a comment stays with the previous value.
fn push(list: &mut Array, value: Value) {
    let mut end = list.trailing().as_str().unwrap_or_default().to_owned();
    let mut indent = "    ".to_owned();
    if let Some(last) = list.iter_mut().last() {
        let decor = last.decor_mut();
        end.insert_str(0, decor.suffix().and_then(|raw| raw.as_str()).unwrap_or_default());
        decor.set_suffix("");
        if let Some((_, last_indent)) =
            decor.prefix().and_then(|raw| raw.as_str()?.rsplit_once('\n'))
        {
            indent = last_indent.into();
        }
    }
    if let Some((comment, closing)) = end.rsplit_once('\n') {
        list.push_formatted(value.decorated(format!("{comment}\n{indent}"), ""));
        list.set_trailing(format!("\n{closing}"));
    } else {
        list.push(value);
        list.set_trailing(end);
    }
}

//! The tables of one database, with the origin of their data.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use super::statement::{Alteration, Identifier, SchemaChange, Select, SelectItem};
use super::{DroppedObject, MigrationDrop};

/// Maximum number of columns of a query, as in SQLite.
const MAX_COLUMNS: usize = 2000;

/// A schema while migrations change it. An *existing* table or column is one from before the new migrations.
#[derive(Default)]
pub(super) struct TrackedSchema {
    tables: BTreeMap<Identifier, Table>,
    /// The names that are known to be free. Any other may belong to a table that no migration has created.
    freed: BTreeSet<Identifier>,
    /// The existing tables that were dropped, and are not rebuilt so far.
    dropped: Vec<(Table, MigrationDrop)>,
    drops: Vec<MigrationDrop>,
}

#[derive(Default)]
struct Table {
    /// The names that an existing table has had, the oldest first. Empty for a new table.
    names: Vec<Identifier>,
    /// The existing tables whose rows it has.
    rows_of: BTreeSet<Identifier>,
    columns: Vec<Column>,
}

#[derive(Clone)]
struct Column {
    name: Identifier,
    /// The existing columns whose data it has, each after its table.
    origins: BTreeSet<(Identifier, Identifier)>,
}

impl TrackedSchema {
    pub(super) fn apply(&mut self, change: SchemaChange, (file, line): (&str, usize)) {
        let drop_of = |object| MigrationDrop { file: file.to_owned(), line, object };
        match change {
            SchemaChange::Create { table, columns, may_exist } => {
                self.create(table, columns, may_exist);
            }
            SchemaChange::Copy { table, columns, select } => self.copy(&table, columns, &select),
            SchemaChange::Alter(name, alteration) => {
                let dropped = self.alter(&name, alteration);
                self.drops.extend(dropped.map(drop_of));
            }
            SchemaChange::Drop(name) => {
                if let Some(table) = self.remove(&name)
                    && let Some(original) = table.names.first().map(Identifier::to_string)
                {
                    self.dropped.push((table, drop_of(DroppedObject::Table { table: original })));
                }
            }
            SchemaChange::Cascade(name) => {
                self.drops.push(drop_of(DroppedObject::Cascade { name: name.to_string() }));
            }
        }
    }

    /// A dropped table is rebuilt if another has its name and its rows. It has then lost only the uncopied columns.
    pub(super) fn finish_rebuilds(&mut self) {
        for (old, drop) in take(&mut self.dropped) {
            let Some(original) = old.names.first() else { continue };
            let is_successor = |new: &Table| new.rows_of.contains(original);
            let name =
                old.names.iter().find(|name| self.tables.get(*name).is_some_and(is_successor));
            let Some(new) = name.and_then(|name| self.tables.get_mut(name)) else {
                self.dropped.push((old, drop));
                continue;
            };

            let copied = new.columns_from(original);
            for column in old.columns_from(original).difference(&copied) {
                let object = dropped_column(original, column);
                self.drops.push(MigrationDrop { object, ..drop.clone() });
            }
            new.names = old.names;
        }
    }

    /// Makes the current schema the one that the database has.
    pub(super) fn mark_as_existing(&mut self) {
        self.dropped.clear();
        self.drops.clear();
        for (name, table) in &mut self.tables {
            table.mark_as_existing(name);
        }
    }

    pub(super) fn into_drops(self) -> impl Iterator<Item = MigrationDrop> {
        self.dropped.into_iter().map(|(_, drop)| drop).chain(self.drops)
    }

    fn create(&mut self, name: Identifier, columns: Option<Vec<Identifier>>, may_exist: bool) {
        let mut table = Table::new(columns);
        // An import or a component may have created it already.
        if may_exist && !self.freed.contains(&name) {
            table.mark_as_existing(&name);
        }
        self.tables.entry(name).or_insert(table);
    }

    fn copy(&mut self, name: &Identifier, listed: Option<Vec<Identifier>>, select: &Select) {
        let mut rows_of = BTreeSet::new();
        let mut available = Vec::new();
        for source in &select.sources {
            if let Some(source) = self.table(source) {
                rows_of.extend(source.rows_of.iter().cloned());
                available.extend(source.columns.iter().cloned());
                available.truncate(MAX_COLUMNS);
            }
        }
        let Some(table) = self.table(name) else { return };
        table.rows_of.extend(rows_of);

        let targets = listed.unwrap_or_else(|| table.known_columns());
        let values = selected(&select.items, &available, &targets);
        if targets.is_empty() && table.names.is_empty() && !values.is_empty() {
            table.columns = values;
            return;
        }
        for (target, value) in targets.into_iter().zip(values) {
            match table.column(&target) {
                Some(column) => column.origins.extend(value.origins),
                None => table.columns.push(Column { name: target, ..value }),
            }
        }
    }

    /// Returns the existing column that it drops, if any.
    fn alter(&mut self, name: &Identifier, alteration: Alteration) -> Option<DroppedObject> {
        match alteration {
            Alteration::Rename(new) => {
                let mut table = self.remove(name)?;
                if !table.names.is_empty() {
                    table.names.push(new.clone());
                }
                self.tables.insert(new, table);
            }
            Alteration::AddColumn(column) => {
                let table = self.table(name)?;
                if table.column(&column).is_none() {
                    table.columns.push(Column::new(column));
                }
            }
            Alteration::RenameColumn(old, new) => self.table(name)?.column(&old)?.name = new,
            Alteration::DropColumn(column) => return self.table(name)?.drop_column(&column),
        }
        None
    }

    /// The table with this name. One that no migration has mentioned is assumed to exist.
    fn table(&mut self, name: &Identifier) -> Option<&mut Table> {
        if !self.tables.contains_key(name) && !self.freed.contains(name) {
            self.create(name.clone(), None, true);
        }
        self.tables.get_mut(name)
    }

    fn remove(&mut self, name: &Identifier) -> Option<Table> {
        self.table(name)?;
        self.freed.insert(name.clone());
        self.tables.remove(name)
    }
}

impl Table {
    fn new(columns: Option<Vec<Identifier>>) -> Self {
        let columns = columns.unwrap_or_else(|| vec![Identifier::unknown()]);
        Self { columns: columns.into_iter().map(Column::new).collect(), ..Self::default() }
    }

    fn mark_as_existing(&mut self, name: &Identifier) {
        self.names = vec![name.clone()];
        self.rows_of = BTreeSet::from([name.clone()]);
        for column in &mut self.columns {
            column.origins = BTreeSet::from([(name.clone(), column.name.clone())]);
        }
    }

    fn column(&mut self, name: &Identifier) -> Option<&mut Column> {
        self.columns.iter_mut().find(|column| column.name == *name)
    }

    /// The names of the columns whose positions are known.
    fn known_columns(&self) -> Vec<Identifier> {
        let names = self.columns.iter().map(|column| column.name.clone());
        names.take_while(|name| *name != Identifier::unknown()).collect()
    }

    /// The columns of the existing table `original` whose data it has.
    fn columns_from(&self, original: &Identifier) -> BTreeSet<Identifier> {
        let origins = self.columns.iter().flat_map(|column| &column.origins);
        origins.filter(|(table, _)| table == original).map(|(_, name)| name.clone()).collect()
    }

    fn drop_column(&mut self, name: &Identifier) -> Option<DroppedObject> {
        let Some(at) = self.columns.iter().position(|column| column.name == *name) else {
            return Some(dropped_column(self.names.first()?, name));
        };
        let origins = self.columns.remove(at).origins;
        let original = self.names.first()?;
        let (_, column) = origins.iter().find(|(table, _)| table == original)?;
        Some(dropped_column(original, column))
    }
}

impl Column {
    fn new(name: Identifier) -> Self {
        Self { name, origins: BTreeSet::new() }
    }
}

/// The results of a query on the `available` columns, which go to the columns `targets`.
fn selected(items: &[SelectItem], available: &[Column], targets: &[Identifier]) -> Vec<Column> {
    let origins_of = |name: &Identifier| {
        let named = available.iter().filter(|column| column.name == *name);
        named.flat_map(|column| column.origins.iter().cloned()).collect::<BTreeSet<_>>()
    };
    let mut values = Vec::new();
    for item in items {
        match item {
            SelectItem::All => values.extend_from_slice(available),
            SelectItem::Column { column, alias } => {
                values.push(Column { name: alias.clone(), origins: origins_of(column) });
            }
            // An expression such as `coalesce(price, 0)` keeps a column only under its own name.
            SelectItem::Expression { inputs, alias } => {
                let name = targets.get(values.len()).or(alias.as_ref());
                let mut value = Column::new(name.cloned().unwrap_or_else(Identifier::unknown));
                if inputs.contains(&value.name) {
                    value.origins = origins_of(&value.name);
                }
                values.push(value);
            }
        }
        if values.len() >= MAX_COLUMNS {
            break;
        }
    }
    values
}

fn dropped_column(table: &Identifier, column: &Identifier) -> DroppedObject {
    let table = table.to_string();
    if *column == Identifier::unknown() {
        DroppedObject::UnknownColumns { table }
    } else {
        DroppedObject::Column { table, column: column.to_string() }
    }
}

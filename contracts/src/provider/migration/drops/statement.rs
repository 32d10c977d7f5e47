//! Reads the effect of a statement on tables and their columns. Statements that it does not know have none.

use std::cmp::Ordering;
use std::fmt;

use crate::provider::SqlDialect;

/// The words that begin a table constraint, where a column's name could be.
const CONSTRAINTS: [&str; 5] = ["constraint", "primary", "unique", "check", "foreign"];

/// The usual endings of a query that copies only the columns of a table.
const NO_ROWS: [&str; 7] = [
    "where 0",
    "where false",
    "where 1 = 0",
    "where 0 = 1",
    "where 1 = 2",
    "limit 0",
    "with no data",
];

/// The effect of a statement.
pub(super) enum SchemaChange {
    /// `columns` are those that store data; `None` if the statement does not list them.
    Create {
        table: Identifier,
        columns: Option<Vec<Identifier>>,
        may_exist: bool,
    },
    /// `INSERT … SELECT`. Without `columns`, it fills all of them.
    Copy {
        table: Identifier,
        columns: Option<Vec<Identifier>>,
        select: Select,
    },
    Alter(Identifier, Alteration),
    Drop(Identifier),
    Cascade(Identifier),
}

/// One action of `ALTER TABLE`.
pub(super) enum Alteration {
    Rename(Identifier),
    AddColumn(Identifier),
    RenameColumn(Identifier, Identifier),
    DropColumn(Identifier),
}

pub(super) struct Select {
    pub(super) items: Vec<SelectItem>,
    /// The tables after `FROM` and `JOIN`, also in subqueries.
    pub(super) sources: Vec<Identifier>,
}

pub(super) enum SelectItem {
    /// `*`.
    All,
    Column {
        column: Identifier,
        alias: Identifier,
    },
    Expression {
        inputs: Vec<Identifier>,
        alias: Option<Identifier>,
    },
}

/// The name of a table or column, which compares as in its dialect.
#[derive(Clone)]
pub(super) struct Identifier {
    /// The schema of a table, unless it is the default one.
    schema: Option<String>,
    key: String,
    written: String,
}

impl Identifier {
    /// Stands for the columns of a table that no migration lists.
    pub(super) fn unknown() -> Self {
        Self { schema: None, key: String::new(), written: String::new() }
    }
}

impl fmt::Display for Identifier {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(schema) = &self.schema {
            write!(out, "{schema}.")?;
        }
        out.write_str(&self.written)
    }
}

impl Ord for Identifier {
    fn cmp(&self, other: &Self) -> Ordering {
        (&self.schema, &self.key).cmp(&(&other.schema, &other.key))
    }
}

impl PartialOrd for Identifier {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Identifier {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Identifier {}

/// The effects of a statement, in their order.
pub(super) fn changes(text: &str, dialect: SqlDialect) -> Vec<SchemaChange> {
    let tokens: Vec<&str> = dialect.tokens(text).collect();
    let mut statement = Tokens { rest: &tokens, dialect };
    if !statement.take("do") {
        return parse(statement).unwrap_or_default();
    }

    // Every statement of a `DO` block counts, whatever its condition.
    let body = tokens.iter().find_map(|token| token.strip_prefix('$')?.split_once('$'));
    let tokens: Vec<&str> = dialect.tokens(body.map_or("", |(_, body)| body)).collect();
    let statements = tokens.split(|token| *token == ";");
    statements.filter_map(|rest| parse_after_prefix(Tokens { rest, dialect })).flatten().collect()
}

fn parse(mut tokens: Tokens<'_>) -> Option<Vec<SchemaChange>> {
    if tokens.take("create") {
        create(tokens)
    } else if tokens.take("insert") || tokens.take("replace") {
        insert(tokens)
    } else if tokens.take("alter table") {
        tokens.take("if exists");
        tokens.take("only");
        let table = tokens.table()?;
        let actions = tokens.list().filter_map(|action| alteration(action, &table));
        Some(actions.map(|action| SchemaChange::Alter(table.clone(), action)).collect())
    } else if tokens.take("drop") {
        drop_objects(tokens)
    } else if tokens.take("with") {
        parse_after_prefix(tokens)
    } else {
        None
    }
}

/// Skips a prefix such as `IF … THEN`.
fn parse_after_prefix(mut tokens: Tokens<'_>) -> Option<Vec<SchemaChange>> {
    tokens.until(&["create", "insert", "alter", "drop"]);
    parse(tokens)
}

fn create(mut tokens: Tokens<'_>) -> Option<Vec<SchemaChange>> {
    tokens.take_any(&["temp", "temporary", "unlogged", "virtual"]);
    if !tokens.take("table") {
        return None;
    }
    let may_exist = tokens.take("if not exists");
    let table = tokens.table()?;
    if tokens.take("using") {
        tokens.name();
    }
    let definitions = tokens.group().filter(|definitions| !definitions.starts_with("like"));
    let columns = definitions.map(|all| all.list().filter_map(stored_column).collect());

    let mut changes = vec![SchemaChange::Create { table: table.clone(), columns, may_exist }];
    if let Some(select) = select(tokens) {
        changes.push(SchemaChange::Copy { table, columns: None, select });
    }
    Some(changes)
}

/// The name in a column's definition. `None` for a constraint, a generated column, and an option of a virtual table.
fn stored_column(mut tokens: Tokens<'_>) -> Option<Identifier> {
    if tokens.take_any(&CONSTRAINTS) || tokens.take("exclude using") {
        return None;
    }
    let name = tokens.name()?;
    let is_option = tokens.starts_with("=");
    tokens.until(&["as"]);
    (!is_option && !tokens.starts_with("as (")).then_some(name)
}

fn insert(mut tokens: Tokens<'_>) -> Option<Vec<SchemaChange>> {
    tokens.until(&["into"]);
    tokens.take("into");
    let table = tokens.table()?;
    let columns = if tokens.starts_with("( select") { None } else { tokens.group() };
    let columns = columns.map(|all| all.list().filter_map(|mut one| one.name()).collect());
    Some(vec![SchemaChange::Copy { table, columns, select: select(tokens)? }])
}

fn select(mut tokens: Tokens<'_>) -> Option<Select> {
    tokens.take("as");
    tokens = tokens.group().unwrap_or(tokens);
    tokens.until(&["select"]);
    if !tokens.take("select") {
        return None;
    }
    tokens.take_any(&["distinct", "all"]);
    let items = tokens.until(&["from"]).list().map(select_item).collect();
    let mut ending = tokens;
    ending.until(&["where", "limit", "with"]);
    if ending.take_any(&NO_ROWS) && ending.rest.is_empty() {
        return Some(Select { items, sources: Vec::new() });
    }
    let sources = tokens
        .until(&["where"])
        .all(|tokens| if tokens.take_any(&["from", "join"]) { tokens.table() } else { None });
    Some(Select { items, sources })
}

fn select_item(mut item: Tokens<'_>) -> SelectItem {
    let mut tokens = item;
    while let [_, ".", rest @ ..] = tokens.rest {
        tokens.rest = rest;
    }
    if tokens.take("*") {
        return SelectItem::All;
    }
    if let Some(column) = tokens.name() {
        tokens.take("as");
        let alias = tokens.name().unwrap_or_else(|| column.clone());
        if tokens.rest.is_empty() && !item.rest.iter().any(|token| token.starts_with('\'')) {
            return SelectItem::Column { column, alias };
        }
    }
    let inputs = item.until(&["as"]).all(|tokens| {
        let is_string = tokens.rest.first()?.starts_with('\'');
        if is_string { None } else { tokens.name() }
    });
    item.take("as");
    SelectItem::Expression { inputs, alias: item.name() }
}

fn alteration(mut tokens: Tokens<'_>, table: &Identifier) -> Option<Alteration> {
    if tokens.take("drop constraint") || tokens.take("rename constraint") {
        None
    } else if tokens.take("rename to") {
        Some(Alteration::Rename(Identifier { schema: table.schema.clone(), ..tokens.name()? }))
    } else if tokens.take("rename") {
        tokens.take("column");
        let old = tokens.name()?;
        tokens.take("to");
        Some(Alteration::RenameColumn(old, tokens.name()?))
    } else if tokens.take("add") {
        tokens.take("column");
        tokens.take("if not exists");
        stored_column(tokens).map(Alteration::AddColumn)
    } else if tokens.take("drop") {
        tokens.take("column");
        tokens.take("if exists");
        tokens.name().map(Alteration::DropColumn)
    } else {
        None
    }
}

fn drop_objects(mut tokens: Tokens<'_>) -> Option<Vec<SchemaChange>> {
    let cascades = tokens.rest.last()?.eq_ignore_ascii_case("cascade");
    let change = if tokens.take("table") {
        SchemaChange::Drop
    } else if cascades && tokens.take_any(&["schema", "type", "domain", "extension"]) {
        SchemaChange::Cascade
    } else {
        return None;
    };
    tokens.take("if exists");
    Some(tokens.list().filter_map(|mut one| one.table()).map(change).collect())
}

/// The unread part of a statement.
#[derive(Clone, Copy)]
struct Tokens<'a> {
    rest: &'a [&'a str],
    dialect: SqlDialect,
}

impl Tokens<'_> {
    fn starts_with(mut self, words: &str) -> bool {
        self.take(words)
    }

    /// Consumes `words`, which are separated by spaces, if all of them come next.
    fn take(&mut self, words: &str) -> bool {
        let mut rest = self.rest;
        for word in words.split(' ') {
            match rest {
                [next, after @ ..] if next.eq_ignore_ascii_case(word) => rest = after,
                _ => return false,
            }
        }
        self.rest = rest;
        true
    }

    fn take_any(&mut self, words: &[&str]) -> bool {
        words.iter().any(|word| self.take(word))
    }

    /// Consumes and returns everything before the first of `words` that is outside of brackets.
    fn until(&mut self, words: &[&str]) -> Self {
        let mut depth = 0_usize;
        let end = self.rest.iter().position(|token| {
            let is_end = depth == 0 && words.iter().any(|word| token.eq_ignore_ascii_case(word));
            match *token {
                "(" | "[" => depth += 1,
                ")" | "]" => depth = depth.saturating_sub(1),
                _ => {}
            }
            is_end
        });
        let (before, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        Self { rest: before, dialect: self.dialect }
    }

    /// Consumes a pair of parentheses, and returns their content.
    fn group(&mut self) -> Option<Self> {
        let content = self.take("(").then(|| self.until(&[")"]))?;
        self.take(")");
        Some(content)
    }

    /// The items between commas.
    fn list(mut self) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || {
            let item = (!self.rest.is_empty()).then(|| self.until(&[","]))?;
            self.take(",");
            Some(item)
        })
    }

    /// Every name that `read` finds, at any depth.
    fn all(mut self, read: fn(&mut Self) -> Option<Identifier>) -> Vec<Identifier> {
        let mut names = Vec::new();
        while let [_, rest @ ..] = self.rest {
            match read(&mut self) {
                Some(name) => names.push(name),
                None => self.rest = rest,
            }
        }
        names
    }

    fn name(&mut self) -> Option<Identifier> {
        let (token, rest) = self.rest.split_first()?;
        let is_quoted = token.starts_with(['"', '`', '[', '\'']);
        let is_word = token.starts_with(|c: char| c.is_alphabetic() || !c.is_ascii() || c == '_');
        let written =
            if is_quoted { token.get(1..token.len() - 1)? } else { is_word.then_some(*token)? };
        self.rest = rest;

        let keeps_case = is_quoted && self.dialect == SqlDialect::Postgres;
        let key = if keeps_case { written.to_owned() } else { written.to_ascii_lowercase() };
        Some(Identifier { schema: None, key, written: written.to_owned() })
    }

    /// The name of a table, with its schema unless that is a default one.
    fn table(&mut self) -> Option<Identifier> {
        let first = self.name()?;
        if !self.take(".") {
            return Some(first);
        }
        let table = self.name()?;
        let defaults: &[&str] = match self.dialect {
            SqlDialect::Sqlite => &["main", "temp"],
            SqlDialect::Postgres => &["public"],
        };
        let schema = Some(first.key).filter(|schema| !defaults.contains(&schema.as_str()));
        Some(Identifier { schema, ..table })
    }
}

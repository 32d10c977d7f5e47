//! `wattle store sql`.

mod all_sites;
mod results;

use std::path::PathBuf;

use anyhow::Result;
use clap::{ArgGroup, Args};
use wattle_contracts::id::ComponentId;
use wattle_contracts::manifest::{MAX_TEXT_FILE, decode};
use wattle_contracts::provider::SqlRequest;
use wattle_node_api::{DataLine, SQL_QUESTION, SqlQuery};

use self::results::StatementResult;
use crate::data_access::{StoreArgs, read_input};
use crate::output::{print, print_json};
use crate::site::flag;
use crate::store::moment::MomentArg;
use crate::store::office_copy::marked;
use crate::units::{MILLISECONDS, whole};

/// Run SQL statements on a database of an app.
///
/// Several statements run in one transaction, which blocks no writer if they only read. This needs a deployer's right
/// for the app, and is audited on the database's node.
#[derive(Args)]
#[command(group(ArgGroup::new("script").required(true)))]
pub(super) struct Sql {
    /// The provider of the database.
    #[arg(value_name = "APP/PROVIDER")]
    provider: ComponentId,
    /// The statements, separated by semicolons; `-` reads them from standard input.
    #[arg(value_name = "SQL", group = "script")]
    statements: Option<String>,
    /// Read the statements from this file; `-` for standard input.
    #[arg(long, short, value_name = "FILE", group = "script")]
    file: Option<PathBuf>,
    /// The database, as components name it.
    #[arg(long, value_name = "NAME", default_value = SqlRequest::DEFAULT)]
    database: String,
    /// Run the queries at every site, and add a column with its name. They can't write.
    ///
    /// The office's copy answers for a site that can't be reached. If a site is missing, the exit status is 1.
    #[arg(long, conflicts_with_all = [flag::SITE, flag::CELL])]
    all_sites: bool,
    /// Print CSV.
    #[arg(long, conflicts_with = "json")]
    csv: bool,
    /// Timeout of all statements together, in milliseconds or with a unit (5min); at most one hour.
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = whole::<u64>(MILLISECONDS))]
    timeout: u64,
    #[command(flatten)]
    past: MomentArg,
    #[command(flatten)]
    store: StoreArgs,
}

impl Sql {
    pub(super) async fn run(mut self) -> Result<()> {
        self.store.moment = self.past.moment;
        let script = match self.statements.filter(|text| text != "-") {
            Some(text) => text,
            None => {
                let path = self.file.unwrap_or_else(|| "-".into());
                decode(&path.display().to_string(), &read_input(&path, MAX_TEXT_FILE)?)?
            }
        };
        let query = SqlQuery { database: self.database, script, timeout_millis: self.timeout };
        if self.all_sites {
            return all_sites::run(&self.store, &self.provider, &query, self.csv).await;
        }

        let mut results = Vec::new();
        let mut collect = |line| {
            add_line(&mut results, line);
            Ok(true)
        };
        let copy = self.store.ask(&self.provider, (SQL_QUESTION, &query), &mut collect).await?;
        if self.store.node.json {
            print_json(&marked(results::json(&results), copy.as_ref()))
        } else {
            print_text(&results, self.csv)
        }
    }
}

/// Adds a line of a node's response to its `results`.
fn add_line(results: &mut Vec<StatementResult>, line: DataLine) {
    match (line, results.last_mut()) {
        (DataLine::Statement { line, columns, changed }, _) => {
            results.push(StatementResult { line, columns, changed, rows: Vec::new() });
        }
        (DataLine::Rows(rows), Some(last)) => last.rows.extend(rows),
        _ => {}
    }
}

/// Prints `results` as tables or as CSV.
fn print_text(results: &[StatementResult], is_csv: bool) -> Result<()> {
    if !is_csv {
        return print(&results::tables(results));
    }
    if let Some(changed) = results::changes(results) {
        eprintln!("{changed}");
    }
    if let Some(warning) = results::formula_warning(results) {
        eprintln!("{warning}");
    }
    print(&results::csv(results))
}

use std::fs;

use proptest::prelude::*;
use rusqlite::types::Value;
use rusqlite::{Connection, params_from_iter};

use super::csv::{Column, DecimalMark, Style};
use super::*;

const TYPES: [&str; 6] = ["text", "integer", "real", "numeric", "date", ""];

const SPREADSHEET: Style = Style { is_raw: false, mark: None };

fn rows(database: &Connection, query: &str) -> Vec<Vec<Value>> {
    let mut select = database.prepare(query).unwrap();
    let width = select.column_count();
    let rows = select.query_map([], |row| (0..width).map(|place| row.get(place)).collect());
    rows.unwrap().map(Result::unwrap).collect()
}

/// The rows of a price list as SQL values, or the error.
fn prices(file: &[u8], style: Style) -> String {
    let folder = tempfile::tempdir().unwrap();
    let [from, to] = ["from", "to"].map(|name| folder.path().join(name));
    fs::write(&from, file).unwrap();
    let columns = [("sku", "text"), ("net_price", "real"), ("stock", "int")];
    let columns = columns.map(|(name, declared)| Column::new(name, declared, false));
    if let Err(error) = csv::read(&from, style, "t", &columns, &to) {
        return format!("{error:#}");
    }
    let found = rows(&sqlite_file::open(&to).unwrap(), "SELECT * FROM t");
    let values = found.iter().flat_map(|row| &row[1..]).map(|value| dump::literal(value.into()));
    values.collect::<Vec<_>>().join(" ")
}

#[test]
fn the_forms_in_which_spreadsheets_save_a_price_list_give_the_same_values() {
    let files: [&[u8]; 5] = [
        "sku,net_price,stock\n007,1234.5,1200\nä,0.25,".as_bytes(),
        b"Prices, 2027;;\r\n;;\r\nSKU;Net Price;Stock\r\n007;1.234,50;1.200\r\n\xe4;0,25;\r\n;;\r\n",
        "\u{feff}sku\tnet_price\tstock\r'007\t1 234,5\t1200\rä\t,25\t\r".as_bytes(),
        "\"sku\",\"net_price\",\"stock\"\n\"007\", \"1,234.50\",\"1,200\"\n\"ä\",\"0.25\",\"\"\n".as_bytes(),
        "sku|net_price|stock|\n=\"007\"|1234.5|1200.0|\nsku|net_price|stock|\n ä |0.25||\n".as_bytes(),
    ];
    for file in files {
        assert_eq!(
            prices(file, SPREADSHEET),
            "'007' 1234.5 1200 'ä' 0.25 NULL",
            "{}",
            file.escape_ascii()
        );
    }
}

#[test]
fn a_price_list_that_is_ambiguous_or_damaged_is_refused_with_the_cause() {
    for (file, cause) in [
        (
            "sku;net_price\na;1.234\n",
            "line 2: `1.234` in the column `net_price` may be 1.234 or 1234",
        ),
        ("sku,net_price\na,1,5\n", "column 3 has no heading"),
        ("sku,net_price\na,5 €\n", "is not a number"),
        ("sku,stock\na,007\n", "leading zeros"),
        ("sku,stock\na,1.5\n", "not a whole number"),
        ("sku,stock\n4.01E+12,1\n", "shortened"),
        ("sku,stock\r\na,1\r\nb", "line 3: the row ends before"),
        ("stock,sku\n1,\"a", "truncated"),
        ("sku,colour\na,red\n", "`colour` is none of the columns"),
        ("sku,stock\n\"#N/A\",1\n", "error of a formula"),
        ("a,1\n", "no row of headings"),
    ] {
        let said = prices(file.as_bytes(), SPREADSHEET);
        assert!(said.contains(cause), "{file}: {said}");
    }
    let style = Style { mark: Some(DecimalMark::Comma), ..SPREADSHEET };
    assert_eq!(prices(b"sku;net_price\na;1.234\n", style), "'a' 1234");
}

#[test]
fn a_dump_that_is_incomplete_or_names_another_file_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let other = folder.path().join("other");
    for (script, cause) in [
        ("BEGIN; CREATE TABLE t (a);", "no COMMIT"),
        (
            "CREATE TABLE t (a);\n-- ;\nINSERT INTO t VALUES ('a;",
            "line 3: the statement has no end",
        ),
        ("BEGIN; CREATE TABLE t (a);\nROLLBACK; -- due to errors", "damaged"),
        ("PRAGMA foreign_keys=OFF;", "no table"),
        (&format!("ATTACH '{}' AS other;", other.display()), "another file"),
        (&format!("VACUUM INTO '{}';", other.display()), "another file"),
    ] {
        let said = dump::run(&mut script.as_bytes(), &folder.path().join("to")).unwrap_err();
        assert!(said.to_string().contains(cause), "{script}: {said}");
    }
    assert!(!other.exists());
}

fn value() -> impl Strategy<Value = Value> {
    let texts = ["\\N", "\\x00", "#N/A", "=\"1\"", "TRUE", "1.234", "4E+12", "v", "; END;"];
    prop_oneof![
        Just(Value::Null),
        any::<i64>().prop_map(Value::Integer),
        (any::<f64>() | prop::num::f64::INFINITE).prop_map(Value::Real),
        (-9999..9999).prop_map(|count| Value::Real(f64::from(count) / 1000.0)),
        "[-=+@'\",;|/* \t\r\n\\x00e01ü.]{0,6}".prop_map(Value::Text),
        prop::sample::select(texts.to_vec()).prop_map(|text| Value::Text(text.into())),
        prop::collection::vec(any::<u8>(), 0..3).prop_map(Value::Blob),
    ]
}

proptest! {
    #[test]
    fn csv_and_dumps_read_as_the_values_that_were_written(
        values in prop::collection::vec([value(), value()], 0..12),
        declared in prop::sample::select(&TYPES[..]),
        is_raw: bool,
    ) {
        let folder = tempfile::tempdir().unwrap();
        let [file, from_csv, from_dump] = ["a", "b", "c"].map(|name| folder.path().join(name));
        let original = Connection::open_in_memory().unwrap();
        original.execute_batch(&format!("CREATE TABLE t (v {declared}, \"=w\" {declared})")).unwrap();
        for row in values {
            original.execute("INSERT INTO t VALUES (?, ?)", params_from_iter(row)).unwrap();
        }
        original.execute_batch("DELETE FROM t WHERE rowid = 3").unwrap();

        let columns = ["v", "=w"].map(|name| Column::new(name, declared, false));
        csv::write(&original, "t", is_raw, &file).unwrap();
        csv::read(&file, Style { is_raw, mark: None }, "t", &columns, &from_csv).unwrap();
        let query = "SELECT v, \"=w\" FROM t";
        prop_assert_eq!(rows(&sqlite_file::open(&from_csv).unwrap(), query), rows(&original, query));

        let mut script = Vec::new();
        dump::write(&original, &mut script).unwrap();
        dump::run(&mut script.as_slice(), &from_dump).unwrap();
        let query = "SELECT rowid, * FROM t";
        prop_assert_eq!(rows(&sqlite_file::open(&from_dump).unwrap(), query), rows(&original, query));
    }

    #[test]
    fn any_rows_are_read_or_refused(rest in "[-+'\",;=\\\\x \r\neE019ü−.]{0,40}") {
        prices(format!("net_price;stock\n{rest}").as_bytes(), SPREADSHEET);
    }
}

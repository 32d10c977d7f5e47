//! The CSV files and SQL dumps that `wattle store import` reads.

#[path = "../../../node/cli/src/store/formats/csv/records.rs"]
mod records;
#[path = "../../../node/cli/src/store/formats/dump/statements.rs"]
mod statements;

use records::{Records, quote};
use statements::Statements;

/// Each record survives quoting. The statements are consecutive parts of the input, and each reads as itself.
pub fn holds(data: &[u8]) {
    let mut records = Records::new(data, b';');
    while let Ok(Some(record)) = records.read() {
        let texts: Vec<&str> = record.fields.iter().map(|field| field.text.as_str()).collect();
        let line = texts.iter().copied().map(quote).collect::<Vec<_>>().join(",");
        let again = Records::new(line.as_bytes(), b',').read().unwrap().unwrap();
        assert_eq!(again.line, 1);
        assert!(again.fields.iter().all(|field| !field.is_blank()));
        assert!(again.fields.iter().map(|field| field.text.as_str()).eq(texts));
    }

    let mut statements = Statements::new(data);
    let mut rest = data;
    while let Ok(Some((_, text))) = statements.read() {
        rest = rest.strip_prefix(text.as_bytes()).unwrap();
        assert_eq!(Statements::new(text.as_bytes()).read().unwrap().unwrap().1, text);
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    ["a; \"b\"\"\r\n\" ;\r\n\n1", "/*;*/ CREATE TRIGGER [;] BEGIN SELECT ';'; END; -- ;"]
        .map(Vec::from)
        .into()
}

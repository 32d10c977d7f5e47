use proptest::prelude::*;

use super::*;

const CLEAN: &str = "site,tax,plc\n0042,19,\"a,b\"\nMünchen,7,\n";

/// The headings and the rows, each with the site first.
fn cells(bytes: &[u8]) -> Vec<Vec<String>> {
    let sheet = Sheet::read(bytes).unwrap();
    let rows = sheet.rows.into_iter().map(|row| [vec![row.site], row.cells].concat());
    [[vec![SITE_COLUMN.into()], sheet.headings].concat()].into_iter().chain(rows).collect()
}

fn error(bytes: &[u8]) -> String {
    Sheet::read(bytes).unwrap_err().to_string()
}

#[test]
fn the_forms_in_which_spreadsheets_save_a_table_give_the_same_cells() {
    let clean = cells(CLEAN.as_bytes());
    assert_eq!(clean, [["site", "tax", "plc"], ["0042", "19", "a,b"], ["München", "7", ""]]);

    for text in [
        "\u{feff}site;tax;plc\r\n0042;19;a,b\r\nMünchen;7;\r\n",
        "sep=;\nsite;tax;plc\n0042;19;a,b\nMünchen;7",
        "site\ttax\tplc\r0042\t19\ta,b\rMünchen\t7\t\r",
        "Site;;\nOur shops, 2027;;\n;;\nSITE;tax;plc\n0042;19;a,b\n;;\n\n  \nMünchen;7;\n;;\n",
        ",tax ,, Site,plc,\n, 19,,0042 ,\"a,b\",\n,7,,München,,\n",
        "\"site\";\"tax\";\"plc\"\n\"0042\";\"19\";\"a,b\"\n\"München\"; \"7\";\"\"\n",
        "site;tax;plc\n=\"0042\";'19;a,b\n\u{feff}site;tax;plc\nMünchen;7;\n",
    ] {
        assert_eq!(cells(text.as_bytes()), clean, "{text:?}");
    }

    for mark in ["", "\u{feff}"] {
        let units: Vec<u16> = format!("{mark}{CLEAN}").encode_utf16().collect();
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes: Vec<u8> = units.iter().copied().flat_map(order).collect();
            assert_eq!(cells(&bytes), clean);
        }
    }
    assert_eq!(cells(&encoding_rs::WINDOWS_1252.encode(CLEAN).0), clean);
}

#[test]
fn rows_have_the_numbers_that_a_spreadsheet_shows() {
    let sheet = Sheet::read(b"\r\nShops\r\n\r\nsite,tax\r\na,1\r\n\r\n,\r\n\r\nb,2").unwrap();
    assert_eq!(sheet.heading_row, 4);
    assert_eq!(sheet.rows.iter().map(|row| row.number).collect::<Vec<_>>(), [5, 9]);
}

#[test]
fn a_file_that_can_not_be_read_without_a_loss_is_refused_with_the_cause() {
    let files: [(&[u8], &str); 8] = [
        (b"", "empty"),
        (b"shop,tax\nnorth,19\n", "no column `site`"),
        (b"site,tax\n", "no row below"),
        (b"site,Site\na,b\n", "row 1: two columns"),
        (b"site,tax\nnorth,7,7\n", "row 2: column 3 has no heading"),
        (b"PK\x03\x04", "workbook"),
        (b"site\nM\xfcnchen\nK\xc3\xb6ln\n", "mixes"),
        (b"\xef\xbb\xbfsite\nM\xfcnchen\n", "not valid UTF-8"),
    ];
    for (bytes, cause) in files {
        assert!(error(bytes).contains(cause), "{}", error(bytes));
    }
}

#[test]
fn the_results_of_broken_formulas_and_shortened_numbers_are_recognised() {
    for text in ["#N/A", "#DIV/0!", "#NAME?", "#WERT!", "4.01E+12", "4,01E+12", "a\nb"] {
        assert!(cell::damage(text).is_some(), "{text}");
    }
    for text in ["#FF0000", "#12", "1e5", "E+1", "store-1", "19"] {
        assert_eq!(cell::damage(text), None, "{text}");
    }
}

proptest! {
    #[test]
    fn a_written_table_reads_as_the_same_cells_and_has_no_formula(
        rows in prop::collection::vec(prop::collection::vec("[-=+@'\",;| a0ü.]{0,6}", 2), 1..5),
    ) {
        let mut table = vec![vec!["site".to_owned(), "a".into(), "b".into()]];
        for row in rows {
            let values = row.iter().map(|text| text.trim().to_owned());
            table.push(["north".to_owned()].into_iter().chain(values).collect());
        }
        prop_assert_eq!(&cells(write(&table).as_bytes()), &table);

        for text in table.iter().flatten() {
            let field = cell::write(text);
            let shown = field.trim_start_matches('"');
            let is_number = shown.chars().all(|c| "-0.".contains(c));
            prop_assert!(is_number || text.starts_with('"') || !shown.starts_with(['=', '+', '-', '@']));
        }
    }

    #[test]
    fn any_bytes_are_read_or_refused(
        start in prop::sample::select(&["", "site,a\n", "\u{feff}site;\"\n"][..]),
        rest in prop::collection::vec(any::<u8>(), 0..200),
    ) {
        let _ = Sheet::read(&[start.as_bytes(), &rest].concat());
    }
}

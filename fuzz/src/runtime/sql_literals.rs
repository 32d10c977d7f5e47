//! PostgreSQL's arrays, ranges and intervals, which the SQL adapters read from a provider's results.

#[path = "../../../runtime/src/adapters/sql/literals.rs"]
mod literals;

use literals::{
    quoted, read_array, read_interval, read_range, write_array, write_interval, write_range,
};

/// The input is a column's text. Any text survives as an array element, and a value that was read survives a round trip.
pub fn holds(data: &[u8]) {
    let Ok(text) = str::from_utf8(data) else { return };
    let around = vec![Some(text.to_owned()), None, Some(text.to_owned())];
    for array in read_array::<String>(text).into_iter().chain([around]) {
        let written = write_array(array.iter().map(|element| element.as_ref().map(quoted)));
        assert_eq!(read_array(&written), Some(array));
    }
    if let Some(range) = read_range::<i64>(text) {
        let bounds = range
            .map(|bound| bound.map(|(number, is_inclusive)| (number.to_string(), is_inclusive)));
        assert_eq!(read_range(&write_range(bounds)), Some(range));
    }
    if let Some(interval @ (months, days, micros)) = read_interval(text) {
        assert_eq!(read_interval(&write_interval(months, days, micros)), Some(interval));
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    [r#"[0:2]={a,NULL,"b\""}"#, "[1,5)", "empty", "1 year 2 mons -3 days +04:05:06.7"]
        .map(Vec::from)
        .into()
}

//! Formats the response for visitors.

/// Formats the visit count of a path.
pub fn report(path: &str, visits: u64) -> String {
    match visits {
        1 => format!("This is the first visit to {path}.\n"),
        _ => format!("{path} was visited {visits} times.\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_first_and_later_visits() {
        assert_eq!(report("/", 1), "This is the first visit to /.\n");
        assert_eq!(report("/tea", 2), "/tea was visited 2 times.\n");
    }
}

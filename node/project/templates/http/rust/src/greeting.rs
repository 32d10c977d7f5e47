//! Formats the service's response.

/// Returns a greeting for a name.
pub fn greeting(name: &str) -> String {
    let name = match name.trim() {
        "" => "world",
        name => name,
    };
    format!("Hello, {name}!\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greets_by_name() {
        assert_eq!(greeting(" Ada \n"), "Hello, Ada!\n");
        assert_eq!(greeting(""), "Hello, world!\n");
    }
}

//! Greets callers for other components.

mod bindings {
    wit_bindgen::generate!({ path: "../wit", world: "greeter" });
}

use bindings::exports::app::greeter::greeting::Guest;

struct Greeter;

impl Guest for Greeter {
    fn greet(name: String) -> String {
        match name.trim() {
            "" => "Hello, world!".into(),
            name => format!("Hello, {name}!"),
        }
    }
}

bindings::export!(Greeter with_types_in bindings);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greets_by_name() {
        assert_eq!(Greeter::greet(" Ada \n".into()), "Hello, Ada!");
        assert_eq!(Greeter::greet(String::new()), "Hello, world!");
    }
}

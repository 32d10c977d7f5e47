//! The code that the till and the office share: SQL, prices and HTTP responses.

/// The imports that both components have.
pub mod bindings {
    wit_bindgen::generate!({ path: "../wit", world: "common", generate_all });
}
pub mod http;
pub mod prices;
pub mod sql;

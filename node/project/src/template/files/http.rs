//! The HTTP service template, and the files that other templates reuse.

use super::{Group, cargo_toml, files, template};
use crate::Language;

pub(super) const RUST_GITIGNORE: Group =
    Group::new(&[(".gitignore", template!("http/rust/gitignore"))]);
pub(super) const GITIGNORE: Group = Group::new(&[(".gitignore", template!("http/gitignore"))]);

pub(super) const JAVASCRIPT: Group = files!("http/javascript": "package.json");
pub(super) const TYPESCRIPT: Group = files!("http/typescript": "package.json", "tsconfig.json");
pub(super) const PYTHON: Group = files!("http/python": "requirements.txt");
pub(super) const PYTHON_HTTP: Group = files!("http/python": "wasi_http.py");
pub(super) const GO: Group = files!("http/go": "abi/abi.go", "go.mod");
pub(super) const GO_HTTP: Group = files!("http/go": "wasihttp/wasihttp.go");
pub(super) const C: Group = files!("http/c": "Makefile");
pub(super) const C_HTTP: Group = files!("http/c": "src/http.c", "src/http.h");
pub(super) const ASSEMBLYSCRIPT: Group =
    files!("http/assemblyscript": "asconfig.json", "assembly/abi.ts", "exports.js");
pub(super) const ASSEMBLYSCRIPT_PACKAGE: Group = files!("http/assemblyscript": "package.json");
pub(super) const ASSEMBLYSCRIPT_HTTP: Group = files!("http/assemblyscript": "assembly/http.ts");

/// The greeting function and its test.
pub(super) const PYTHON_GREETING: Group = files!("http/python": "greeting.py", "test_greeting.py");
pub(super) const GO_GREETING: Group =
    files!("http/go": "greeting/greeting.go", "greeting/greeting_test.go");
pub(super) const C_GREETING: Group =
    files!("http/c": "src/greeting.c", "src/greeting.h", "test/greeting.c");
pub(super) const ASSEMBLYSCRIPT_GREETING: Group =
    files!("http/assemblyscript": "assembly/greeting.ts", "test/greeting.test.js");

/// The test that requests a greeting from a node.
const SERVICE_TEST: &str = template!("http/service.test.js");
pub(super) const JAVASCRIPT_TEST: Group = Group::new(&[("src/service.test.js", SERVICE_TEST)]);
pub(super) const TYPESCRIPT_TEST: Group = Group::new(&[("src/service.test.ts", SERVICE_TEST)]);
pub(super) const PYTHON_TEST: Group = files!("http/python": "test_service.py");
pub(super) const RUST_TEST: Group = files!("http/rust": "src/node_test.rs");
pub(super) const GO_TEST: Group = files!("http/go": "node_test.go");
pub(super) const C_TEST: Group = files!("http/c": "test/node.sh");
pub(super) const ASSEMBLYSCRIPT_TEST: Group = Group::new(&[("test/service.test.js", SERVICE_TEST)]);

/// `wasi:http` and its dependencies.
pub(super) const WASI_HTTP: Group = Group::wit(&[
    "wasi-cli-0.2.12",
    "wasi-clocks-0.2.12",
    "wasi-filesystem-0.2.12",
    "wasi-http-0.2.12",
    "wasi-io-0.2.12",
    "wasi-random-0.2.12",
    "wasi-sockets-0.2.12",
]);
/// The licence of the WASI interfaces.
pub(super) const LICENSE: Group = Group::new(&[("wit/LICENSE", crate::embedded::WASI_LICENSE)]);

pub(super) fn of(language: Language) -> Option<Vec<Group>> {
    let mut groups = match language {
        Language::Rust => vec![
            files!("http/rust": "README.md", "src/greeting.rs", "src/main.rs"),
            cargo_toml!("http/rust": "Cargo.toml"),
            RUST_GITIGNORE,
            RUST_TEST,
        ],
        Language::JavaScript => vec![
            files!(
                "http/javascript": "README.md", "src/greeting.js", "src/greeting.test.js", "src/service.js",
            ),
            JAVASCRIPT,
            JAVASCRIPT_TEST,
        ],
        Language::TypeScript => vec![
            files!(
                "http/typescript": "README.md", "src/greeting.test.ts", "src/greeting.ts", "src/service.ts",
            ),
            TYPESCRIPT,
            TYPESCRIPT_TEST,
        ],
        Language::Python => vec![
            files!("http/python": "README.md", "service.py"),
            PYTHON,
            PYTHON_GREETING,
            PYTHON_HTTP,
            PYTHON_TEST,
        ],
        Language::Go => {
            vec![files!("http/go": "README.md", "main.go"), GO, GO_GREETING, GO_HTTP, GO_TEST]
        }
        Language::C => {
            vec![files!("http/c": "README.md", "src/service.c"), C, C_GREETING, C_HTTP, C_TEST]
        }
        Language::AssemblyScript => vec![
            files!("http/assemblyscript": "README.md", "assembly/service.ts"),
            ASSEMBLYSCRIPT,
            ASSEMBLYSCRIPT_PACKAGE,
            ASSEMBLYSCRIPT_GREETING,
            ASSEMBLYSCRIPT_HTTP,
            ASSEMBLYSCRIPT_TEST,
        ],
        Language::Other => return None,
    };
    groups.push(files!("http": "app.toml"));
    // In Rust, a library provides the interfaces.
    if language != Language::Rust {
        let service = Group::new(&[("wit/service.wit", template!("http/service.wit"))]);
        groups.extend([GITIGNORE, service, WASI_HTTP, LICENSE]);
    }
    Some(groups)
}

//! The template of an HTTP service with a key-value store.

use super::http::{self, GITIGNORE, LICENSE, RUST_GITIGNORE, WASI_HTTP};
use super::{Group, RUST_SDK, cargo_toml, files, template};
use crate::Language;

const WASI_KEY_VALUE: Group = Group::wit(&["wasi-keyvalue-0.2.0-draft"]);

/// This template tests `report` instead of `greeting`.
const REPORT: &[(&str, &str)] = &[("greeting", "report")];

/// The test that counts visits on a node.
const SERVICE_TEST: &str = template!("http-keyvalue/service.test.js");

pub(super) fn of(language: Language) -> Option<Vec<Group>> {
    let mut groups = match language {
        Language::Rust => vec![
            files!("http-keyvalue/rust": "README.md", "src/lib.rs", "src/node_test.rs"),
            cargo_toml!("http-keyvalue/rust": "Cargo.toml"),
            RUST_GITIGNORE,
            RUST_SDK,
        ],
        Language::JavaScript => vec![
            files!(
                "http-keyvalue/javascript": "README.md", "src/report.js", "src/report.test.js",
                "src/service.js",
            ),
            http::JAVASCRIPT,
            Group::new(&[("src/service.test.js", SERVICE_TEST)]),
        ],
        Language::TypeScript => vec![
            files!(
                "http-keyvalue/typescript": "README.md", "src/keyvalue.d.ts", "src/report.test.ts",
                "src/report.ts", "src/service.ts",
            ),
            http::TYPESCRIPT,
            Group::new(&[("src/service.test.ts", SERVICE_TEST)]),
        ],
        Language::Python => vec![
            files!("http-keyvalue/python": "README.md", "report.py", "service.py", "test_report.py"),
            files!("http-keyvalue/python": "test_service.py"),
            http::PYTHON,
            http::PYTHON_HTTP,
        ],
        Language::Go => vec![
            files!(
                "http-keyvalue/go": "README.md", "keyvalue/keyvalue.go", "main.go", "report/report.go",
                "report/report_test.go", "node_test.go",
            ),
            http::GO,
            http::GO_HTTP,
        ],
        Language::C => vec![
            files!(
                "http-keyvalue/c": "README.md", "src/report.c", "src/report.h", "src/service.c",
                "test/report.c", "test/node.sh",
            ),
            http::C.with(REPORT),
            http::C_HTTP,
        ],
        Language::AssemblyScript => vec![
            files!(
                "http-keyvalue/assemblyscript": "README.md", "assembly/keyvalue.ts", "assembly/report.ts",
                "assembly/service.ts", "test/report.test.js",
            ),
            http::ASSEMBLYSCRIPT,
            http::ASSEMBLYSCRIPT_PACKAGE.with(REPORT),
            http::ASSEMBLYSCRIPT_HTTP,
            Group::new(&[("test/service.test.js", SERVICE_TEST)]),
        ],
        Language::Other => return None,
    };
    groups.push(files!("http-keyvalue": "app.toml"));
    if language != Language::Rust {
        let service = Group::new(&[("wit/service.wit", template!("http-keyvalue/service.wit"))]);
        groups.extend([GITIGNORE, service, WASI_HTTP, WASI_KEY_VALUE, LICENSE]);
    }
    Some(groups)
}

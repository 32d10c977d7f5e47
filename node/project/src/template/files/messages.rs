//! A component that handles messages.

use super::http::{self, GITIGNORE, RUST_GITIGNORE};
use super::{Group, RUST_SDK, cargo_toml, files, template};
use crate::Language;

const WATTLE_MESSAGING: Group = Group::wit(&["wattle-messaging-0.1.0"]);

/// The substitutions that adapt the HTTP template: the component's name, its exported function, and
/// the tested module.
const HANDLER: &[(&str, &str)] = &[
    ("service", "handler"),
    ("wasi:http/incoming-handler@0.2.12", "wattle:messaging/incoming-handler@0.1.0"),
    ("greeting", "note"),
];

/// The test that publishes a message on a node.
const HANDLER_TEST: &str = template!("messages/handler.test.js");

pub(super) fn of(language: Language) -> Option<Vec<Group>> {
    let mut groups = match language {
        Language::Rust => vec![
            files!("messages/rust": "README.md", "src/lib.rs", "src/node_test.rs"),
            cargo_toml!("messages/rust": "Cargo.toml"),
            RUST_GITIGNORE,
            RUST_SDK,
        ],
        Language::JavaScript => vec![
            files!(
                "messages/javascript": "README.md", "src/handler.js", "src/note.js", "src/note.test.js",
            ),
            http::JAVASCRIPT.with(HANDLER),
            Group::new(&[("src/handler.test.js", HANDLER_TEST)]),
        ],
        Language::TypeScript => vec![
            files!(
                "messages/typescript": "README.md", "src/handler.ts", "src/note.test.ts", "src/note.ts",
            ),
            http::TYPESCRIPT.with(HANDLER),
            Group::new(&[("src/handler.test.ts", HANDLER_TEST)]),
        ],
        Language::Python => vec![
            files!("messages/python": "README.md", "handler.py", "note.py", "test_note.py"),
            files!("messages/python": "test_handler.py"),
            http::PYTHON,
        ],
        Language::Go => vec![
            files!(
                "messages/go": "README.md", "main.go", "messaging/messaging.go", "note/note.go",
                "note/note_test.go", "node_test.go",
            ),
            http::GO.with(HANDLER),
        ],
        Language::C => vec![
            files!(
                "messages/c": "README.md", "src/handler.c", "src/note.c", "src/note.h", "test/note.c",
                "test/node.sh",
            ),
            http::C.with(HANDLER),
        ],
        Language::AssemblyScript => vec![
            files!(
                "messages/assemblyscript": "README.md", "assembly/handler.ts", "assembly/note.ts",
                "test/note.test.js",
            ),
            http::ASSEMBLYSCRIPT.with(HANDLER),
            http::ASSEMBLYSCRIPT_PACKAGE.with(HANDLER),
            Group::new(&[("test/handler.test.js", HANDLER_TEST)]),
        ],
        Language::Other => return None,
    };
    groups.push(files!("messages": "app.toml"));
    if language != Language::Rust {
        let handler = Group::new(&[("wit/handler.wit", template!("messages/handler.wit"))]);
        groups.extend([GITIGNORE, handler, WATTLE_MESSAGING]);
    }
    Some(groups)
}

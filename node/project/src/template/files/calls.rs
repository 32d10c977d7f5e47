//! Two components, of which one calls the other.

use super::http::{self, GITIGNORE, LICENSE, RUST_GITIGNORE, WASI_HTTP};
use super::{Group, RUST_SDK, cargo_toml, files, template};
use crate::Language;

/// The folders of the components.
const GREETER: &str = "greeter/";
const WEB: &str = "web/";

/// The substitutions that adapt the HTTP template: the component's name, its exported function, and
/// a greeting without a trailing newline.
const GREETS: &[(&str, &str)] = &[
    ("service", "greeter"),
    (
        "handle: \"wasi:http/incoming-handler@0.2.12#handle\"",
        "greet: \"app:greeter/greeting#greet\"",
    ),
    (r"!\n", "!"),
    INSTALLED,
];
const ANSWERS: &[(&str, &str)] = &[("service", "web"), INSTALLED];
/// Packages are installed in the project's folder, above the component's.
const INSTALLED: (&str, &str) = ("./node_modules", "../node_modules");

/// Both components share one installation of the packages.
const NPM_WORKSPACE: Group = files!("calls": "package.json");
const ASSEMBLYSCRIPT_PACKAGE: &[(&str, &str)] =
    &[("service", "{{name}}"), ("asc assembly/", "cd greeter && asc assembly/")];

pub(super) fn of(language: Language) -> Option<Vec<Group>> {
    let mut groups = match language {
        Language::Rust => vec![
            files!(
                "calls/rust": "README.md", "greeter/src/lib.rs", "web/src/lib.rs", "wit/greeter.wit",
            ),
            cargo_toml!("calls/rust": "Cargo.toml", "greeter/Cargo.toml", "web/Cargo.toml"),
            RUST_GITIGNORE,
            RUST_SDK,
            http::RUST_TEST.at(WEB),
        ],
        Language::JavaScript => vec![
            files!(
                "calls/javascript": "README.md", "greeter/src/greeter.js",
                "greeter/src/greeter.test.js", "web/src/web.js",
            ),
            NPM_WORKSPACE,
            http::JAVASCRIPT.with(GREETS).at(GREETER),
            http::JAVASCRIPT.with(ANSWERS).at(WEB),
            http::JAVASCRIPT_TEST.at(WEB),
        ],
        Language::TypeScript => vec![
            files!(
                "calls/typescript": "README.md", "greeter/src/greeter.test.ts",
                "greeter/src/greeter.ts", "web/src/greeter.d.ts", "web/src/web.ts",
            ),
            NPM_WORKSPACE,
            http::TYPESCRIPT.with(GREETS).at(GREETER),
            http::TYPESCRIPT.with(ANSWERS).at(WEB),
            http::TYPESCRIPT_TEST.at(WEB),
        ],
        Language::Python => vec![
            files!("calls/python": "README.md", "greeter/greeter.py", "web/web.py"),
            http::PYTHON,
            http::PYTHON_GREETING.with(GREETS).at(GREETER),
            http::PYTHON_HTTP.at(WEB),
            http::PYTHON_TEST.at(WEB),
        ],
        Language::Go => vec![
            files!(
                "calls/go": "README.md", "greeter/main.go", "web/greeter/greeter.go", "web/main.go",
            ),
            http::GO.with(GREETS).at(GREETER),
            http::GO_GREETING.with(GREETS).at(GREETER),
            http::GO.with(ANSWERS).at(WEB),
            http::GO_HTTP.with(ANSWERS).at(WEB),
            http::GO_TEST.at(WEB),
        ],
        Language::C => vec![
            files!("calls/c": "README.md", "greeter/src/greeter.c", "web/src/web.c", "web/Makefile"),
            http::C.with(&[("\tsh test/node.sh\n", "")]).at(GREETER),
            http::C_GREETING.with(GREETS).at(GREETER),
            http::C_HTTP.with(ANSWERS).at(WEB),
            http::C_TEST.at(WEB),
        ],
        Language::AssemblyScript => vec![
            files!(
                "calls/assemblyscript": "README.md", "greeter/assembly/greeter.ts",
                "web/assembly/greeter.ts", "web/assembly/web.ts",
            ),
            http::ASSEMBLYSCRIPT_PACKAGE.with(ASSEMBLYSCRIPT_PACKAGE),
            http::ASSEMBLYSCRIPT.with(GREETS).at(GREETER),
            http::ASSEMBLYSCRIPT_GREETING.with(GREETS).at(GREETER),
            http::ASSEMBLYSCRIPT.with(ANSWERS).at(WEB),
            http::ASSEMBLYSCRIPT_HTTP.with(ANSWERS).at(WEB),
            // The only script `test` runs in this folder.
            http::ASSEMBLYSCRIPT_TEST.at(GREETER),
        ],
        Language::Other => return None,
    };
    groups.push(files!("calls": "app.toml"));
    if language != Language::Rust {
        let greeter = Group::new(&[("wit/greeter.wit", template!("calls/greeter.wit"))]);
        groups.extend([GITIGNORE, greeter, WASI_HTTP, LICENSE]);
    }
    Some(groups)
}

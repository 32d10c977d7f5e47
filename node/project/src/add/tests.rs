use std::fs;

use super::*;
use crate::{Template, create};

struct Fixture(tempfile::TempDir);

impl Fixture {
    fn new(template: Template, language: Language) -> Self {
        let fixture = Self(tempfile::tempdir().unwrap());
        create(&fixture.path(""), template, language).unwrap();
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("hello").join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    fn add(&self, folder: &str, names: &str) -> Result<Added, AddError> {
        let capabilities = names.split(' ').map(|name| name.parse().unwrap()).collect();
        add(&self.path(folder), &Addition { capabilities, ..Addition::default() })
    }
}

#[test]
fn a_second_run_changes_nothing_in_any_language() {
    for language in Language::ALL {
        let project = Fixture::new(Template::Calls, language);
        let capabilities = Capability::NAMED.map(|(_, capability)| capability).into();
        let all =
            Addition { capabilities, hosts: vec!["localhost:5432".into()], ..Addition::default() };
        for folder in ["web", "greeter"].map(|name| project.path(name)) {
            assert!(add(&folder, &all).unwrap().changed.contains(&"app.toml".into()));
            assert_eq!(add(&folder, &all).unwrap().changed, [] as [PathBuf; 0], "{language}");
        }
    }
}

#[test]
fn the_schema_is_refreshed_only_if_the_manifest_refers_to_it() {
    let project = Fixture::new(Template::Http, Language::Rust);
    project.write(SCHEMA_FILE, "{}");
    assert!(project.add("", "kv").unwrap().changed.contains(&SCHEMA_FILE.into()));
    assert_eq!(project.read(SCHEMA_FILE), json_schema());

    project.write(SCHEMA_FILE, "{}");
    project.write("app.toml", &project.read("app.toml").replace("#:schema", "#"));
    project.add("", "sql").unwrap();
    assert_eq!(project.read(SCHEMA_FILE), "{}");
}

#[test]
fn each_capability_brings_the_packages_that_it_needs() {
    for (_, capability) in Capability::NAMED {
        let project = Fixture::new(Template::Messages, Language::Go);
        let hosts = Vec::from_iter(capability.has_hosts().then(|| "localhost:1".into()));
        add(
            &project.path(""),
            &Addition { capabilities: vec![capability], hosts, ..Addition::default() },
        )
        .unwrap();
        crate::wit::read(&crate::Interfaces { folder: project.path("wit"), world: None }).unwrap();
        for id in capability.imports().iter().copied().chain(capability.export()) {
            assert_eq!(project.read("wit/handler.wit").matches(id).count(), 1, "{id}");
        }
    }
}

#[test]
fn the_manifest_keeps_its_comments_and_line_endings() {
    let project = Fixture::new(Template::Http, Language::Rust);
    let before = "# Shop\napp = 'a'\n[component.service]\nsource = '.'  # here\nuses = [\n  'carts', # fast\n]\n\n\
                  # Stores\n[provider.carts]\ncontract = 'wasi:keyvalue'\n";
    project.write("app.toml", &before.replace('\n', "\r\n"));
    project.add("src", "kv sql").unwrap();
    let after = before.replace("# fast\n", "# fast\n  \"sql\",\n")
        + "\n[provider.sql]\ncontract = \"wattle:sql\"\nmigrations = \"sql\"\n";
    assert_eq!(project.read("app.toml"), after.replace('\n', "\r\n"));
    assert!(
        project
            .read("Cargo.toml")
            .contains(r#"wattle-sdk = { path = "wattle-sdk", features = ["sql"] }"#)
    );
    assert!(project.read("sql/001_init.sql").contains("CREATE TABLE"));
}

#[test]
fn an_outbox_gets_a_database_unless_it_has_one() {
    let project = Fixture::new(Template::Http, Language::Rust);
    project.add("", "outbox").unwrap();
    let manifest = project.read("app.toml");
    assert!(manifest.contains(r#"uses = ["messages", "sql"]"#), "{manifest}");
    assert!(manifest.contains(r#"outbox = "sql""#), "{manifest}");
    assert!(project.read("Cargo.toml").contains(r#"features = ["sql"]"#));

    let before = "app = 'a'\n[component.service]\nsource = '.'\nuses = ['news']\n\
                  [provider.shop]\ncontract = 'wattle:sql'\n\
                  [provider.news]\ncontract = 'wattle:messaging'\nsubjects = ['a']\noutbox = 'shop'\n";
    project.write("app.toml", before);
    project.add("", "outbox").unwrap();
    assert_eq!(project.read("app.toml"), before.replace("['news']", "['news', \"shop\"]"));
}

#[test]
fn the_second_version_of_messaging_is_copied_only_on_request() {
    for language in [Language::Rust, Language::C] {
        let project = Fixture::new(Template::Messages, language);
        let second = project.path("wit/deps/wattle-messaging-0.2.0");
        project.add("", "wit").unwrap();
        assert!(!second.exists());
        project.add("", "wit delivery").unwrap();
        assert!(second.exists());
    }
}

#[test]
fn inline_and_dotted_tables_are_extended() {
    for tables in [
        "component = { service = { source = '.' } }\nprovider = {}\ntimer = []",
        "component.service.source = '.'\nprovider.old.contract = 'wattle:sql'",
    ] {
        let project = Fixture::new(Template::Http, Language::Go);
        project.write("app.toml", &format!("app = 'a'\n{tables}"));
        project.add("", "blobs timers config").unwrap();
        let manifest =
            wattle_contracts::manifest::Manifest::parse("", &project.read("app.toml")).unwrap();
        assert_eq!((manifest.links[0].to.as_str(), manifest.timers.len()), ("blobs", 1));
    }
}

#[test]
fn the_world_is_found_among_comments_and_nested_braces() {
    let project = Fixture::new(Template::Http, Language::C);
    let head = "package a:b; // world service {}\n/* é /* } */ world service {} */interface i{}world/**/%service{import j: interface {} // }";
    project.write("wit/service.wit", &format!("{head}\n}} // end"));
    project.add("", "secrets secret").unwrap();
    assert_eq!(
        project.read("wit/service.wit"),
        format!("{head}\n  import wattle:secrets/store@0.1.0;\n}} // end")
    );
}

#[test]
fn a_template_already_has_its_own_capability() {
    for language in [Language::Rust, Language::C] {
        for (template, name) in
            [(Template::HttpKeyValue, "kv"), (Template::Messages, "subscription")]
        {
            assert_eq!(
                Fixture::new(template, language).add("", name).unwrap().changed,
                [] as [PathBuf; 0]
            );
        }
    }
}

#[test]
fn python_bindings_keep_their_names() {
    let project = Fixture::new(Template::HttpKeyValue, Language::Python);
    project.add("", "kv subscription").unwrap();
    let names = project.read("wattle_sdk/componentize-py.toml");
    for line in [
        r#""wasi:http/types@0.2.12" = "types""#,
        r#""wasi:keyvalue/store@0.2.0-draft" = "store""#,
        r#""wasi:keyvalue/store@0.2.0-draft2" = "wasi_keyvalue_store_0_2_0_draft2""#,
        r#""wasi:http/incoming-handler@0.2.12" = "incoming_handler""#,
        r#""wattle:messaging/types@0.1.0" = "wattle_messaging_types""#,
    ] {
        assert!(names.contains(line), "{line} in {names}");
    }
}

#[test]
fn python_components_that_share_an_sdk_never_get_two_modules_of_one_name() {
    let web = Fixture::new(Template::Http, Language::Python);
    let handler = Fixture::new(Template::Messages, Language::Python);
    web.add("", "sdk").unwrap();
    std::os::unix::fs::symlink(web.path("wattle_sdk"), handler.path("wattle_sdk")).unwrap();
    handler.add("", "sql").unwrap();

    let error = web.add("", "subscription").unwrap_err().to_string();
    assert!(error.contains("the module `types`") && error.contains("remove the link"), "{error}");
}

#[test]
fn outgoing_requests_get_a_provider_that_collects_their_hosts() {
    let project = Fixture::new(Template::Messages, Language::Python);
    assert!(matches!(project.add("", "http"), Err(AddError::Hosts)));
    for host in ["erp.example", "localhost:8080"] {
        let (capabilities, hosts) = (vec![Capability::Http], vec![host.into()]);
        add(&project.path(""), &Addition { capabilities, hosts, ..Addition::default() }).unwrap();
    }
    let provider = "[provider.http]\ncontract = \"wasi:http/outgoing-handler\"\n\
                    hosts = [\"erp.example\", \"localhost:8080\"]\n";
    assert!(project.read("app.toml").contains(provider), "{}", project.read("app.toml"));
    assert!(project.read("wattle_sdk/componentize-py.toml").contains("wasi:http/types@0.2.12"));
}

#[test]
fn package_json_keeps_its_order_and_indentation() {
    let project = Fixture::new(Template::Http, Language::TypeScript);
    project.write("package.json", "{\n\t\"name\": \"}\",\n\t\"devDependencies\": {}\n}\n");
    project.add("", "sql").unwrap();
    let expected = "{\n\t\"name\": \"}\",\n\t\"devDependencies\": {\n\t\t\"sql.js\": \"^1.17.0\"\n\t},\n\
                    \t\"imports\": {\n\t\t\"#wattle/*\": { \"types\": \"./wattle-sdk/types/*.d.ts\", \"default\": \"./wattle-sdk/*.js\" }\n\t}\n}\n";
    assert_eq!(project.read("package.json"), expected);
}

#[test]
fn a_workspace_gets_one_copy_instead_of_a_missing_sdk() {
    let project = Fixture::new(Template::Calls, Language::Rust);
    let original = project.read("Cargo.toml");
    fs::remove_dir_all(project.path("wattle-sdk")).unwrap();
    project.write("Cargo.toml", &original.replace("path = \"wattle-sdk", "path = \"../gone"));
    let added = project.add("greeter", "sdk").unwrap();
    assert_eq!(
        added.changed,
        ["Cargo.toml", "greeter/Cargo.toml", "wattle-sdk"].map(PathBuf::from)
    );
    assert_eq!(project.read("Cargo.toml"), original);
}

#[test]
fn a_syntax_error_in_the_world_is_reported_with_its_line() {
    let project = Fixture::new(Template::Http, Language::C);
    project.write("wit/service.wit", "package a:b;\nworld service { oops }");
    let error = project.add("", "sql").unwrap_err().to_string();
    assert!(error.contains("service.wit:2:"), "{error}");
}

#[test]
fn an_error_changes_nothing() {
    let project = Fixture::new(Template::Calls, Language::JavaScript);
    let manifest = project.read("app.toml") + "[provider.kv]\ncontract = 'wattle:sql'\n";
    project.write("app.toml", &manifest);
    project.write("web/package.json", "{");
    assert!(
        matches!(project.add("", "sql"), Err(AddError::Component(names)) if names == ["greeter", "web"])
    );
    assert!(matches!(project.add("web", "sql kv"), Err(AddError::NameTaken { .. })));
    assert!(matches!(project.add("web", "sql sockets"), Err(AddError::Hosts)));
    assert!(matches!(project.add("web", "sql"), Err(AddError::Uneditable { .. })));
    assert_eq!(project.read("app.toml"), manifest);
    assert!(!project.path("web/sql").exists() && !project.read("wit/greeter.wit").contains("sql"));
}

//! A component's files and environment, as seen through a language's standard library.

use std::collections::BTreeMap;
use std::sync::Arc;

use wattle_contracts::artifact;
use wattle_contracts::id::Digest;
use wattle_runtime::{Actor, ActorConfig, Adapter, Component, Limits, LoadError};

use super::{ask, lines};
use crate::common::{Node, engine, guest_bytes, id};

fn folder(files: &[(&str, &str)]) -> Adapter {
    let files = files.iter().map(|(path, content)| ((*path).into(), content.as_bytes().to_vec()));
    let file = artifact::of_files(&files.collect()).unwrap();
    Adapter { digest: Digest::of(&file), file: file.into() }
}

fn probe(mut adapters: Vec<Adapter>, config: &[(&str, &str)]) -> Result<Arc<Actor>, LoadError> {
    let bytes = guest_bytes("adapted");
    adapters.extend(Adapter::needed_by(&bytes, &adapters));
    let component = Component::load_adapted(&engine(), &Digest::of(&bytes), &bytes, &adapters)?;
    let config = config.iter().map(|(name, value)| ((*name).into(), (*value).into()));
    let config: BTreeMap<String, String> = config.collect();
    let config = ActorConfig { id: id("shop/probe"), config, limits: Limits::default() };
    Ok(Actor::new(&component, config, Node::new()).unwrap())
}

#[tokio::test]
async fn a_component_reads_its_files_and_changes_none() {
    let large = "x".repeat(3 << 20) + "yz";
    let files = folder(&[("index.html", "hello"), ("css/a é.css", "ab"), ("css/large", &large)]);
    let probe = probe(vec![files], &[]).unwrap();
    let no_folder = "list: Err(NotADirectory)";
    for (path, expected) in [
        ("index.html", [no_folder, "size: Ok(5)", r#"end: Some("lo")"#]),
        ("/css/../css/large", [no_folder, "size: Ok(3145730)", r#"end: Some("yz")"#]),
        ("/etc/passwd", ["list: Err(NotFound)", "size: Err(NotFound)", "end: None"]),
        ("../..", ["list: Err(PermissionDenied)", "size: Err(PermissionDenied)", "end: None"]),
    ] {
        let said = lines(ask(&probe, "file", &[path]).await);
        assert_eq!(said, [&expected[..], &["changed: false"]].concat(), "{path}");
    }
    assert_eq!(lines(ask(&probe, "file", &["css"]).await)[0], r#"list: Ok(["a é.css", "large"])"#);
    assert_eq!(lines(ask(&probe, "file", &["/"]).await)[0], r#"list: Ok(["css", "index.html"])"#);
}

#[tokio::test]
async fn a_component_has_no_files_and_no_environment_but_what_is_declared() {
    let config = [("colour", "red"), ("env.MODE", "live"), ("env.A", ""), ("envy", "none")];
    let probe = probe(Vec::new(), &config).unwrap();
    assert_eq!(lines(ask(&probe, "environment", &[]).await), ["A=", "MODE=live"]);
    assert_eq!(lines(ask(&probe, "file", &["/"]).await)[0], "list: Err(NotFound)");
}

#[test]
fn files_that_are_no_single_folder_are_refused() {
    let why = |folders| probe(folders, &[]).err().unwrap().to_string();
    assert!(why(vec![folder(&[("../a", "")])]).contains("is not a valid path"));
    assert!(why(vec![folder(&[]), folder(&[("a", "")])]).contains("more than one folder"));
}

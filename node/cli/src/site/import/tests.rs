use proptest::prelude::*;
use serde_json::{Value, json};
use wattle_contracts::record::{SiteValues, Version};
use wattle_node_api::{SiteValuesReply, SitesReply, StoredValues};

use super::*;
use crate::site::{export, sheet};

/// The sites of a mesh whose apps declare `tax-rate` and `zip`.
struct Mesh {
    roster: SitesReply,
    known: KnownValues,
}

impl Mesh {
    /// Each site is its id, its name and its values. One whose id starts with `old` is closed.
    fn new(sites: &[(&str, &str, Value)]) -> Self {
        let entries = sites.iter().map(|(id, name, values)| {
            let closed_at = id.starts_with("old").then_some(1);
            json!({ "id": id, "name": name, "state": "open", "closed_at": closed_at, "members": [], "values": values })
        });
        let roster = json!({ "mesh": "", "sites": entries.collect::<Vec<_>>() });
        let stored = sites.iter().map(|(id, _, values)| {
            let record: SiteValues = serde_json::from_value(json!({ "values": values })).unwrap();
            (
                id.parse().unwrap(),
                StoredValues { version: Version::LEAST, record, overwritten: [].into() },
            )
        });
        let declared = ["tax-rate", "zip"].map(|name| name.parse().unwrap()).into();
        let known = KnownValues(SiteValuesReply {
            declared,
            readers: BTreeMap::new(),
            sites: stored.collect(),
        });
        Self { roster: serde_json::from_value(roster).unwrap(), known }
    }

    fn chain() -> Self {
        Self::new(&[
            ("site-0042", "0042", json!({ "tax-rate": "19", "zip": "01067" })),
            ("north", "Harbour", json!({ "tax-rate": "7" })),
            ("site-7", "7", json!({})),
            ("munchen", "Munich", json!({})),
            ("old-town", "Old Town", json!({})),
        ])
    }

    fn plan(&self, file: &str) -> Plan {
        Plan::new(&Sheet::read(file.as_bytes()).unwrap(), &self.roster, &self.known, false)
    }

    fn differences(&self, file: &str) -> Vec<String> {
        let plan = self.plan(file);
        assert!(plan.problems.is_empty(), "{:?}", plan.problems);
        plan.sites.iter().filter(|site| site.is_changed()).map(PlannedSite::difference).collect()
    }
}

#[test]
fn an_import_adds_new_sites_and_changes_only_the_cells_that_differ() {
    let file = "Site,Tax Rate\n0042,19\nHARBOUR,\n7,20\nKöln,19\n";
    assert_eq!(
        Mesh::chain().differences(file),
        [
            "change Harbour: unset tax-rate (was 7)",
            "change 7: tax-rate=20",
            "add Köln: tax-rate=19"
        ]
    );
}

#[test]
fn dropped_leading_zeros_add_no_site_and_change_no_value() {
    let (mesh, file) = (Mesh::chain(), "site,tax-rate,zip\n42,20,1067\n");
    assert_eq!(mesh.differences(file), ["change 0042: tax-rate=20 (was 19)"]);
    assert_eq!(mesh.plan(file).notes.len(), 2);
}

#[test]
fn a_number_that_may_mean_two_sites_is_refused_unless_both_have_a_row() {
    let mesh = Mesh::new(&[("site-42", "42", json!({})), ("site-0042", "0042", json!({}))]);
    let problems = mesh.plan("site,zip\n42,1\n").problems;
    assert!(problems[0].why.contains("site-42 or site-0042"), "{problems:?}");

    assert_eq!(mesh.differences("site,zip\nsite-42,1\n"), ["change 42: zip=1"]);
    assert_eq!(mesh.differences("site,zip\n0042,1\n"), ["change 0042: zip=1"]);
    assert_eq!(mesh.differences("site,zip\n42,1\n0042,\n"), ["change 42: zip=1"]);
}

#[test]
fn the_number_of_a_closed_site_is_not_taken_for_an_open_one_with_zeros() {
    let mesh = Mesh::new(&[("old-7", "7", json!({})), ("site-0007", "0007", json!({}))]);
    let problems = mesh.plan("site,zip\n7,1\n").problems;
    assert!(problems[0].why.contains("the site `0007`"), "{problems:?}");
}

#[test]
fn a_decimal_comma_changes_no_equal_number_and_is_noted_in_a_new_one() {
    let mesh = Mesh::new(&[("north", "north", json!({ "tax-rate": "7.7" }))]);
    let file = "site;tax-rate\nnorth;7,7\nsouth;8,1\n";
    assert_eq!(mesh.differences(file), ["add south: tax-rate=8,1"]);

    let notes = mesh.plan(file).notes;
    assert!(notes[0].contains("stays 7.7") && notes[1].contains("write 8.1"), "{notes:?}");
}

#[test]
fn a_problem_names_its_row_and_its_cause() {
    for (file, row, cause) in [
        ("site,taks\n7,1\n", 1, "unknown column `taks`"),
        ("site,zip,ZIP\n7,1,1\n", 1, "two columns"),
        ("site,name\n7,Seven\n", 1, "site rename"),
        ("site,zip\nHarbour,1\n\nnorth,2\n", 4, "`Harbour` is in row 2"),
        ("site,zip\nKöln,1\nKÖLN,2\n", 3, "duplicate site"),
        ("site,zip\n0042,1\n42,2\n", 3, "duplicate site"),
        ("site,zip\n007,1\n", 2, "only in leading zeros"),
        ("site,zip\n,1\n", 2, "`site` is empty"),
        ("site,zip\nOld Town,1\n", 2, "closed"),
        ("site,zip\nMünchen,1\n", 2, "former name"),
        ("site,zip\n7,1\nTotal,1\n", 3, "row of sums"),
        ("site,zip\n7,#N/A\n", 2, "error of a formula"),
        ("site,zip\n7,\"1\nKöln,2\n", 2, "not closed"),
    ] {
        let problems = Mesh::chain().plan(file).problems;
        let [problem] = problems.as_slice() else { panic!("{file:?}: {problems:?}") };
        assert!(problem.row == row && problem.why.contains(cause), "{file:?}: {problem:?}");
    }
}

proptest! {
    #[test]
    fn an_export_imports_again_without_a_change(
        name in "[+@'#]?[a0ü][a0,;\" ]{0,5}",
        values in prop::collection::btree_map("(zip|Zip|\\+a|a;b)", "[-=+@'\",;#!E a01ü]{1,6}", 0..4),
    ) {
        let mesh = Mesh::new(&[("north", &name, json!(values)), ("south", "south", json!({}))]);
        let sites: Vec<_> = mesh.roster.sites.iter().collect();
        let file = sheet::write(&export::table(&sites, &mesh.known.0.declared));
        prop_assert_eq!(mesh.differences(&file), Vec::<String>::new());
    }
}

//! The README, and the parts *Start* and *Recover* of the manual, followed to the letter on real nodes.
//!
//! Each page has a scene, which prepares the machines and checks the outcome: see `tests/manual/README.md`.

mod scene;
mod terminal;

use std::fs;

use wattle_tests::{paths, servers};

macro_rules! pages {
    ($($test:ident: $page:literal,)*) => {
        const PAGES: &[&str] = &[$($page),*];

        $(
            #[tokio::test]
            async fn $test() {
                scene::play(stringify!($test), $page).await;
            }
        )*
    };
}

pages! {
    the_readme_does_what_it_says: "README.md",
    an_installed_node_starts_and_stops: "docs/start/install.md",
    the_tutorial_does_what_it_says: "docs/start/tutorial.md",
    a_chain_of_shops_runs_from_one_manifest: "docs/start/sites.md",
    the_first_commands_in_an_emergency_work: "docs/recover/index.md",
    a_dead_machine_is_replaced: "docs/recover/dead-machine.md",
    a_lost_site_is_rebuilt_from_the_offices_copy: "docs/recover/lost-site.md",
    a_store_with_no_quorum_continues: "docs/recover/no-quorum.md",
    one_of_two_histories_is_chosen: "docs/recover/two-histories.md",
    a_store_without_home_gets_one: "docs/recover/store-without-home.md",
    damaged_data_is_restored: "docs/recover/damaged-data.md",
    a_node_with_a_full_disk_writes_again: "docs/recover/full-disk.md",
    a_failed_update_is_undone: "docs/recover/failed-update.md",
    a_site_with_no_contact_returns: "docs/recover/no-contact.md",
    a_wrong_clock_is_corrected: "docs/recover/wrong-clock.md",
    an_expired_certificate_is_renewed: "docs/recover/expired-certificate.md",
    a_cloned_machine_gets_its_own_key: "docs/recover/cloned-machine.md",
    a_stolen_key_is_shut_out: "docs/recover/stolen-key.md",
}

#[tokio::test]
async fn the_books_equal_the_receipts_through_a_year_of_a_chain() {
    let test = "the_books_equal_the_receipts_through_a_year_of_a_chain";
    scene::play_as(test, "docs/operate/sites.md", "year").await;
}

#[tokio::test]
async fn each_incident_of_the_year_gives_one_start_and_one_end_in_alertmanager() {
    let test = "each_incident_of_the_year_gives_one_start_and_one_end_in_alertmanager";
    if servers::is_installed(test, "prometheus-alertmanager") {
        scene::play_as(test, "docs/operate/sites.md", "year-alerts").await;
    }
}

#[test]
fn every_command_of_start_and_recover_is_in_a_scene() {
    for part in ["docs/start", "docs/recover"] {
        for entry in fs::read_dir(paths::in_repository(part)).unwrap() {
            let page = format!("{part}/{}", entry.unwrap().file_name().display());
            assert!(PAGES.contains(&page.as_str()), "no test follows {page}");
        }
    }
    for page in PAGES {
        let text = fs::read_to_string(paths::in_repository(page)).unwrap();
        for block in text.split("```").skip(1).step_by(2) {
            let has_command = block
                .lines()
                .any(|line| line.trim_start().starts_with("wattle ") || line.contains("$ "));
            assert!(
                !has_command || block.starts_with("console\n"),
                "{page}: mark this block as `console`, so that it is run: {block}"
            );
        }
    }
}

//! `wattle test`.

use std::fs;
use std::process::Command;

use wattle_tests::paths;
use wattle_tests::process::{Process, children_of};
use wattle_tests::project::TestProject;
use wattle_tests::wait::{PATIENCE, eventually, holds};

/// Starts `wattle test` with these arguments, as a shell reads them.
fn start(project: &TestProject, arguments: &str) -> Process {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("exec \"$0\" test {arguments} >&2")]).arg(paths::wattle());
    command.current_dir(project.folder()).env("TMPDIR", project.temporary());
    // The user's own node, which nothing may ask.
    command.env("WATTLE_DATA", project.folder().join("own")).env("WATTLE_NODE", "not a node");
    command.env_remove("WATTLE_LOG");
    let log = project.folder().join("test.log");
    fs::write(&log, "").unwrap();
    Process::start(command, &log)
}

/// Whether `wattle test` succeeds, and its output.
async fn test(project: &TestProject, arguments: &str) -> (bool, String) {
    let mut test = start(project, arguments);
    let status = test.end(PATIENCE).await;
    assert_eq!(fs::read_dir(project.temporary()).unwrap().count(), 0);
    (status.success(), test.log())
}

/// A project with a test guest, and these further tables in its manifest.
fn project_with(guest: &str, tables: &str) -> TestProject {
    let project = TestProject::new("first");
    project.write("guest.wasm", fs::read(paths::guest(guest)).unwrap());
    project.write(
        "app.toml",
        format!("app = 'shop'\n[component.guest]\nwasm = 'guest.wasm'\n{tables}"),
    );
    project
}

const WITH_STORE: &str = "uses = ['kept']\n[provider.kept]\ncontract = 'wasi:keyvalue'\n";

#[tokio::test]
async fn the_tests_of_a_source_folder_run_against_the_built_component() {
    let project = TestProject::new("first");
    project.write("src/Makefile", "test:\n\tcurl -s $$WATTLE_TEST_URL | grep first\n");
    let (passed, said) = test(&project, "").await;
    assert!(passed && said.contains("hello/hello got 1 call\n"), "{said}");

    project.edit("other");
    let (passed, said) = test(&project, "").await;
    assert!(!passed && said.contains("`make test` in src failed"), "{said}");

    project.break_build();
    let (passed, said) = test(&project, "").await;
    assert!(!passed && !said.contains("make test"), "{said}");
}

#[tokio::test]
async fn tests_get_a_wattle_although_its_file_was_replaced_during_the_build() {
    let project = project_with("ledger", "");
    let installed = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let program = installed.path().join("wattle");
    fs::hard_link(paths::wattle(), &program).unwrap();
    let build = format!("rm {0:?} && touch {0:?} && cp guest.wasm built.wasm", program.display());
    let component = format!("source = '.'\nbuild = '{build}'\nwasm = 'built.wasm'\n{WITH_STORE}");
    project.write("app.toml", format!("app = 'shop'\n[component.guest]\n{component}"));

    let mut command = Command::new(program);
    command.args(["test", "--", "sh", "-c", "wattle app ls >apps"]).current_dir(project.folder());
    let log = project.folder().join("test.log");
    let mut test = Process::start(command, &log);
    test.end(PATIENCE).await;
    let apps = fs::read_to_string(project.folder().join("apps")).unwrap_or_default();
    assert!(apps.contains("shop"), "{}", test.log());
}

#[tokio::test]
async fn tests_that_reach_no_component_fail_with_advice_that_works() {
    let subscription = "[[subscribe]]\ncomponent = 'guest'\nsubjects = ['notes.>']";
    let subscriber = project_with("ledger", &format!("{WITH_STORE}{subscription}"));
    for (project, arguments, why) in [
        (TestProject::new("first"), "", "no source folder has tests"),
        (subscriber, "-- wattle app ls", "no test reached a component"),
    ] {
        let (passed, said) = test(&project, arguments).await;
        assert!(!passed && said.contains(why), "{said}");
        let (passed, said) =
            test(&project, said.rsplit("wattle test ").next().unwrap().trim()).await;
        assert!(passed && said.contains("got 1 call\n"), "{said}");
    }
}

#[tokio::test]
async fn the_calls_of_a_timer_are_not_those_of_a_test() {
    let timer = "[[timer]]\ncomponent = 'guest'\nevery = '1s'";
    let project = project_with("diary", &format!("{WITH_STORE}{timer}"));
    // It waits for a new firing, but not through the `wattle` in its PATH.
    let script = "count() { \"$wattle\" store kv get shop/kept count --bucket diary 2>&1; }\n\
                  wattle=$1; for _ in 1 2; do seen=$(count); while [ \"$(count)\" = \"$seen\" ]; do sleep 0.1; done; done";
    project.write("wait.sh", script);
    let (passed, said) = test(&project, "-- sh wait.sh \"$0\"").await;
    assert!(!passed && said.contains("no test reached a component"), "{said}");
    assert!(said.contains("shop/guest got ") && !said.contains("got 0"), "{said}");
    let (passed, said) = test(&project, "-- wattle app call shop/guest entries").await;
    assert!(passed, "{said}");
}

#[tokio::test]
async fn a_failed_test_shows_the_failures_and_the_log_of_a_handler() {
    let project = project_with("streamer", "[[http]]\ncomponent = 'guest'");
    let (passed, said) = test(&project, "-- sh -c 'curl -fs $WATTLE_TEST_URL/error'").await;
    assert!(!passed && said.contains("the node saw 1 failure of shop/guest"), "{said}");
    let (_, log) = said.split_once("the end of the components' log:").expect(&said);
    assert!(log.contains("shop/guest"), "{said}");
}

#[tokio::test]
async fn an_interrupted_or_killed_run_leaves_no_process_and_no_folder() {
    // The subshell leaves an orphan, which no search for descendants finds.
    const TEST: &str = "(sleep 600 & echo $! >pid); echo READY; exec sleep 600";
    const BUILD: &str = "sleep 600 & echo $! >pid; echo READY; wait";
    for (is_building, is_killed) in [(false, false), (false, true), (true, true)] {
        let project = TestProject::new("first");
        project.write("run.sh", if is_building { BUILD } else { TEST });
        if is_building {
            project.write(
                "app.toml",
                "app = 'a'\ncomponent.a = { source = '.', build = 'sh run.sh' }",
            );
        }
        let mut test = start(&project, "-- sh run.sh");
        eventually("it runs", PATIENCE, async || holds(test.log().contains("READY"), test.log()))
            .await;
        let mut ids: Vec<String> = children_of(test.id()).iter().map(ToString::to_string).collect();
        ids.push(fs::read_to_string(project.folder().join("pid")).unwrap().trim().into());
        let running = || ids.iter().filter_map(|id| fs::read_link(format!("/proc/{id}/exe")).ok());
        assert!(running().count() >= 4, "the node, the watchdog, the script and its child");

        if is_killed {
            test.kill();
        } else {
            test.interrupt();
            assert!(!test.end(PATIENCE).await.success());
        }
        eventually("nothing is left", PATIENCE, async || {
            let folders = fs::read_dir(project.temporary()).unwrap().flatten();
            let left: Vec<_> = running().chain(folders.map(|entry| entry.path())).collect();
            holds(left.is_empty(), left)
        })
        .await;
    }
}

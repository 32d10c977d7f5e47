//! Tests the built component on a node. `wattle test` starts one, and leads `wattle` commands there.

use std::process::Command;
use std::time::Duration;
use std::{env, io, thread};

#[test]
fn logs_a_message_on_a_node() -> io::Result<()> {
    if env::var_os("WATTLE_TEST_URL").is_none() {
        eprintln!("skipped: run `wattle test`");
        return Ok(());
    }
    wattle(&["message", "publish", "notes.tea", "is ready", "--durable"])?;
    for _ in 0..100 {
        if wattle(&["logs", "{{name}}/handler"])?.contains("tea: is ready") {
            return Ok(());
        }
        thread::sleep(Duration::from_millis(100));
    }
    Err(io::Error::other("the message was not logged"))
}

/// Runs a command, and returns its output.
fn wattle(args: &[&str]) -> io::Result<String> {
    let output = Command::new("wattle").args(args).output()?;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into())
}

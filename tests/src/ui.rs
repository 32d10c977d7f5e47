//! `wattle ui`, as a process.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout};

use crate::TestNode;
use crate::wait::{PATIENCE, within};

/// The process that serves a node's dashboard.
#[derive(Debug)]
pub struct Ui {
    process: Child,
    printed: Lines<BufReader<ChildStdout>>,
}

impl Ui {
    /// Starts it, without a browser.
    pub fn start(node: &TestNode) -> Self {
        let mut command = node.command(["ui", "--print"]);
        let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let printed = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { process, printed }
    }

    /// The link that it prints next: at first, and whenever one has been used.
    pub async fn link(&mut self) -> String {
        let line = within("a link", PATIENCE, self.printed.next_line()).await.unwrap().unwrap();
        let link = line.split_whitespace().find(|word| word.starts_with("http://"));
        link.unwrap_or_else(|| panic!("there is no link in `{line}`")).to_owned()
    }

    /// Ends it as Ctrl-C does.
    pub async fn stop(mut self) {
        let id = Pid::from_raw(self.process.id().unwrap().try_into().unwrap());
        kill_process(id.unwrap(), Signal::INT).unwrap();
        assert!(
            within("the end of the page", PATIENCE, self.process.wait()).await.unwrap().success()
        );
    }
}

//! Headless Chromium, driven by the DevTools protocol over a pipe, so that no port is opened.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::network::Place;
use crate::wait::{PATIENCE, eventually, holds, within};
use crate::{command, paths};

/// The program's name, for `requirement::programs`.
pub const PROGRAM: &str = "chromium";

/// Timeout for a closed browser to exit.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A browser with one page.
#[derive(Debug)]
pub struct Browser {
    process: Child,
    commands: ChildStdin,
    answers: BufReader<ChildStdout>,
    /// The DevTools session id of the page.
    session: String,
    asked: u64,
    requests: Vec<String>,
    _profile: TempDir,
}

impl Browser {
    /// Starts an isolated browser.
    pub async fn start() -> Self {
        let profile = tempfile::tempdir().expect("there is a folder for temporary files");
        Self::start_with(Command::new("sh"), profile).await
    }

    /// Starts an isolated browser in `place`, whose user has installed the certificate `root` with `certutil`.
    pub async fn start_at(place: &Place, root: &Path) -> Self {
        let home = tempfile::tempdir().expect("there is a folder for temporary files");
        let database = home.path().join(".pki/nssdb");
        std::fs::create_dir_all(&database).expect("the folder may be written to");
        let mut install = Command::new("certutil");
        install.args(["-A", "-n", "root", "-t", "C,,", "-i"]).arg(root).arg("-d").arg(database);
        command::run(install).await.ok();

        let mut shell = Command::from(place.command(Path::new("sh")));
        shell.env("HOME", home.path());
        Self::start_with(shell, home).await
    }

    async fn start_with(mut command: Command, profile: TempDir) -> Self {
        // It reads commands from file descriptor 3, and writes responses to 4.
        command.args(["-c", "exec \"$@\" 3<&0 4>&1 </dev/null >/dev/null", "sh", PROGRAM]);
        command.args(["--headless", "--disable-gpu", "--disable-quic", "--no-first-run"]);
        command.args([
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
        ]);
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        if rustix::process::geteuid().is_root() {
            command.arg("--no-sandbox");
        }
        command.args(["--remote-debugging-pipe", "about:blank"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut process = command.kill_on_drop(true).spawn().expect("a shell can be started");
        let commands = process.stdin.take().expect("it is a pipe");
        let answers = BufReader::new(process.stdout.take().expect("it is a pipe"));
        let mut browser = Self {
            process,
            commands,
            answers,
            session: String::new(),
            asked: 0,
            requests: Vec::new(),
            _profile: profile,
        };
        let page = browser.ask("Target.createTarget", json!({ "url": "about:blank" })).await;
        let page = json!({ "targetId": page["targetId"], "flatten": true });
        let attached = browser.ask("Target.attachToTarget", page).await;
        browser.session = attached["sessionId"].as_str().expect("a session has a name").into();
        browser.ask("Network.enable", json!({})).await;
        browser
    }

    /// Opens `url`.
    pub async fn open(&mut self, url: &str) {
        let opened = self.ask("Page.navigate", json!({ "url": url })).await;
        assert!(opened["errorText"].is_null(), "{url}: {opened}");
    }

    /// Sets the viewport's width in pixels, and the `light` or `dark` colour scheme.
    pub async fn look(&mut self, width: u32, colours: &str) {
        let size =
            json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": width < 600 });
        self.ask("Emulation.setDeviceMetricsOverride", size).await;
        let features = json!([{ "name": "prefers-color-scheme", "value": colours }]);
        self.ask("Emulation.setEmulatedMedia", json!({ "features": features })).await;
    }

    /// The value of an expression in the page.
    pub async fn value(&mut self, expression: &str) -> Value {
        self.try_value(expression).await.unwrap_or_else(|error| panic!("{expression}: {error}"))
    }

    /// Like [`Self::value`], for a page that may be loading.
    pub async fn try_value(&mut self, expression: &str) -> Result<Value, String> {
        let question =
            json!({ "expression": expression, "returnByValue": true, "awaitPromise": true });
        let answer = self.try_ask("Runtime.evaluate", question).await?;
        holds(answer["exceptionDetails"].is_null(), &answer)?;
        Ok(answer["result"]["value"].clone())
    }

    /// Fills in the form that has this `action`, and clicks its button.
    pub async fn submit(&mut self, action: &str, fields: &[(&str, &str)]) {
        let script = format!(
            "{{ const form = document.querySelector('form[action=\"{action}\"]');
               for (const [name, value] of {}) form.elements.namedItem(name).value = value;
               form.querySelector('button').click(); }}",
            json!(fields)
        );
        self.value(&script).await;
    }

    /// Presses a key, such as `Enter`, for the element that has the focus.
    pub async fn press(&mut self, key: &str) {
        let text = if key == "Enter" { "\r" } else { key };
        let down = json!({ "type": "keyDown", "key": key, "text": text });
        self.ask("Input.dispatchKeyEvent", down).await;
        self.ask("Input.dispatchKeyEvent", json!({ "type": "keyUp", "key": key })).await;
    }

    /// Keeps the page from drawing until [`Self::release_frames`], as a busy machine does.
    pub async fn hold_frames(&mut self) {
        self.value(include_str!("browser/hold_frames.js")).await;
    }

    /// Lets the page draw again, and waits until it has.
    pub async fn release_frames(&mut self) {
        self.value("releaseFrames()").await;
    }

    /// Waits until an expression in the page has this value.
    pub async fn shows(&mut self, expression: &str, expected: impl Into<Value>) {
        self.shows_within(PATIENCE, expression, expected).await;
    }

    /// Like [`Self::shows`], for something that the product delays on purpose.
    pub async fn shows_within(
        &mut self,
        within: Duration,
        expression: &str,
        expected: impl Into<Value>,
    ) {
        let expected = expected.into();
        eventually(&format!("{expression} is {expected}"), within, async || {
            let value = self.value(expression).await;
            holds(value == expected, value)
        })
        .await;
    }

    /// Reloads the dashboard with a fake mesh of 200 nodes.
    pub async fn pretend_many_nodes(&mut self) {
        self.reload_with(include_str!("browser/many_nodes.js")).await;
        self.shows("document.querySelectorAll('.map .node').length", 200).await;
    }

    /// Reloads the dashboard with a fake mesh of an office and 1,000 shops.
    pub async fn pretend_many_sites(&mut self) {
        self.reload_with(include_str!("browser/many_sites.js")).await;
        self.shows("document.querySelector('.choices')?.lastChild.textContent", "All 1,001").await;
    }

    async fn reload_with(&mut self, script: &str) {
        self.ask("Page.enable", json!({})).await;
        self.ask("Page.addScriptToEvaluateOnNewDocument", json!({ "source": script })).await;
        self.value("location.hash = '#/'; document.body.replaceChildren()").await;
        self.ask("Page.reload", json!({})).await;
    }

    /// Saves a screenshot as `target/pictures/NAME.png`, for manual review.
    pub async fn picture(&mut self, name: &str) {
        let taken = self.ask("Page.captureScreenshot", json!({})).await;
        let picture = BASE64_STANDARD.decode(taken["data"].as_str().expect("it is text"));
        let folder = paths::in_repository("target/pictures");
        std::fs::create_dir_all(&folder).expect("the repository may be written to");
        let path = folder.join(name).with_extension("png");
        std::fs::write(path, picture.expect("it is Base64")).expect("the folder may be written to");
    }

    /// The URLs of all requests that its pages have made.
    pub fn requests(&self) -> &[String] {
        &self.requests
    }

    /// Closes the browser.
    pub async fn close(mut self) {
        self.ask("Browser.close", json!({})).await;
        within("the browser's end", CLOSE_TIMEOUT, self.process.wait()).await.expect("it ends");
    }

    async fn ask(&mut self, method: &str, parameters: Value) -> Value {
        self.try_ask(method, parameters).await.unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    async fn try_ask(&mut self, method: &str, parameters: Value) -> Result<Value, String> {
        self.asked += 1;
        let mut command = json!({ "id": self.asked, "method": method, "params": parameters });
        if !self.session.is_empty() && !method.starts_with("Browser.") {
            command["sessionId"] = json!(self.session);
        }
        let text = format!("{command}\0");
        self.commands.write_all(text.as_bytes()).await.expect("the browser reads its commands");
        loop {
            let mut answer = Vec::new();
            let read = self.answers.read_until(0, &mut answer);
            within(method, PATIENCE, read).await.expect("the browser answers");
            assert_eq!(answer.pop(), Some(0), "the browser has ended at {method}");
            let mut answer: Value = serde_json::from_slice(&answer).expect("it answers in JSON");
            if answer["method"] == "Network.requestWillBeSent" {
                let url = answer["params"]["request"]["url"].as_str();
                self.requests.extend(url.map(Into::into));
            }
            if answer["id"] == self.asked {
                holds(answer["error"].is_null(), &answer)?;
                return Ok(answer["result"].take());
            }
        }
    }
}

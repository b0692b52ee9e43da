//! Drives one tab of Chromium with the DevTools protocol, over a pipe.

use crate::support::tools;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

const WITHIN: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The browser resolves no name and no address except 127.0.0.1, so it contacts only the test's servers.
const FLAGS: [&str; 13] = [
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--remote-debugging-pipe",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--no-proxy-server",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-extensions",
    "--disable-sync",
    "--disable-crash-reporter",
];

pub(super) struct Chromium {
    child: Child,
    messages: Receiver<Value>,
    session: Option<Value>,
    last_id: u64,
    /// The URLs that the tab has requested.
    pub(super) requests: Vec<String>,
    /// Uncaught exceptions, and the warnings and errors on the console.
    pub(super) errors: Vec<String>,
    profile: tempfile::TempDir,
}

impl Chromium {
    pub(super) fn start() -> Self {
        let profile = tempfile::tempdir().unwrap();
        // Chromium reads commands from descriptor 3 and answers on descriptor 4.
        let mut child = Command::new("sh")
            .args(["-c", r#"exec "$@" 3<&0 4>&1 </dev/null >&2"#, "sh"])
            .arg(tools::program("chromium"))
            .args(FLAGS)
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .arg("about:blank")
            .envs(["HOME", "TMPDIR"].map(|name| (name, profile.path())))
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(std::fs::File::create(profile.path().join("stderr")).unwrap())
            .spawn()
            .unwrap();
        let (sender, messages) = channel();
        let received = BufReader::new(child.stdout.take().unwrap()).split(0).map_while(Result::ok);
        std::thread::spawn(move || {
            received
                .map(|bytes| serde_json::from_slice(&bytes).unwrap())
                .try_for_each(|message: Value| sender.send(message).ok())
        });
        let (requests, errors) = Default::default();
        let mut this = Self { child, messages, session: None, last_id: 0, requests, errors, profile };
        let target = this.call("Target.createTarget", json!({ "url": "about:blank" }))["targetId"].take();
        let mut attached = this.call("Target.attachToTarget", json!({ "targetId": target, "flatten": true }));
        this.session = Some(attached["sessionId"].take());
        for domain in ["Page", "Runtime", "Log", "Network"] {
            this.call(&format!("{domain}.enable"), json!({}));
        }
        this
    }

    pub(super) fn call(&mut self, method: &str, params: Value) -> Value {
        self.try_call(method, params).unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    fn try_call(&mut self, method: &str, params: Value) -> Result<Value, Value> {
        self.last_id += 1;
        let mut command = json!({ "id": self.last_id, "method": method });
        command["params"] = params;
        if let Some(session) = &self.session {
            command["sessionId"] = session.clone();
        }
        self.child.stdin.as_mut().unwrap().write_all(format!("{command}\0").as_bytes()).unwrap();
        loop {
            let mut message = self.messages.recv_timeout(WITHIN).unwrap_or_else(|why| {
                panic!(
                    "{method}: {why}\n{}",
                    std::fs::read_to_string(self.profile.path().join("stderr")).unwrap()
                )
            });
            if message["id"] == self.last_id {
                return if message["error"].is_null() { Ok(message["result"].take()) } else { Err(message) };
            }
            let params = &message["params"];
            match message["method"].as_str().unwrap_or_default() {
                "Network.requestWillBeSent" => {
                    self.requests.push(params["request"]["url"].as_str().unwrap().to_owned())
                }
                "Runtime.exceptionThrown" | "Runtime.consoleAPICalled" => {
                    self.errors.push(params.to_string())
                }
                "Log.entryAdded" if params["entry"]["level"] != "verbose" => {
                    self.errors.push(params.to_string())
                }
                _ => {}
            }
        }
    }

    pub(super) fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
    }

    pub(super) fn evaluate(&mut self, script: &str) -> Value {
        let mut result =
            self.call("Runtime.evaluate", json!({ "expression": script, "returnByValue": true }));
        assert!(result["exceptionDetails"].is_null(), "{script}: {result}");
        result["result"]["value"].take()
    }

    /// Waits until an element that matches `selector` contains `text`.
    pub(super) fn wait_for(&mut self, selector: &str, text: &str) {
        let (selector, text) = (json!(selector), json!(text));
        let script = format!(
            "Array.from(document.querySelectorAll({selector})).some((e) => e.textContent.includes({text}))"
        );
        let deadline = Instant::now() + WITHIN;
        // The call fails while the tab navigates.
        while !self
            .try_call("Runtime.evaluate", json!({ "expression": script }))
            .is_ok_and(|result| result["result"]["value"] == true)
        {
            let is_late = Instant::now() > deadline;
            assert!(
                !is_late,
                "no {selector} contains {text}: {} {:?}",
                self.evaluate("document.body.innerText"),
                self.errors
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until an error on the console contains `text`.
    pub(super) fn wait_for_error(&mut self, text: &str) {
        let deadline = Instant::now() + WITHIN;
        while !self.errors.iter().any(|error| error.contains(text)) {
            assert!(Instant::now() < deadline, "no error contains {text}: {:?}", self.errors);
            std::thread::sleep(POLL_INTERVAL);
            // Events are read while a call waits for its result.
            self.evaluate("0");
        }
    }

    /// Returns the role and the name of each node that a screen reader gets.
    pub(super) fn accessible(&mut self) -> Vec<(String, String)> {
        let tree = self.call("Accessibility.getFullAXTree", json!({}));
        let text = |node: &Value, key: &str| node[key]["value"].as_str().unwrap_or_default().to_owned();
        let nodes = tree["nodes"].as_array().unwrap().iter().filter(|node| node["ignored"] != true);
        nodes.map(|node| (text(node, "role"), text(node, "name"))).collect()
    }
}

impl Drop for Chromium {
    fn drop(&mut self) {
        // The group contains only the browser that this test started. It may have exited already.
        _ = rustix::process::kill_process_group(
            rustix::process::Pid::from_child(&self.child),
            rustix::process::Signal::KILL,
        );
        _ = self.child.wait();
    }
}

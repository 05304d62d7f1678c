//! Headless Chromium, driven over pipes with the Chrome DevTools Protocol.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use chaosrun_test_support::ScratchDir;
use serde_json::{Value, json};

/// The browser reads commands from descriptor 3 and answers on 4. `timeout` kills it if it hangs.
const START: &str = r#"exec timeout 900 chromium --headless=new --no-sandbox --disable-gpu --disable-dev-shm-usage \
    --remote-debugging-pipe --user-data-dir="$1" about:blank 3<&0 4>&1 </dev/null >/dev/null 2>&1"#;
/// The directory in which screenshots are saved for manual inspection.
const SCREENSHOTS: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/pictures");

/// A browser with one page.
pub struct Browser {
    process: Child,
    commands: ChildStdin,
    answers: BufReader<ChildStdout>,
    session: Value,
    number: u64,
    events: Vec<Value>,
    _profile: ScratchDir,
}

impl Browser {
    /// Starts Debian's Chromium with a window of this size.
    pub fn new(width: u32, height: u32) -> Self {
        let profile = ScratchDir::new();
        let mut start = Command::new("sh");
        start.args(["-c", START, "sh"]).arg(profile.path());
        let start = start.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = start.spawn().expect("start the shell");
        let mut browser = Self {
            commands: process.stdin.take().expect("the stream is piped"),
            answers: BufReader::new(process.stdout.take().expect("the stream is piped")),
            process,
            session: Value::Null,
            number: 0,
            events: Vec::new(),
            _profile: profile,
        };
        let page = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attached = json!({ "targetId": page["targetId"], "flatten": true });
        browser.session = browser.call("Target.attachToTarget", attached)["sessionId"].take();
        for domain in ["Page", "Runtime", "Log", "Network"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser.resize(width, height);
        browser
    }

    pub fn resize(&mut self, width: u32, height: u32) {
        let size = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600 });
        self.call("Emulation.setDeviceMetricsOverride", size);
    }

    /// Emulates the preferred color scheme `dark` or `light`.
    pub fn prefer(&mut self, scheme: &str) {
        let feature = json!({ "name": "prefers-color-scheme", "value": scheme });
        self.call(
            "Emulation.setEmulatedMedia",
            json!({ "features": [feature] }),
        );
    }

    /// Calls a protocol method and returns its result.
    pub fn call(&mut self, method: &str, params: Value) -> Value {
        self.number += 1;
        let mut command = json!({ "id": self.number, "method": method, "params": params });
        if !self.session.is_null() {
            command["sessionId"] = self.session.clone();
        }
        let command = command.to_string() + "\0";
        let sent = self.commands.write_all(command.as_bytes());
        sent.expect("`chromium` exited; install Debian's package");
        loop {
            let mut answer = self.answer();
            if answer["id"] == self.number {
                assert!(answer["error"].is_null(), "{method}: {}", answer["error"]);
                return answer["result"].take();
            }
            self.events.push(answer);
        }
    }

    fn answer(&mut self) -> Value {
        let mut answer = Vec::new();
        let read = self.answers.read_until(0, &mut answer);
        read.expect("read from the browser");
        assert_eq!(
            answer.pop(),
            Some(0),
            "`chromium` exited; install Debian's package"
        );
        serde_json::from_slice(&answer).expect("the browser sends JSON")
    }

    /// Opens a page and waits until it has loaded.
    pub fn open(&mut self, url: &str) {
        self.events.clear();
        let opened = self.call("Page.navigate", json!({ "url": url }));
        assert!(opened["errorText"].is_null(), "{url}: {opened}");
        while !self
            .events
            .iter()
            .any(|event| event["method"] == "Page.loadEventFired")
        {
            let event = self.answer();
            self.events.push(event);
        }
    }

    /// Runs `script` in the page as the body of an async function, and returns its value.
    pub fn run(&mut self, script: &str) -> Value {
        let script = json!({
            "expression": format!("(async () => {{ {script} }})()"),
            "awaitPromise": true,
            "returnByValue": true,
            "userGesture": true,
        });
        let mut result = self.call("Runtime.evaluate", script);
        let failed = &result["exceptionDetails"];
        assert!(failed.is_null(), "{failed:#}");
        result["result"]["value"].take()
    }

    /// Waits until an expression is true in the page.
    pub fn wait(&mut self, expression: &str) {
        for _ in 0..3000 {
            if self.run(&format!("return Boolean({expression})")) == true {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("still false after five minutes: {expression}");
    }

    /// Asserts that the elements, or at least their top 100 pixels, are visible without scrolling.
    #[track_caller]
    pub fn assert_on_first_screen(&mut self, selectors: &[&str]) {
        let hidden = self.run(&format!(
            "return {}.filter((selector) => {{
                const box = document.querySelector(selector)?.getBoundingClientRect();
                return !box?.height || scrollY + box.top + Math.min(box.height, 100) > innerHeight;
            }})",
            json!(selectors)
        ));
        assert_eq!(
            hidden,
            json!([]),
            "at width {}",
            self.run("return innerWidth")
        );
    }

    /// Presses a key on the focused element.
    pub fn press(&mut self, key: &str) {
        let text = (key.chars().count() == 1).then_some(key);
        for kind in ["keyDown", "keyUp"] {
            let mut event = json!({ "type": kind, "key": key });
            if let (Some(text), "keyDown") = (text, kind) {
                event["text"] = text.into();
            }
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// Saves a screenshot of the whole page.
    pub fn screenshot(&mut self, name: &str) {
        let how = json!({ "captureBeyondViewport": true });
        let screenshot = self.call("Page.captureScreenshot", how);
        fs::create_dir_all(SCREENSHOTS).expect("create a directory");
        let encoded = screenshot["data"]
            .as_str()
            .expect("the screenshot is a string");
        let path = Path::new(SCREENSHOTS).join(format!("{name}.png"));
        let mut decode = Command::new("base64");
        let file = fs::File::create(path).expect("create the file");
        let decode = decode.arg("-d").stdin(Stdio::piped()).stdout(file);
        let mut decode = decode.spawn().expect("start base64");
        let input = decode
            .stdin
            .take()
            .expect("the stream is piped")
            .write_all(encoded.as_bytes());
        input.expect("write to base64");
        assert!(decode.wait().expect("wait for the child").success());
    }

    /// Returns the errors, exceptions and requests to URLs outside `own` since the page was opened.
    pub fn errors(&mut self, own: &str) -> Vec<String> {
        // Pending events are delivered before the reply to this call.
        self.run("await new Promise((done) => setTimeout(done, 50))");
        let error = |event: &Value| {
            let params = &event["params"];
            match event["method"].as_str()? {
                "Runtime.exceptionThrown" => Some(params["exceptionDetails"].to_string()),
                "Log.entryAdded" if params["entry"]["level"] == "error" => {
                    Some(params["entry"].to_string())
                }
                "Runtime.consoleAPICalled" if params["type"] == "error" => {
                    Some(params["args"].to_string())
                }
                "Network.requestWillBeSent" => {
                    let url = params["request"]["url"].as_str()?;
                    let known = url.starts_with(own)
                        || url.starts_with("data:")
                        || url.starts_with("blob:");
                    (!known).then(|| format!("requested {url}"))
                }
                _ => None,
            }
        };
        self.events.iter().filter_map(error).collect()
    }

    /// Returns the accessibility violations that axe-core finds.
    pub fn accessibility_violations(&mut self, axe: &str) -> Vec<String> {
        self.call("Runtime.evaluate", json!({ "expression": axe }));
        let found = self.run("return (await axe.run()).violations");
        let violation = |one: &Value| {
            let elements = one["nodes"].as_array().into_iter().flatten().take(3);
            let elements: Vec<String> = elements
                .map(|element| format!("{} {}", element["target"], element["failureSummary"]))
                .collect();
            format!("{}: {}: {elements:?}", one["id"], one["help"])
        };
        found
            .as_array()
            .expect("a JSON array")
            .iter()
            .map(violation)
            .collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // `timeout` forwards the signal to all of the browser's processes.
        let _ = Command::new("kill")
            .arg(self.process.id().to_string())
            .status();
        let _ = self.process.wait();
    }
}

/// Returns the `file://` URL of a path.
pub fn address(path: &Path) -> String {
    let path: PathBuf = path.canonicalize().expect("the path exists");
    format!("file://{}", path.display())
}

//! A headless Chromium, which tests drive with the DevTools protocol over a pipe.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::needs::Need;
use crate::support::{DEADLINE, end, own_run_id, remember, wait_for};

/// Starts Chromium so that it reads messages from stdin and writes them to stdout. It expects its pipes at the
/// descriptors 3 and 4.
const START: &str = r#"exec chromium --headless --no-sandbox --disable-gpu --disable-dev-shm-usage --no-first-run \
    --remote-debugging-pipe --user-data-dir="$0" about:blank 3<&0 4>&1 </dev/null >/dev/null 2>&1"#;

/// What a confirmed dialog does: "closed", "waiting" for its request, or the problem that it shows.
const DIALOG_STATE: &str = "(() => {
    const dialog = document.querySelector('dialog[open]');
    if (!dialog) return 'closed';
    return dialog.querySelector('.buttons :disabled') ? 'waiting' : dialog.querySelector('form > .problem').textContent;
})()";

/// Chromium cancels its requests with this error whenever a network device of the machine changes, as one does for each
/// container of another test.
const NETWORK_CHANGED: &str = "net::ERR_NETWORK_CHANGED";

/// A browser with one page. Dropping it ends the browser.
pub(crate) struct Browser {
    child: Child,
    input: ChildStdin,
    messages: mpsc::Receiver<Value>,
    session: Option<String>,
    last_call: u64,
    last_write: LastWrite,
    // Removed after the browser has ended.
    _profile: TempDir,
}

/// The page's last request with another method than GET.
#[derive(Default)]
struct LastWrite {
    id: Value,
    /// Why it got no answer.
    error: Value,
}

impl LastWrite {
    /// Takes an event of the DevTools protocol.
    fn follow(&mut self, event: &Value) {
        let (id, details) = (&event["params"]["requestId"], &event["params"]);
        if event["method"] == "Network.requestWillBeSent" && details["request"]["method"] != "GET" {
            *self = Self { id: id.clone(), error: Value::Null };
        } else if event["method"] == "Network.loadingFailed" && *id == self.id {
            self.error = details["errorText"].clone();
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        end(&mut self.child);
    }
}

impl Browser {
    /// Opens an address. `None` if this machine has no Chromium.
    pub(crate) fn open(url: &str) -> Option<Self> {
        if !Need::Browser.check_programs(&["chromium"]) {
            return None;
        }
        let profile = tempfile::tempdir().expect("a directory");
        let mut child = Command::new("sh")
            .args(["-c", START])
            .arg(profile.path())
            .env("MESITA_RUN_ID", own_run_id())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("chromium starts");
        let (sender, messages) = mpsc::channel();
        let output = BufReader::new(child.stdout.take().expect("piped"));
        std::thread::spawn(move || {
            for message in output.split(0).map_while(Result::ok) {
                // The test may have dropped the receiver.
                let _ = sender.send(serde_json::from_slice(&message).expect("a JSON message"));
            }
        });
        let input = child.stdin.take().expect("piped");
        let last_write = LastWrite::default();
        let mut browser =
            Self { child, input, messages, session: None, last_call: 0, last_write, _profile: profile };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        browser.session =
            browser.call("Target.attachToTarget", attach)["sessionId"].as_str().map(str::to_owned);
        browser.call("Network.enable", json!({}));
        wait_for("the scripts of the page", || browser.load(url).then_some(()));
        Some(browser)
    }

    /// Loads a page anew, and returns whether its scripts have arrived in spite of [`NETWORK_CHANGED`].
    pub(crate) fn load(&mut self, url: &str) -> bool {
        self.go_to("about:blank");
        if self.call("Page.navigate", json!({ "url": url }))["errorText"] == NETWORK_CHANGED {
            return false;
        }
        // A module runs only once, and a second import has the outcome of the first.
        let imports = "new Promise((done) => document.readyState === 'loading' ? addEventListener('DOMContentLoaded', done) : done())
            .then(() => Promise.all([...document.querySelectorAll('script[type=module][src]')].map((one) => import(one.src))))
            .then(() => true, () => false)";
        self.evaluate(imports) == true
    }

    /// Makes a call of the DevTools protocol, and returns its result.
    fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.last_call += 1;
        let mut message = json!({ "id": self.last_call, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            message["sessionId"] = json!(session);
        }
        self.input.write_all(format!("{message}\0").as_bytes()).expect("chromium runs");
        loop {
            let mut answer = self.messages.recv_timeout(DEADLINE).expect("an answer of chromium in time");
            // Events have no id.
            if answer["id"] == self.last_call {
                assert!(answer["error"].is_null(), "{method}: {answer}");
                return answer["result"].take();
            }
            self.last_write.follow(&answer);
        }
    }

    /// Opens another address.
    pub(crate) fn go_to(&mut self, url: &str) {
        let outcome = self.call("Page.navigate", json!({ "url": url }));
        assert!(outcome["errorText"].is_null(), "{url}: {outcome}");
    }

    /// The value of a JavaScript expression in the page. Waits for a promise.
    pub(crate) fn evaluate(&mut self, expression: &str) -> Value {
        let parameters = json!({ "expression": expression, "awaitPromise": true, "returnByValue": true });
        let mut outcome = self.call("Runtime.evaluate", parameters);
        assert!(outcome["exceptionDetails"].is_null(), "{expression}: {outcome}");
        outcome["result"]["value"].take()
    }

    /// The text that a person sees in the page.
    pub(crate) fn text(&mut self) -> String {
        let text = self.evaluate("document.body?.innerText ?? ''");
        let text = text.as_str().unwrap_or_default();
        remember("the page", text.as_bytes());
        text.to_owned()
    }

    /// Waits until the page shows all of these texts.
    pub(crate) fn wait_for_text(&mut self, wanted: &[&str]) {
        wait_for(&format!("{wanted:?} in the page"), || {
            let text = self.text();
            wanted.iter().all(|wanted| text.contains(wanted)).then_some(())
        });
    }

    /// Confirms the open dialog, and waits until it has closed. After [`NETWORK_CHANGED`] it confirms again. Any other
    /// problem fails the test.
    pub(crate) fn confirm(&mut self) {
        let submit = "document.querySelector('dialog form').requestSubmit()";
        self.evaluate(submit);
        wait_for("the dialog to close", || match self.evaluate(DIALOG_STATE).as_str() {
            Some("closed") => Some(()),
            Some("waiting") => None,
            Some("the cluster is not responding") if self.last_write.error == NETWORK_CHANGED => {
                self.evaluate(submit);
                None
            }
            problem => {
                panic!("the dialog says {problem:?}; the request's error is {}", self.last_write.error)
            }
        });
    }

    /// Clicks the first button or link with this text, as soon as there is one.
    pub(crate) fn click(&mut self, text: &str) {
        let find = format!(
            "(() => {{ const found = [...document.querySelectorAll('button, a')].find((one) => one.textContent === {}); found?.click(); return Boolean(found); }})()",
            json!(text)
        );
        wait_for(&format!("a button or link {text:?}"), || (self.evaluate(&find) == true).then_some(()));
    }
}

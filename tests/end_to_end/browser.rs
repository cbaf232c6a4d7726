//! A real Chromium, driven through its DevTools protocol on a pipe.

use std::cell::{Cell, RefCell};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use base64::Engine;
use harness::lab::TIMEOUT;
use quorate_demo::topology::{PEERS, spawn};
use serde_json::{Value, json};

/// It trusts only the keys of the certificates that follow its profile `$1`. As root it runs only without its sandbox.
const START: &str = "profile=$1; shift; keys=$(for file; do openssl x509 -in \"$file\" -pubkey -noout \
    | openssl pkey -pubin -outform der | openssl dgst -sha256 -binary | base64; done | paste -sd,)
    exec chromium --headless --no-sandbox --disable-gpu --disable-dev-shm-usage --no-proxy-server --no-first-run \
    --disable-background-networking --no-startup-window --user-data-dir=\"$profile\" --ignore-certificate-errors-spki-list=\"$keys\" \
    --remote-debugging-pipe 3<&0 4>&1 </dev/null >/dev/null 2>&1";

/// On the network between the nodes.
pub struct Browser {
    process: Child,
    messages: Receiver<Value>,
    calls: Cell<u64>,
    /// What scripts threw and nobody caught.
    pub exceptions: RefCell<Vec<String>>,
    _profile: tempfile::TempDir,
}

/// One person's window.
pub struct Page<'a> {
    browser: &'a Browser,
    session: Value,
}

impl Browser {
    pub fn start(certificates: &[impl AsRef<Path>]) -> Browser {
        let profile = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", START, "sh"]).arg(profile.path());
        command.args(certificates.iter().map(AsRef::as_ref));
        let mut process = spawn(PEERS, command.stdin(Stdio::piped()).stdout(Stdio::piped())).unwrap();
        let (output, (to, messages)) = (BufReader::new(process.stdout.take().unwrap()), channel());
        let mut parsed = output
            .split(0)
            .map_while(|bytes| serde_json::from_slice(&bytes.ok()?).ok());
        std::thread::spawn(move || parsed.try_for_each(|message| to.send(message)));
        Browser {
            process,
            messages,
            calls: Cell::new(0),
            exceptions: RefCell::default(),
            _profile: profile,
        }
    }

    pub fn open(&self, url: &str) -> Page<'_> {
        let call = |method, params| self.call(json!({ "method": method, "params": params }));
        let target = call(
            "Target.createTarget",
            json!({ "url": "about:blank", "newWindow": true }),
        );
        let session = call(
            "Target.attachToTarget",
            json!({ "targetId": target["targetId"], "flatten": true }),
        );
        let page = Page {
            browser: self,
            session: session["sessionId"].clone(),
        };
        let size = json!({ "width": 1400, "height": 920, "deviceScaleFactor": 1, "mobile": false });
        page.call("Emulation.setDeviceMetricsOverride", size);
        page.call("Emulation.setFocusEmulationEnabled", json!({ "enabled": true }));
        page.call("Runtime.enable", json!({}));
        let loaded = page.call("Page.navigate", json!({ "url": url }));
        assert!(loaded["errorText"].is_null(), "{url}: {loaded}");
        page
    }

    /// Null if it fails, as it does while a page loads.
    fn call(&self, call: Value) -> Value {
        self.answer(call)["result"].take()
    }

    /// The whole answer, which says why a call has failed.
    fn answer(&self, mut call: Value) -> Value {
        call["id"] = self.calls.replace(self.calls.get() + 1).into();
        let mut pipe = self.process.stdin.as_ref().unwrap();
        pipe.write_all(format!("{call}\0").as_bytes()).unwrap();
        loop {
            let message = self.messages.recv_timeout(TIMEOUT);
            let message = message.unwrap_or_else(|error| panic!("Chromium (tests/install test-all), {call}: {error}"));
            if message["id"] == call["id"] {
                return message;
            }
            if message["method"] == "Runtime.exceptionThrown" {
                self.exceptions.borrow_mut().push(message["params"].to_string());
            }
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // It ends with its pipe, and takes its other processes with it.
        drop(self.process.stdin.take());
        while self.messages.recv_timeout(Duration::from_secs(5)).is_ok() {}
        let _ = self.process.kill(); // ended already: as wanted
        let _ = self.process.wait();
    }
}

impl Page<'_> {
    pub fn call(&self, method: &str, params: Value) -> Value {
        self.browser
            .call(json!({ "method": method, "params": params, "sessionId": self.session }))
    }

    /// The value of a JavaScript expression; `$` finds an element.
    pub fn value(&self, expression: &str) -> Value {
        let params = json!({ "expression": expression, "returnByValue": true, "includeCommandLineAPI": true });
        self.call("Runtime.evaluate", params)["result"]["value"].clone()
    }

    pub fn text(&self, selector: &str) -> String {
        let text = self.value(&format!(
            "$({selector:?}).checkVisibility() && $({selector:?}).innerText"
        ));
        text.as_str().unwrap_or_default().replace('\u{a0}', " ")
    }

    pub fn wait_for(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let start = Instant::now();
        while !condition() {
            if start.elapsed() > TIMEOUT {
                self.photograph("failure");
                let expression = "[$('body').checkVisibility(), $('body').innerText].join()";
                let params = json!({ "expression": expression, "includeCommandLineAPI": true });
                let call = json!({ "method": "Runtime.evaluate", "params": params, "sessionId": self.session });
                let (page, exceptions) = (self.browser.answer(call), &self.browser.exceptions);
                panic!("waited for {what}\nthe page: {page}\n{exceptions:?}");
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    pub fn shows(&self, selector: &str, text: &str) {
        self.wait_for(&format!("{text:?} in {selector}"), || {
            self.text(selector).contains(text)
        });
    }

    /// Presses and releases keys: small letters, digits, space and Enter.
    pub fn type_in(&self, text: &str) {
        for character in text.chars() {
            let upper = character.to_ascii_uppercase();
            let code = match character {
                '\r' => "Enter".to_owned(),
                ' ' => "Space".to_owned(),
                '0'..='9' => format!("Digit{character}"),
                _ => format!("Key{upper}"),
            };
            let key = if character == '\r' {
                code.clone()
            } else {
                character.into()
            };
            for kind in ["keyDown", "keyUp"] {
                let number = u32::from(upper);
                let event = json!({ "type": kind, "code": code, "key": key, "text": character, "windowsVirtualKeyCode": number });
                self.call("Input.dispatchKeyEvent", event);
            }
        }
    }

    /// Pastes a line, and presses Enter.
    pub fn enter(&self, line: &str) {
        self.call("Input.insertText", json!({ "text": line }));
        self.type_in("\r");
    }

    /// Clicks into an element, at these parts of its width and height.
    pub fn click(&self, selector: &str, across: f64, down: f64) {
        self.value(&format!("$({selector:?}).scrollIntoView({{ block: 'nearest' }})"));
        let at = self.value(&format!(
            "(box => [box.x + box.width * {across}, box.y + box.height * {down}])($({selector:?}).getBoundingClientRect())"
        ));
        for (kind, buttons) in [("mousePressed", 1), ("mouseReleased", 0)] {
            let event =
                json!({ "type": kind, "x": at[0], "y": at[1], "button": "left", "buttons": buttons, "clickCount": 1 });
            self.call("Input.dispatchMouseEvent", event);
        }
    }

    /// Saves a screenshot, if `QUORATE_SCREENSHOTS` names a folder.
    pub fn photograph(&self, name: &str) {
        let Some(folder) = std::env::var_os("QUORATE_SCREENSHOTS") else {
            return;
        };
        let shot = self.call("Page.captureScreenshot", json!({}));
        let png = base64::engine::general_purpose::STANDARD.decode(shot["data"].as_str().unwrap());
        std::fs::write(Path::new(&folder).join(format!("{name}.png")), png.unwrap()).unwrap();
    }
}

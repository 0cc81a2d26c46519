//! A browser that is driven as a reader would use it: real clicks and keys, which are counted, over Chromium's pipe for
//! debuggers.

use base64::Engine as _;
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// Timeout of a request to the browser.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of looks at what a page should show by itself, 20 ms apart.
const ROUNDS_MAX: usize = 3000;
/// The bit of this key among the modifiers of an input event.
const CTRL: u8 = 2;

pub struct Browser {
    child: Child,
    commands: ChildStdin,
    answers: Receiver<Value>,
    session: String,
    next: u64,
    /// Clicks since the last [`Browser::open`].
    pub clicks: usize,
    /// The messages of the console.
    pub messages: Vec<String>,
    profile: PathBuf,
}

/// The browser of this machine, if it has one.
fn program() -> Option<PathBuf> {
    let paths = std::env::var_os("PATH")?;
    let names = ["chromium", "chromium-browser", "google-chrome"];
    std::env::split_paths(&paths).flat_map(|dir| names.map(|name| dir.join(name))).find(|path| path.is_file())
}

impl Browser {
    pub fn start(profile: &Path) -> Self {
        let program = program().expect("Chromium must be on PATH");
        let is_root = std::fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0);
        // The browser reads orders at 3 and answers at 4.
        let mut command = Command::new("sh");
        command.args(["-c", "exec \"$0\" \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1"]);
        if is_root {
            // The browser would raise its priority, and take the CPU from the agents of all other tests.
            command.args(["setpriv", "--bounding-set=-sys_nice", "--inh-caps=-sys_nice"]);
        }
        command.arg(program).args([
            "--headless=new",
            "--remote-debugging-pipe",
            "--disable-gpu",
            "--disable-quic",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            // The pages of the address bar take more than a second of CPU time to load.
            "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,PreloadTopChromeWebUI",
            "--disable-dev-shm-usage",
            "--no-proxy-server",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*",
            "--lang=en",
        ]);
        command.arg(format!("--user-data-dir={}", profile.display()));
        if is_root {
            // It does not start as root otherwise.
            command.arg("--no-sandbox");
        }
        let mut child = command.arg("about:blank").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let commands = child.stdin.take().unwrap();
        let mut pipe = child.stdout.take().unwrap();
        let (sender, answers) = channel();
        std::thread::spawn(move || {
            let mut held = Vec::new();
            let mut piece = vec![0; 1 << 16];
            while let Ok(length @ 1..) = pipe.read(&mut piece) {
                held.extend_from_slice(&piece[..length]);
                while let Some(end) = held.iter().position(|byte| *byte == 0) {
                    let message: Vec<u8> = held.drain(..=end).collect();
                    let _ = sender.send(serde_json::from_slice(&message[..end]).unwrap());
                }
            }
        });
        let session = String::new();
        let profile = profile.to_owned();
        let mut browser = Self { child, commands, answers, session, next: 0, clicks: 0, messages: Vec::new(), profile };
        let page = browser.command("Target.createTarget", json!({"url": "about:blank"}));
        browser.attach(&page["targetId"]);
        browser
    }

    /// Makes this tab the visible one, and the one that is driven.
    fn attach(&mut self, target: &Value) {
        self.session.clear();
        let attached = self.command("Target.attachToTarget", json!({"targetId": target, "flatten": true}));
        attached["sessionId"].as_str().unwrap().clone_into(&mut self.session);
        for method in ["Runtime.enable", "Log.enable", "Page.enable", "Page.bringToFront"] {
            self.command(method, json!({}));
        }
    }

    fn command(&mut self, method: &str, params: Value) -> Value {
        let answer = self.try_command(method, params);
        assert!(answer["error"].is_null(), "{method}: {answer}");
        answer["result"].clone()
    }

    fn try_command(&mut self, method: &str, params: Value) -> Value {
        self.next += 1;
        let mut command = json!({"id": self.next, "method": method, "params": params});
        if !self.session.is_empty() {
            command["sessionId"] = self.session.as_str().into();
        }
        self.commands.write_all(format!("{command}\0").as_bytes()).unwrap();
        loop {
            let answer = self.answers.recv_timeout(TIMEOUT).unwrap_or_else(|_| panic!("no answer to {method}"));
            if answer["id"] == self.next {
                return answer;
            }
            self.record_event(&answer);
        }
    }

    fn record_event(&mut self, event: &Value) {
        let params = &event["params"];
        self.messages.extend(match event["method"].as_str() {
            Some("Runtime.consoleAPICalled") => Some(params["args"].to_string()),
            Some("Runtime.exceptionThrown") => Some(params["exceptionDetails"].to_string()),
            Some("Log.entryAdded") => Some(params["entry"].to_string()),
            Some("Page.javascriptDialogOpening") => panic!("a dialog blocks the page: {params}"),
            _ => None,
        });
    }

    /// Sets the size of the window in pixels, and its color scheme.
    pub fn set_viewport(&mut self, (width, height): (u32, u32), dark: bool) {
        let size = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 500});
        self.command("Emulation.setDeviceMetricsOverride", size);
        let scheme = json!({"name": "prefers-color-scheme", "value": if dark { "dark" } else { "light" }});
        self.command("Emulation.setEmulatedMedia", json!({"features": [scheme]}));
    }

    /// Opens an address, as if it was typed.
    pub fn open(&mut self, url: &str) {
        self.clicks = 0;
        self.value("window.left = true");
        self.command("Page.navigate", json!({"url": url}));
        self.until("!window.left && document.readyState === 'complete'");
    }

    /// Runs a script in every page that is opened from now on, before the page's own.
    pub fn inject(&mut self, script: &str) {
        self.command("Page.addScriptToEvaluateOnNewDocument", json!({"source": script}));
    }

    /// The value of an expression of the page.
    pub fn value(&mut self, expression: &str) -> Value {
        let params = json!({"expression": expression, "returnByValue": true, "awaitPromise": true});
        let answer = self.command("Runtime.evaluate", params);
        assert!(answer["exceptionDetails"].is_null(), "{expression}: {answer}");
        answer["result"]["value"].clone()
    }

    /// Waits until an expression is true. A look may fail meanwhile: an element is not there yet, or the page is being replaced.
    pub fn until(&mut self, expression: &str) {
        let look = format!("new Promise(done => setTimeout(done, 20)).then(() => !!({expression})).catch(() => false)");
        for _ in 0..ROUNDS_MAX {
            let answer = self.try_command("Runtime.evaluate", json!({"expression": look, "awaitPromise": true}));
            if answer["result"]["result"]["value"] == true {
                return;
            }
        }
        let shown = self.value("document.body?.innerText");
        panic!("{expression} did not come true; the page shows {shown}, the console {:?}", self.messages);
    }

    /// Waits until the page shows a text.
    pub fn shows(&mut self, text: &str) {
        self.until(&format!("document.body?.innerText.includes({})", Value::from(text)));
    }

    /// Clicks on the first link or button that has this text, once it can be used.
    pub fn click(&mut self, text: &str) {
        self.click_with(text, 0);
    }

    /// Clicks on a button and on its confirmation. That expires after a few seconds, so the page's date stands still
    /// meanwhile.
    pub fn confirm(&mut self, label: &str, confirmation: &str) {
        self.value("window.realNow = Date.now; (now => { Date.now = () => now; })(Date.now())");
        self.click(label);
        self.click(confirmation);
        self.value("Date.now = window.realNow ?? Date.now; 0");
    }

    /// Clicks on a link with Ctrl, and continues in the tab that opens.
    pub fn click_into_new_tab(&mut self, text: &str) {
        let before = self.tabs();
        self.click_with(text, CTRL);
        let opened = (0..ROUNDS_MAX).find_map(|_| {
            self.until("true");
            self.tabs().into_iter().find(|tab| !before.contains(tab))
        });
        self.attach(&opened.unwrap());
    }

    fn tabs(&mut self) -> Vec<Value> {
        let targets = self.command("Target.getTargets", json!({"filter": [{"type": "page"}]}));
        targets["targetInfos"].as_array().unwrap().iter().map(|target| target["targetId"].clone()).collect()
    }

    fn click_with(&mut self, text: &str, modifiers: u8) {
        let found = format!(
            "[...document.querySelectorAll('a, button:enabled')].find(e => e.textContent.trim().startsWith({}) && e.offsetParent)",
            Value::from(text)
        );
        (0..ROUNDS_MAX).find(|_| self.try_click(&found, modifiers)).unwrap_or_else(|| panic!("{text} is covered"));
        self.clicks += 1;
        // Away again, as rows do not move under a pointer.
        self.command("Input.dispatchMouseEvent", json!({"type": "mouseMoved", "x": 1, "y": 1}));
    }

    /// Whether a click has reached the element that an expression finds. An update of the page can move it at any time,
    /// so a click that lands elsewhere is cancelled.
    fn try_click(&mut self, found: &str, modifiers: u8) -> bool {
        self.until(&format!("window.aim = {found}"));
        let place = self.value(&format!(
            "window.missed = true;
            window.guard?.abort();
            window.guard = new AbortController();
            addEventListener('click', event => {{
                missed = !{found}?.contains(event.target);
                if (missed) {{ event.preventDefault(); event.stopImmediatePropagation(); }}
            }}, {{ capture: true, once: true, signal: guard.signal }});
            aim.scrollIntoView({{ block: 'center' }});
            (b => [b.x + b.width / 2, b.y + b.height / 2])(aim.getBoundingClientRect())"
        ));
        self.command("Input.dispatchMouseEvent", json!({"type": "mouseMoved", "x": place[0], "y": place[1]}));
        for kind in ["mousePressed", "mouseReleased"] {
            let mut event = json!({"type": kind, "x": place[0], "y": place[1], "button": "left", "clickCount": 1});
            event["modifiers"] = modifiers.into();
            self.command("Input.dispatchMouseEvent", event);
        }
        // This fails if the click is loading another page.
        let missed = self.try_command("Runtime.evaluate", json!({"expression": "window.missed"}));
        missed["result"]["result"]["value"] != true
    }

    /// Presses a key: a character, or `Enter`; with Ctrl if it begins with `Ctrl `.
    pub fn press(&mut self, key: &str) {
        let (modifiers, key) = key.strip_prefix("Ctrl ").map_or((0, key), |key| (CTRL, key));
        let code = match key {
            "Enter" => 13,
            "Escape" => 27,
            _ => 0,
        };
        let text = match key {
            "Enter" => "\r",
            "Escape" => "",
            key => key,
        };
        let mut event = json!({"type": "keyDown", "key": key, "modifiers": modifiers, "windowsVirtualKeyCode": code});
        if modifiers == 0 && !text.is_empty() {
            event["text"] = text.into();
        }
        self.command("Input.dispatchKeyEvent", event);
        self.command("Input.dispatchKeyEvent", json!({"type": "keyUp", "key": key, "modifiers": modifiers}));
    }

    pub fn write(&mut self, text: &str) {
        text.chars().for_each(|letter| self.press(&letter.to_string()));
    }

    /// Replaces the text of the last field that matches a CSS selector.
    pub fn fill(&mut self, selector: &str, text: &str) {
        let field = format!("[...document.querySelectorAll({})].at(-1)", Value::from(selector));
        self.until(&format!("(field => (field.focus(), field.select(), document.activeElement === field))({field})"));
        self.command("Input.insertText", json!({"text": text}));
    }

    /// Chooses a file in the page's file field.
    pub fn upload(&mut self, path: &Path) {
        let field = self.command("Runtime.evaluate", json!({"expression": "document.querySelector('[type=file]')"}));
        self.command("DOM.setFileInputFiles", json!({"objectId": field["result"]["objectId"], "files": [path]}));
    }

    pub fn download_into(&mut self, directory: &Path) {
        self.command("Browser.setDownloadBehavior", json!({"behavior": "allow", "downloadPath": directory}));
    }

    /// The browser does not know the CA of a test's cluster.
    pub fn accept_any_certificate(&mut self) {
        self.command("Security.setIgnoreCertificateErrors", json!({"ignore": true}));
    }

    /// Saves a screenshot, for people to look at.
    pub fn screenshot(&mut self, path: &Path) {
        let picture = self.command("Page.captureScreenshot", json!({"format": "png"}));
        let bytes = base64::engine::general_purpose::STANDARD.decode(picture["data"].as_str().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.profile);
    }
}

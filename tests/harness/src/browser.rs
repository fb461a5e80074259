//! A headless Chromium of the distribution, driven over `WebDriver` (a W3C recommendation): opens pages, presses keys, reads their
//! text, takes pictures. Pictures go to `target/screenshots/`, for people.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::Process;
use crate::{http, port, programs, wait};

/// 60 s: Chromium starts in one on an idle machine, and tests side by side leave it little of a busy one.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Chromium aborts its requests with this error when an address of the host changes, as at the start of any container.
const NETWORK_CHANGED: &str = "net::ERR_NETWORK_CHANGED";

/// Of a window, in pixels.
pub type Size = (u32, u32);

/// A typical desktop screen.
pub const DESKTOP: Size = (1280, 860);
/// A small phone, held upright.
pub const PHONE: Size = (360, 740);

/// A common phone.
pub const LARGE_PHONE: Size = (390, 844);

/// Keys without a character, as `WebDriver` writes them (section 17.4.2).
pub mod key {
    /// Down.
    pub const DOWN: char = '\u{e015}';
    /// Enter.
    pub const ENTER: char = '\u{e007}';
    /// Escape.
    pub const ESCAPE: char = '\u{e00c}';
    pub const TAB: char = '\u{e004}';
}

/// A browser with one window and no past.
pub struct Browser {
    driver: Process,
    address: SocketAddr,
    /// Path of its session.
    session: String,
    /// Log messages that were fetched from the driver and not yet reported.
    log: Mutex<Vec<String>>,
    _profile: TempDir,
}

impl Browser {
    /// # Panics
    /// When Chromium or its driver is missing, or does not start.
    #[track_caller]
    #[must_use]
    pub fn start() -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port::free()));
        let mut command = Command::new(programs::system("chromedriver"));
        command.arg(format!("--port={}", address.port()));
        let mut driver = Process::spawn("chromedriver", &mut command);
        driver.wait_line("started successfully", TIMEOUT);
        let profile = tempfile::tempdir().expect("temporary folder");
        let mut words = vec![
            "--headless".to_owned(),
            "--disable-gpu".to_owned(),
            "--disable-quic".to_owned(),
            "--no-first-run".to_owned(),
            "--disable-background-networking".to_owned(),
            "--disable-component-update".to_owned(),
            "--disable-sync".to_owned(),
            "--hide-scrollbars".to_owned(),
            format!("--user-data-dir={}", profile.path().display()),
        ];
        if rustix::process::geteuid().is_root() {
            // It refuses to run as root with one.
            words.push("--no-sandbox".to_owned());
        }
        let wanted = json!({
            "browserName": "chrome",
            "goog:chromeOptions": { "binary": programs::system("chromium"), "args": words },
            "goog:loggingPrefs": { "browser": "ALL" },
        });
        let mut browser = Self {
            driver,
            address,
            session: "/session".to_owned(),
            log: Mutex::default(),
            _profile: profile,
        };
        let session = browser.request_ok("", &json!({ "capabilities": { "alwaysMatch": wanted } }));
        let id = session["sessionId"].as_str().expect("a session has an id");
        browser.session = format!("/session/{id}");
        browser.resize(DESKTOP);
        browser
    }

    /// Goes to an address, and waits until the page has loaded. Loads it again if Chromium itself aborted that.
    ///
    /// # Panics
    /// When it does not load.
    #[track_caller]
    pub fn open(&self, url: &str) {
        wait::until(url, TIMEOUT, || {
            let loaded = self.request("POST", "/url", &json!({ "url": url }).to_string());
            let messages = self.fetch_log();
            let is_file = |line: &&String| line.contains(".js ") || line.contains(".css ");
            let mut errors = messages.iter().filter(is_file).chain(loaded.as_ref().err());
            if let Some(error) = errors.find(|line| line.contains(NETWORK_CHANGED)) {
                self.request_ok("/url", &json!({ "url": "about:blank" }));
                return Err(error.clone());
            }
            loaded.unwrap_or_else(|why| panic!("open {url}: {why}"));
            let mut log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
            log.extend(messages);
            Ok(())
        });
    }

    /// Runs a script in the page and returns its result.
    #[track_caller]
    pub fn run(&self, script: &str) -> Value {
        self.request_ok("/execute/sync", &json!({ "script": script, "args": [] }))
    }

    /// Presses one key after the other, wherever the focus is.
    #[track_caller]
    pub fn press(&self, keys: impl AsRef<str>) {
        let strokes = keys.as_ref().chars().flat_map(|key| {
            ["keyDown", "keyUp"].map(|stroke| json!({ "type": stroke, "value": key }))
        });
        let strokes: Vec<Value> = strokes.collect();
        let actions = json!([{ "type": "key", "id": "keyboard", "actions": strokes }]);
        self.request_ok("/actions", &json!({ "actions": actions }));
    }

    /// Clicks on the first element that a CSS selector finds, as soon as there is one.
    ///
    /// # Panics
    /// When none comes.
    #[track_caller]
    pub fn click(&self, selector: &str) {
        let found = json!({ "using": "css selector", "value": selector });
        let element = wait::until(selector, TIMEOUT, || {
            self.request("POST", "/element", &found.to_string())
        });
        let id = element.as_object().and_then(|ids| ids.values().next());
        let id = id.and_then(Value::as_str).expect("an element has an id");
        self.request_ok(&format!("/element/{id}/click"), &json!({}));
    }

    /// The visible text of the elements that a CSS selector finds, a line for each.
    #[track_caller]
    #[must_use]
    pub fn text(&self, selector: &str) -> String {
        let script = format!(
            "return [...document.querySelectorAll({})].filter((found) => found.checkVisibility()).map((found) => found.innerText.replace(/\\s+/g, ' ')).join('\\n')",
            json!(selector)
        );
        self.run(&script).as_str().unwrap_or_default().to_owned()
    }

    /// Waits until people see a text there.
    ///
    /// # Panics
    /// When it does not come.
    #[track_caller]
    pub fn wait(&self, selector: &str, text: &str) {
        let what = format!("{text:?} in {selector}");
        wait::until(&what, TIMEOUT, || {
            let seen = self.text(selector);
            if seen.contains(text) {
                Ok(())
            } else {
                Err(format!("{seen:?}; complaints: {:?}", self.console_errors()))
            }
        });
    }

    /// Waits until people see no text there.
    ///
    /// # Panics
    /// When one stays.
    #[track_caller]
    pub fn wait_empty(&self, selector: &str) {
        wait::until(&format!("no text in {selector}"), TIMEOUT, || {
            let seen = self.text(selector);
            seen.is_empty().then_some(()).ok_or(seen)
        });
    }

    /// Waits until an expression of JavaScript is true in the page.
    ///
    /// # Panics
    /// When it does not become true.
    #[track_caller]
    pub fn wait_true(&self, expression: &str) {
        wait::until(expression, TIMEOUT, || {
            let value = self.run(&format!("return {expression}"));
            (value == true).then_some(()).ok_or(value.to_string())
        });
    }

    /// Loads the page again, in the same entry of the history.
    ///
    /// # Panics
    /// When it does not load.
    #[track_caller]
    pub fn reload(&self) {
        wait::until("the page to load again", TIMEOUT, || {
            self.request("POST", "/refresh", "{}")?;
            let messages = self.fetch_log();
            let is_file = |line: &&String| line.contains(".js ") || line.contains(".css ");
            let aborted = messages
                .iter()
                .filter(is_file)
                .find(|line| line.contains(NETWORK_CHANGED));
            if let Some(line) = aborted {
                return Err(line.clone());
            }
            self.log
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .extend(messages);
            Ok(())
        });
    }

    /// Makes the page's requests fail if their URL or body contains a text; `None` ends that.
    #[track_caller]
    pub fn fail_requests(&self, part: Option<&str>) {
        self.run(&format!(
            "window.failing = {}; window.realFetch ??= fetch; window.fetch = (url, options) => \
             window.failing && (url + options?.body).includes(window.failing) ? Promise.reject(new Error('refused')) : realFetch(url, options)",
            json!(part)
        ));
    }

    /// Gives the window another size.
    #[track_caller]
    pub fn resize(&self, (width, height): Size) {
        let metrics = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 500 });
        self.devtools("Emulation.setDeviceMetricsOverride", &metrics);
    }

    /// Asks pages for their dark or light colours, as a person's settings do.
    #[track_caller]
    pub fn prefer(&self, scheme: &str) {
        let feature = json!({ "name": "prefers-color-scheme", "value": scheme });
        self.devtools(
            "Emulation.setEmulatedMedia",
            &json!({ "features": [feature] }),
        );
    }

    /// Saves a screenshot.
    ///
    /// # Panics
    /// When the screenshot cannot be taken or written.
    #[track_caller]
    pub fn screenshot(&self, name: &str) {
        let kept = self.try_picture(name);
        kept.unwrap_or_else(|why| panic!("a picture of {name}: {why}"));
    }

    fn try_picture(&self, name: &str) -> Result<(), String> {
        let picture = self.request("GET", "/screenshot", "")?;
        let bytes = STANDARD.decode(picture.as_str().unwrap_or_default());
        let bytes = bytes.map_err(|cause| cause.to_string())?;
        let folder = std::env::var_os("CARGO_TARGET_DIR")
            .map_or_else(|| programs::source().join("target"), PathBuf::from)
            .join("screenshots");
        std::fs::create_dir_all(&folder)
            .and_then(|()| std::fs::write(folder.join(format!("{name}.png")), bytes))
            .map_err(|cause| cause.to_string())
    }

    /// The page's blocked actions and script errors since the last call.
    #[track_caller]
    #[must_use]
    pub fn console_errors(&self) -> Vec<String> {
        let mut log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        log.extend(self.fetch_log());
        // The log also lists failed requests, which are not faults of the page.
        let error_output =
            |line: &String| !line.contains("Failed to load resource") && !line.contains("net::ERR");
        log.drain(..).filter(error_output).collect()
    }

    /// Takes the new messages of the browser's log.
    #[track_caller]
    fn fetch_log(&self) -> Vec<String> {
        let log = self.request_ok("/se/log", &json!({ "type": "browser" }));
        let lines = log.as_array().into_iter().flatten();
        let lines = lines.filter_map(|line| line["message"].as_str());
        lines.map(str::to_owned).collect()
    }

    /// A command of Chromium's own protocol.
    #[track_caller]
    fn devtools(&self, command: &str, parameters: &Value) -> Value {
        self.request_ok(
            "/goog/cdp/execute",
            &json!({ "cmd": command, "params": parameters }),
        )
    }

    #[track_caller]
    fn request_ok(&self, path: &str, body: &Value) -> Value {
        let answer = self.request("POST", path, &body.to_string());
        answer.unwrap_or_else(|why| panic!("{path} {body}: {why}"))
    }

    fn request(&self, method: &str, path: &str, body: &str) -> Result<Value, String> {
        let what = format!("{method} {}{path}", self.session);
        let answer = http::ask(self.address, &what, body, TIMEOUT)?;
        let mut value: Value = serde_json::from_str(&answer.body)
            .map_err(|cause| format!("{cause}: {}", answer.body))?;
        match answer.status {
            200 => Ok(value["value"].take()),
            _ => Err(value["value"]["message"].to_string()),
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let name = format!("failed-{}", self.address.port());
            match self.try_picture(&name) {
                Ok(()) => eprintln!("last screenshot: target/screenshots/{name}.png"),
                Err(why) => eprintln!("no picture of what was seen last: {why}"),
            }
        }
        // With its session Chromium ends; a driver that is ended first would leave it behind.
        if let Err(why) = self.request("DELETE", "", "") {
            eprintln!("end the browser: {why}");
        }
        self.driver.kill();
    }
}

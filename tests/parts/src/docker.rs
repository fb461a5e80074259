//! A Docker engine and containers on it, through the `docker` command as people use it. Everything started carries a label with the
//! pid of the process that started it: a container goes by its id when its value is dropped, and the leftovers of an aborted run
//! are removed when the next one begins.

use std::fs::Permissions;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::lock::Lock;
use crate::{programs, wait};

/// On everything that is started here; the value is the pid of the owner.
pub const OWNER_LABEL: &str = "test.muster.owner";
/// On a shared image; the value stands for the files that it was built from.
const SOURCE_LABEL: &str = "test.muster.source";

/// An engine that answers.
#[derive(Clone, Debug)]
pub struct Engine {
    /// `unix://…`; empty for the machine's own.
    host: String,
}

impl Engine {
    /// The machine's own engine.
    ///
    /// # Panics
    /// When none answers.
    #[track_caller]
    #[must_use]
    pub fn of_machine() -> Self {
        Self::try_of_machine().unwrap_or_else(|reason| panic!("{reason}"))
    }

    /// The machine's own engine, if it answers.
    ///
    /// # Errors
    /// Returns the error output of `docker`.
    pub fn try_of_machine() -> Result<Self, String> {
        static SWEPT: OnceLock<Result<(), String>> = OnceLock::new();
        let engine = Self {
            host: String::new(),
        };
        let answers = SWEPT.get_or_init(|| {
            let version = engine.run(&["version", "--format", "{{.Server.Version}}"]);
            version.map_err(|reason| {
                format!(
                    "no Docker engine answers: {reason}\nhint: `make deps` installs and starts one"
                )
            })?;
            engine.sweep();
            Ok(())
        });
        answers.clone().map(|()| engine)
    }

    /// The engine at an address, whether it answers or not.
    #[must_use]
    pub fn at(host: String) -> Self {
        Self { host }
    }

    /// Where agents reach it: `unix:///path`.
    #[must_use]
    pub fn address(&self) -> String {
        if self.host.is_empty() {
            std::env::var("DOCKER_HOST")
                .unwrap_or_else(|_| "unix:///var/run/docker.sock".to_owned())
        } else {
            self.host.clone()
        }
    }

    /// The output of a `docker` command, trimmed.
    ///
    /// # Errors
    /// Returns the error output if the command fails.
    pub fn run(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new(programs::system("docker"));
        if !self.host.is_empty() {
            command.arg("--host").arg(&self.host);
        }
        // A process group of its own: a Ctrl-C on the terminal would leave its work half done.
        let output = command
            .args(arguments)
            .process_group(0)
            .output()
            .map_err(|cause| format!("run docker: {cause}"))?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
        } else {
            let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            Err(format!("docker {}: {stderr}", arguments.join(" ")))
        }
    }

    /// Waits until the container is paused. With cgroup v1, runc gives up if its processes get no CPU to freeze on within a moment.
    ///
    /// # Panics
    /// When the engine refuses for another reason.
    #[track_caller]
    pub fn pause(&self, id: &str) {
        let result = wait::until("the container to freeze", wait::LONG, || {
            match self.run(&["pause", id]) {
                Err(reason) if reason.contains("unable to freeze") => Err(reason),
                result => Ok(result),
            }
        });
        if let Err(reason) = result {
            panic!("{reason}");
        }
    }

    /// Removes the leftovers of earlier runs whose owner has exited.
    fn sweep(&self) {
        let format = format!("{{{{.ID}}}} {{{{.Label \"{OWNER_LABEL}\"}}}}");
        let filter = format!("label={OWNER_LABEL}");
        let listed = self.run(&[
            "ps",
            "--all",
            "--no-trunc",
            "--filter",
            &filter,
            "--format",
            &format,
        ]);
        self.remove_ownerless(&["rm", "--force"], &listed.unwrap_or_default());
        let images = self.run(&["images", "--quiet", "--no-trunc", "--filter", &filter]);
        let images = images.unwrap_or_default();
        let format = format!("{{{{.Id}}}} {{{{index .Config.Labels \"{OWNER_LABEL}\"}}}}");
        let mut inspect = vec!["image", "inspect", "--format", &format];
        inspect.extend(images.lines());
        if !images.is_empty() {
            let listed = self.run(&inspect).unwrap_or_default();
            self.remove_ownerless(&["image", "rm", "--force"], &listed);
        }
    }

    /// Removes each `listed` item whose owner has exited. Each line holds an id and its owner.
    fn remove_ownerless(&self, verb: &[&str], listed: &str) {
        for line in listed.lines() {
            if let Some((id, owner)) = line.split_once(' ')
                && !Path::new("/proc").join(owner).exists()
            {
                let _ = self.run(&[verb, &[id]].concat());
            }
        }
    }

    /// Builds the demo's image from scratch, without any network, and gives its id.
    ///
    /// # Errors
    /// Returns the builder's output if the build fails.
    pub fn build_web_image(&self) -> Result<String, String> {
        let files = [("Dockerfile", include_str!("../../../dev/demo/Dockerfile"))];
        self.shared_image(WEB_IMAGE, &files, &[(&programs::demo_web(), "demo-web")])
    }

    /// Gives the id of an image that stays on the engine, and builds it if it is missing or outdated. `files` has the names
    /// and texts of the Dockerfile and of scripts. `programs` is as for [`Engine::own_image`].
    ///
    /// # Errors
    /// Returns the builder's output if the build fails.
    pub fn shared_image(
        &self,
        tag: &str,
        files: &[(&str, &str)],
        programs: &[(&Path, &str)],
    ) -> Result<String, String> {
        // In containerd's image store, two first builds fail when both set the tag.
        let _turn = Lock::take(&format!("image-{tag}"));
        let stamp = stamp(files, programs);
        let format = format!("{{{{.Id}}}} {{{{index .Config.Labels \"{SOURCE_LABEL}\"}}}}");
        let found = self.run(&["image", "inspect", "--format", &format, tag]);
        if let Some((id, built_from)) = found.unwrap_or_default().split_once(' ')
            && built_from == stamp
        {
            return Ok(id.to_owned());
        }
        let context =
            tempfile::tempdir().map_err(|cause| format!("make a build folder: {cause}"))?;
        for (name, text) in files {
            let path = context.path().join(name);
            std::fs::write(&path, text)
                .and_then(|()| std::fs::set_permissions(&path, Permissions::from_mode(0o755)))
                .map_err(|cause| format!("write {name}: {cause}"))?;
        }
        let label = format!("{SOURCE_LABEL}={stamp}");
        self.build(context.path(), programs, tag, &["--label", &label])
    }

    /// Builds the Dockerfile in `context` as an image of the caller's own. Each program is first copied into the context's
    /// folder `root` under the given name, with its libraries.
    ///
    /// # Errors
    /// Returns the builder's output if the build fails.
    pub fn own_image(
        &self,
        context: &Path,
        programs: &[(&Path, &str)],
        tag: &str,
    ) -> Result<Image, String> {
        let image = Image {
            engine: self.clone(),
            tag: tag.to_owned(),
        };
        let owner = format!("{OWNER_LABEL}={}", std::process::id());
        self.build(context, programs, tag, &["--label", &owner])?;
        Ok(image)
    }

    /// Builds without the cache. The legacy builder reads every image with the same parent to find a cached step, and fails
    /// with "unable to find image" if another test removes one of them meanwhile.
    ///
    /// # Errors
    /// Returns the builder's output if the build fails.
    pub fn build(
        &self,
        context: &Path,
        programs: &[(&Path, &str)],
        tag: &str,
        options: &[&str],
    ) -> Result<String, String> {
        let root = context.join("root");
        for (program, name) in programs {
            copy(program, &root.join(name))?;
            for library in libraries(program) {
                let name = library.strip_prefix("/").unwrap_or(&library);
                copy(&library, &root.join(name))?;
            }
        }
        let folder = context.display().to_string();
        let mut arguments = vec!["build", "--quiet", "--no-cache", "--tag", tag];
        arguments.extend(options);
        arguments.push(&folder);
        self.run(&arguments)
    }

    /// Starts a container with the settings in `spec`.
    ///
    /// # Errors
    /// Returns the error output if `docker run` fails.
    pub fn try_start(&self, spec: &Spec) -> Result<Container, String> {
        let owner = format!("{OWNER_LABEL}={}", std::process::id());
        let mut arguments = vec!["run", "--detach", "--label", &owner];
        arguments.extend(spec.options.iter().map(String::as_str));
        arguments.push(&spec.image);
        arguments.extend(spec.command.iter().map(String::as_str));
        let id = self.run(&arguments)?;
        Ok(Container {
            engine: self.clone(),
            id,
        })
    }

    /// [`Engine::try_start`] for tests.
    ///
    /// # Panics
    /// When it fails.
    #[track_caller]
    #[must_use]
    pub fn start(&self, spec: &Spec) -> Container {
        self.try_start(spec)
            .unwrap_or_else(|reason| panic!("{reason}"))
    }
}

/// The address at which containers on the default network reach this machine.
///
/// # Panics
/// When the engine has no bridge.
#[must_use]
pub fn bridge_address() -> String {
    let mut ip = Command::new(programs::system("ip"));
    ip.args(["-4", "-brief", "address", "show", "docker0"]);
    let text = String::from_utf8(ip.output().expect("ip runs").stdout).expect("text");
    let address = text
        .split_whitespace()
        .find_map(|word| word.split_once('/'));
    address.expect("the bridge has an address").0.to_owned()
}

/// Changes with each file's text, and whenever a program is rebuilt.
fn stamp(files: &[(&str, &str)], programs: &[(&Path, &str)]) -> String {
    let mut hasher = DefaultHasher::new();
    files.hash(&mut hasher);
    for (program, name) in programs {
        let modified = program.metadata().and_then(|facts| facts.modified());
        (program, name, modified.ok()).hash(&mut hasher);
    }
    format!("{:x}", hasher.finish())
}

/// Copies a file, and makes the folders of the copy.
fn copy(from: &Path, to: &Path) -> Result<(), String> {
    std::fs::create_dir_all(to.parent().unwrap_or(to))
        .and_then(|()| std::fs::copy(from, to))
        .map(drop)
        .map_err(|cause| format!("copy {}: {cause}", from.display()))
}

/// The libraries that a program is loaded with, and the loader; none for a static one.
fn libraries(program: &Path) -> Vec<PathBuf> {
    let script = programs::source().join("dev/scripts/libraries.sh");
    let listed = Command::new(script).arg(program).output();
    let listed = listed.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    let listed = listed.unwrap_or_default();
    listed.lines().map(PathBuf::from).collect()
}

/// An image built here; removed when dropped, with all containers of it.
#[derive(Debug)]
pub struct Image {
    engine: Engine,
    tag: String,
}

impl Image {
    /// Its name and tag.
    #[must_use]
    pub fn tag(&self) -> &str {
        &self.tag
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        let filter = format!("ancestor={}", self.tag);
        let left = self
            .engine
            .run(&["ps", "--all", "--quiet", "--filter", &filter]);
        for id in left.unwrap_or_default().lines() {
            let _ = self.engine.run(&["rm", "--force", "--volumes", id]);
        }
        let _ = self.engine.run(&["image", "rm", "--force", &self.tag]);
    }
}

/// The image of the demo's web server.
pub const WEB_IMAGE: &str = "muster-demo-web";

/// A container to start: an image and the options of `docker run`.
#[derive(Clone, Debug)]
pub struct Spec {
    image: String,
    options: Vec<String>,
    command: Vec<String>,
}

impl Spec {
    /// A container of an image, as the image has it.
    #[must_use]
    pub fn of(image: &str) -> Self {
        Self {
            image: image.to_owned(),
            options: Vec::new(),
            command: Vec::new(),
        }
    }

    /// The demo's web server under a service name.
    #[must_use]
    pub fn web(service: &str) -> Self {
        Self::of(WEB_IMAGE).label("SERVICE_NAME", service)
    }

    /// `--label`.
    #[must_use]
    pub fn label(self, name: &str, value: &str) -> Self {
        self.option("--label").option(&format!("{name}={value}"))
    }

    /// `--env`.
    #[must_use]
    pub fn env(self, name: &str, value: &str) -> Self {
        self.option("--env").option(&format!("{name}={value}"))
    }

    /// Any option of `docker run`, one word.
    #[must_use]
    pub fn option(mut self, option: &str) -> Self {
        self.options.push(option.to_owned());
        self
    }

    /// A word of the command that runs in it, behind those before.
    #[must_use]
    pub fn arg(mut self, word: &str) -> Self {
        self.command.push(word.to_owned());
        self
    }
}

/// A container started here; removed by force when dropped.
pub struct Container {
    engine: Engine,
    id: String,
}

impl Container {
    /// Its full id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The first twelve digits, which are also its host name.
    #[must_use]
    pub fn short_id(&self) -> &str {
        &self.id[..self.id.len().min(12)]
    }

    /// `docker <verb> <id>`: `kill`, `stop`, `restart`, …
    ///
    /// # Errors
    /// Returns the error output if the command fails.
    pub fn try_docker(&self, verb: &[&str]) -> Result<(), String> {
        let mut arguments = verb.to_vec();
        arguments.push(&self.id);
        self.engine.run(&arguments).map(drop)
    }

    /// [`Container::try_docker`] for tests.
    ///
    /// # Panics
    /// When it fails.
    #[track_caller]
    pub fn docker(&self, verb: &[&str]) {
        if let Err(reason) = self.try_docker(verb) {
            panic!("{reason}");
        }
    }

    /// See [`Engine::pause`].
    #[track_caller]
    pub fn pause(&self) {
        self.engine.pause(&self.id);
    }

    /// The output of `docker inspect --format`.
    ///
    /// # Errors
    /// Returns the error output if the command fails.
    pub fn inspect(&self, format: &str) -> Result<String, String> {
        self.engine.run(&["inspect", "--format", format, &self.id])
    }

    /// Its address on the first network it is on.
    ///
    /// # Panics
    /// When it has none.
    #[track_caller]
    #[must_use]
    pub fn address(&self) -> String {
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}";
        let text = self
            .inspect(format)
            .unwrap_or_else(|reason| panic!("{reason}"));
        let first = text.split(' ').find(|address| !address.is_empty());
        first
            .unwrap_or_else(|| panic!("container {} has no address", self.short_id()))
            .to_owned()
    }

    /// The container's stdout and stderr.
    #[must_use]
    pub fn logs(&self) -> String {
        self.engine
            .run(&["logs", &self.id])
            .unwrap_or_else(|reason| reason)
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _ = self.engine.run(&["rm", "--force", "--volumes", &self.id]);
    }
}

//! Reads a proxy's configuration, and finds out from its running process how it is checked and reloaded.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use confd_decide::format::Format;
use confd_templates::render::directives::{Directive, find};
use confd_templates::render::engine::shell_quote;

use super::quoted;
use crate::system::nginx_files::{MAIN_DEFAULT, NginxFiles, flag, main_candidates, matches};

const NGINX_TITLE: &str = "nginx: master process ";
const NGINX_PID_DEFAULT: &str = "/run/nginx.pid";
/// As in Debian's and haproxy's own systemd units.
const MASTER_SOCKET_DEFAULT: &str = "/run/haproxy-master.sock";

pub(super) struct Proxy {
    pub(super) format: Format,
    /// The contents of the given file and of those that it includes, by path.
    pub(super) files: BTreeMap<String, Vec<u8>>,
    /// nginx's whole configuration.
    pub(super) tree: Vec<Directive>,
    /// What the user has to check in the resource.
    pub(super) notes: Vec<String>,
    /// The file that the proxy can check before it is in place, with the command.
    check: Option<(PathBuf, String)>,
    /// The settings of the driver, in YAML.
    reload: String,
}

/// A process outside the containers, which confd can signal.
struct Process {
    command: String,
    folder: PathBuf,
}

impl Proxy {
    pub(super) fn nginx(file: &Path) -> Result<Self, String> {
        let masters = processes(|command| command.starts_with(NGINX_TITLE));
        let running = masters.iter().map(|master| {
            let prefix = master
                .folder
                .join(flag(&master.command, "-p").unwrap_or_default());
            let usual = if flag(&master.command, "-p").is_some() {
                "conf/nginx.conf"
            } else {
                MAIN_DEFAULT
            };
            (
                prefix.join(flag(&master.command, "-c").unwrap_or(usual)),
                Some(master),
            )
        });
        let alone = NginxFiles::read(file, folder_of(file))?;
        let is_main = ["events", "http", "stream"]
            .iter()
            .any(|name| find(&alone.tree, name).is_some());
        let others = is_main
            .then(|| file.to_owned())
            .into_iter()
            .chain(main_candidates(file));
        let found = running
            .chain(others.map(|main| (main, None)))
            .find_map(|(main, master)| {
                let whole = NginxFiles::read(&main, folder_of(&main)).ok()?;
                whole.has(file).then_some((main, master, whole.tree))
            });
        let Some((main, master, tree)) = found else {
            let note = format!(
                "no nginx.conf includes {}, so its headers are taken to be nginx's defaults; check `reload` in the resource",
                file.display()
            );
            return Ok(Self {
                format: Format::Nginx,
                files: alone.contents,
                tree: alone.tree,
                notes: vec![note],
                check: None,
                reload: "driver: nginx".to_owned(),
            });
        };
        let (command, pid_file) = nginx_command(&main, master, &tree);
        let mut reload = "driver: nginx".to_owned();
        if let Some(pid_file) = pid_file.filter(|path| {
            !path.ends_with("var/run/nginx.pid") && path != Path::new(NGINX_PID_DEFAULT)
        }) {
            reload += &format!(", pid_file: {}", quoted(&pid_file.to_string_lossy()));
        }
        if main != Path::new(MAIN_DEFAULT) {
            reload += &format!(
                ", command: {}",
                quoted(&format!("{command} -c {}", word(&main)))
            );
        } else if command != "nginx" {
            reload += &format!(", command: {}", quoted(&command));
        }
        let note = format!(
            "no nginx on this host runs {}; if it runs in a container, change `reload` in the resource",
            main.display()
        );
        Ok(Self {
            format: Format::Nginx,
            files: NginxFiles::read(file, folder_of(&main))?.contents,
            tree,
            notes: master.is_none().then_some(note).into_iter().collect(),
            check: Some((main, format!("{command} -t -q -c {{{{src}}}}"))),
            reload,
        })
    }

    pub(super) fn haproxy(file: &Path, content: Vec<u8>) -> Result<Self, String> {
        let name = file.to_string_lossy().into_owned();
        let text = str::from_utf8(&content).map_err(|error| {
            let line = content[..error.valid_up_to()]
                .split(|byte| *byte == b'\n')
                .count();
            format!("{name}:{line}: a template must be UTF-8, and this line is not")
        })?;
        confd_decide::format::check_haproxy(text)
            .map_err(|(line, cause)| format!("{name}:{line}: {cause}"))?;
        let running = processes(|command| {
            command
                .split(' ')
                .next()
                .is_some_and(|program| program.ends_with("haproxy"))
        });
        let process = running
            .iter()
            .find(|process| process.files().iter().any(|path| path == file));
        let files = process.map_or_else(|| vec![file.to_owned()], Process::files);
        let files = files.iter().map(|path| {
            if path == file {
                " -f {{src}}".to_owned()
            } else {
                format!(" -f {}", word(path))
            }
        });
        let reload = process.and_then(|process| process.haproxy_reload(text));
        let note = format!(
            "no haproxy on this host runs {name} with a master process; start it with `-W -S {MASTER_SOCKET_DEFAULT}`, or change `reload` in the resource"
        );
        Ok(Self {
            format: Format::Haproxy,
            tree: Vec::new(),
            notes: reload.is_none().then_some(note).into_iter().collect(),
            check: Some((
                file.to_owned(),
                format!("haproxy -c{}", files.collect::<String>()),
            )),
            reload: reload.unwrap_or_else(|| {
                format!("driver: haproxy_master, socket: {MASTER_SOCKET_DEFAULT}")
            }),
            files: [(name, content)].into(),
        })
    }

    pub(super) fn program(&self) -> &'static str {
        if self.format == Format::Haproxy {
            "haproxy"
        } else {
            "nginx"
        }
    }

    /// The lines of a file's resource. nginx's driver checks an included file together with all others.
    pub(super) fn settings(&self, path: &str) -> String {
        let check = self
            .check
            .as_ref()
            .filter(|(main, _)| main == Path::new(path));
        let check = check.map(|(_, command)| format!("check_cmd: {}\n", quoted(command)));
        format!("{}reload: {{{}}}\n", check.unwrap_or_default(), self.reload)
    }
}

impl Process {
    /// The files of haproxy's `-f`, which may also name a folder.
    fn files(&self) -> Vec<PathBuf> {
        let words: Vec<&str> = self.command.split(' ').collect();
        let given = words
            .windows(2)
            .filter(|pair| pair[0] == "-f")
            .map(|pair| self.folder.join(pair[1]));
        let files = given.flat_map(|path| {
            if path.is_dir() {
                matches(&path.join("*.cfg"))
            } else {
                vec![path]
            }
        });
        files.flat_map(|path| path.canonicalize()).collect()
    }

    fn haproxy_reload(&self, text: &str) -> Option<String> {
        let path = |path: &str| quoted(&self.folder.join(path).to_string_lossy());
        let socket = flag(&self.command, "-S")
            .and_then(|bind| bind.trim_start_matches("unix@").split(',').next());
        if let Some(socket) = socket.filter(|socket| !socket.contains(':')) {
            return Some(format!("driver: haproxy_master, socket: {}", path(socket)));
        }
        let setting = |name: &str| {
            text.lines()
                .find_map(|line| line.trim().strip_prefix(name))
                .map(str::trim)
        };
        let has_master = self.command.split(' ').any(|word| word.starts_with("-W"))
            || setting("master-worker").is_some();
        let pid_file =
            flag(&self.command, "-p").or_else(|| setting("pidfile")?.split_whitespace().next());
        Some(format!(
            "driver: signal, signal: USR2, pid_file: {}",
            path(pid_file.filter(|_| has_master)?)
        ))
    }
}

/// The command without `-c`, and the PID file if the configuration names one.
fn nginx_command(
    main: &Path,
    master: Option<&Process>,
    tree: &[Directive],
) -> (String, Option<PathBuf>) {
    let mut command = "nginx".to_owned();
    let mut prefix = folder_of(main).to_owned();
    if let Some(Process {
        command: title,
        folder,
    }) = master
    {
        let program = title
            .trim_start_matches(NGINX_TITLE)
            .split(' ')
            .next()
            .unwrap_or_default();
        if program.starts_with('/') && program != "/usr/sbin/nginx" {
            command = word(Path::new(program));
        }
        if let Some(log) = flag(title, "-e") {
            command += &format!(" -e {}", word(Path::new(log)));
        }
        if let Some(given) = flag(title, "-p") {
            prefix = folder.join(given);
            command += &format!(" -p {}", word(&prefix));
        }
    }
    (
        command,
        find(tree, "pid").map(|line| prefix.join(line.word(1))),
    )
}

fn processes(is_wanted: impl Fn(&str) -> bool) -> Vec<Process> {
    let link = |pid: &str, name: &str| std::fs::read_link(format!("/proc/{pid}/{name}")).ok();
    let found = agent::process::all_pids().filter_map(|pid: i32| {
        let command = agent::process::command_line(pid).filter(|command| is_wanted(command))?;
        let pid = pid.to_string();
        // Only root reads the links of other users' processes.
        let is_here =
            link(&pid, "ns/pid").is_none_or(|space| Some(space) == link("self", "ns/pid"));
        let folder = link(&pid, "cwd").unwrap_or_else(|| "/".into());
        is_here.then_some(Process { command, folder })
    });
    found.collect()
}

fn folder_of(file: &Path) -> &Path {
    file.parent().unwrap_or(file)
}

fn word(path: &Path) -> String {
    shell_quote(&path.to_string_lossy()).unwrap_or_default()
}

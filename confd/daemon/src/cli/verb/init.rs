//! `confd init`: writes a first resource with its template and fixture, from the files in `init/`.
//! The resource renders into the same folder, so it needs no root and replaces no file of the system.

use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use confd_decide::agent::Fault;
use confd_templates::render::engine::shell_quote;

use crate::settings::config::Config;

/// The first is the default.
const STARTERS: [Starter; 3] = [
    Starter {
        name: "nginx",
        file: "nginx.conf",
        resource: include_str!("init/nginx.yaml"),
        template: include_str!("init/nginx.conf.tera"),
        fixture: include_str!("init/nginx-fixture.yaml"),
        purpose: "serve the service web at http://127.0.0.1:8080/",
        flags: |dest| exec(&format!("nginx -g \"daemon off;\" -c {dest}")),
    },
    Starter {
        name: "haproxy",
        file: "haproxy.cfg",
        resource: include_str!("init/haproxy.yaml"),
        template: include_str!("init/haproxy.cfg.tera"),
        fixture: include_str!("init/haproxy-fixture.yaml"),
        purpose: "serve the service web at http://127.0.0.1:8080/",
        flags: |dest| exec(&format!("haproxy -W -db -f {dest}")),
    },
    Starter {
        name: "env",
        file: "app.env",
        resource: include_str!("init/env.yaml"),
        template: include_str!("init/app.env.tera"),
        fixture: include_str!("init/env-fixture.yaml"),
        purpose: "start a program that gets the key /app/greeting as a variable",
        flags: |dest| {
            format!(
                "--exec-env {dest} {}",
                exec("sh -c \"printenv GREETING; exec sleep 1d\"")
            )
        },
    },
];

/// The path, the text, and the mode unless the umask decides.
pub(super) type NewFile<'a> = (PathBuf, &'a str, Option<u32>);

struct Starter {
    name: &'static str,
    /// The name of the rendered file.
    file: &'static str,
    /// `@DEST@` stands for the rendered file, and `@OUT@` for its folder.
    resource: &'static str,
    template: &'static str,
    fixture: &'static str,
    purpose: &'static str,
    /// The agent's flags, given the quoted path of the rendered file.
    flags: fn(&str) -> String,
}

pub(super) fn run(config: &Config) -> Result<u8, Fault> {
    let name = config.only.as_deref().unwrap_or(STARTERS[0].name);
    let Some(starter) = STARTERS.iter().find(|starter| starter.name == name) else {
        return Err(Fault::new(format!("init has no template {name:?}"))
            .with_hint("choose nginx, haproxy or env; --confdir DIR sets the folder"));
    };
    let folder = &config.confdir;
    let failed = |error: io::Error| write_fault(folder, &error);
    let out = std::path::absolute(folder.join("out")).map_err(failed)?;
    let dest = out.join(starter.file);
    let yaml = |path: &Path| serde_json::Value::from(path.to_string_lossy()).to_string();
    let resource = starter
        .resource
        .replace("@OUT@", &yaml(&out))
        .replace("@DEST@", &yaml(&dest));
    // The resource comes last, because a running confd reads it at once.
    let files = [
        (format!("templates/{}.tera", starter.file), starter.template),
        (format!("tests/{name}.yaml"), starter.fixture),
        (format!("conf.d/{name}.yaml"), &resource),
    ]
    .map(|(path, text)| (folder.join(path), text, None));
    if let Some(taken) = existing(files.iter().map(|(path, ..)| path).chain([&dest])) {
        return Err(taken.with_hint("choose another folder with --confdir DIR"));
    }
    std::fs::create_dir_all(&out).map_err(failed)?;
    create_all(&files).map_err(failed)?;
    for (path, ..) in &files {
        super::print(&format!("wrote {}\n", path.display()));
    }
    let quoted = |path: &Path| shell_quote(&path.to_string_lossy()).unwrap_or_default();
    let (confdir, state) = (quoted(folder), quoted(&folder.join("state")));
    super::print(&format!(
        "\nTest the template, without a store:\n  muster confd test --confdir {confdir}\n\
         While `muster store` or `muster up` runs, {}:\n  muster confd --confdir {confdir} --state-dir {state} {}\n",
        starter.purpose,
        (starter.flags)(&quoted(&dest))
    ));
    Ok(0)
}

fn exec(command: &str) -> String {
    format!("--exec {}", shell_quote(command).unwrap_or_default())
}

pub(super) fn write_fault(folder: &Path, error: &io::Error) -> Fault {
    Fault::new(format!("write into {}: {error}", folder.display()))
        .with_hint("choose a folder that you may write to with --confdir DIR")
}

/// The error for the first of these paths that exists.
pub(super) fn existing<'a>(mut paths: impl Iterator<Item = &'a PathBuf>) -> Option<Fault> {
    let taken = paths
        .find(|path| path.symlink_metadata().is_ok())?
        .display();
    Some(Fault::new(format!(
        "{taken} already exists, so nothing was written"
    )))
}

/// Creates all files or none, so that the command can be repeated after an error.
pub(super) fn create_all(files: &[NewFile<'_>]) -> io::Result<()> {
    let mut created = Vec::new();
    let result = files.iter().try_for_each(|(path, text, mode)| {
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        let mut options = std::fs::File::options();
        let mut file = options
            .write(true)
            .create_new(true)
            .mode(mode.unwrap_or(0o666))
            .open(path)?;
        created.push(path);
        if let Some(mode) = mode {
            file.set_permissions(std::fs::Permissions::from_mode(*mode))?;
        }
        file.write_all(text.as_bytes())
    });
    if result.is_err() {
        for path in created {
            // The first error is the one to report.
            let _ = std::fs::remove_file(path);
        }
    }
    result
}

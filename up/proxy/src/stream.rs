//! Finds nginx's stream module, which the tunnels to and from hosts of version 0.2 need.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::{MemfdFlags, memfd_create};

const FILE_NAME: &str = "ngx_stream_module.so";
/// Uses the parts of the module that the tunnels need.
const TRIAL: &str =
    "pid /dev/null; error_log stderr; events {} stream { ssl_preread on; proxy_ssl on; }";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Module {
    BuiltIn,
    File(PathBuf),
}

/// `build` is the output of `nginx -V`. `None` unless the module is installed and has TLS.
pub(crate) fn find(nginx: &Path, build: &str) -> Option<Module> {
    find_by(build, |file| loads(nginx, file))
}

/// Debian 11 and Ubuntu 22.04 build the module apart from the program, whose options then do not name it.
fn find_by(build: &str, loads: impl Fn(&Path) -> bool) -> Option<Module> {
    let words = Vec::from_iter(build.split_whitespace());
    let has = |option: &str| words.contains(&option);
    let value = |option: &str| {
        words
            .iter()
            .rev()
            .find_map(|word| word.strip_prefix(option))
    };
    let has_tls = has("--with-stream_ssl_module") && has("--with-stream_ssl_preread_module");
    if has("--with-stream") && !has("--with-stream=dynamic") {
        return has_tls.then_some(Module::BuiltIn);
    }
    let file = Path::new(value("--prefix=").unwrap_or("/usr/local/nginx"))
        .join(value("--modules-path=").unwrap_or("modules"))
        .join(FILE_NAME);
    // The trial takes 15 ms of each start.
    let is_named = has_tls && has("--with-stream=dynamic");
    (file.is_file() && (is_named || loads(&file))).then_some(Module::File(file))
}

fn loads(nginx: &Path, module: &Path) -> bool {
    let trial = || -> std::io::Result<bool> {
        // nginx reads as many bytes as the file's size says, so a pipe would be empty.
        let mut file = std::fs::File::from(memfd_create("nginx.conf", MemfdFlags::CLOEXEC)?);
        write!(file, "load_module \"{}\"; {TRIAL}", module.display())?;
        let mut command = Command::new(nginx);
        command.args(["-t", "-c", "/dev/stdin"]).stdin(file);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        Ok(command.status()?.success())
    };
    trial().unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_module_counts_if_it_is_installed_and_has_tls() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("modules/ngx_stream_module.so");
        std::fs::create_dir(home.path().join("modules")).unwrap();
        std::fs::write(&file, "").unwrap();
        let installed = Some(Module::File(file));
        for (build, expected) in [
            ("--with-stream TLS", Some(Module::BuiltIn)),
            ("--with-stream --with-stream_ssl_module", None),
            ("TLS", None),
            ("--prefix=HOME DYNAMIC TLS", installed.clone()),
            (
                "--prefix=/x --modules-path=HOME/modules DYNAMIC TLS",
                installed.clone(),
            ),
            ("--prefix=HOME --modules-path=lib DYNAMIC TLS", None),
            ("--prefix=HOME", installed),
        ] {
            let text = build
                .replace(
                    "TLS",
                    "--with-stream_ssl_module --with-stream_ssl_preread_module",
                )
                .replace("DYNAMIC", "--with-stream=dynamic")
                .replace("HOME", home.path().to_str().unwrap());
            assert_eq!(find_by(&text, |_| true), expected, "{build}");
        }
    }

    #[test]
    fn a_module_that_the_options_do_not_name_counts_if_nginx_loads_it() {
        let nginx = Path::new("/usr/sbin/nginx");
        let build = crate::requests::build_of(nginx);
        let words = build.split_whitespace();
        let unnamed = Vec::from_iter(words.filter(|word| !word.contains("stream"))).join(" ");
        assert!(matches!(find(nginx, &unnamed), Some(Module::File(_))));
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join(FILE_NAME), "").unwrap();
        let damaged = format!("{unnamed} --modules-path={}", home.path().display());
        assert_eq!(find(nginx, &damaged), None);
    }
}

//! Finds nginx's stream module, which the tunnels between the hosts of a fleet need.

use std::path::{Path, PathBuf};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Module {
    BuiltIn,
    File(PathBuf),
}

/// `build` is the output of `nginx -V`. `None` unless the module is installed and has TLS.
pub(crate) fn find(build: &str) -> Option<Module> {
    let words = Vec::from_iter(build.split_whitespace());
    let has = |option: &str| words.contains(&option);
    let value = |option: &str| {
        words
            .iter()
            .rev()
            .find_map(|word| word.strip_prefix(option))
    };
    if !has("--with-stream_ssl_module") || !has("--with-stream_ssl_preread_module") {
        return None;
    }
    if !has("--with-stream=dynamic") {
        return has("--with-stream").then_some(Module::BuiltIn);
    }
    let file = Path::new(value("--prefix=").unwrap_or("/usr/local/nginx"))
        .join(value("--modules-path=").unwrap_or("modules"))
        .join("ngx_stream_module.so");
    file.is_file().then_some(Module::File(file))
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
                installed,
            ),
            ("--prefix=HOME --modules-path=lib DYNAMIC TLS", None),
            ("--prefix=HOME DYNAMIC", None),
        ] {
            let text = build
                .replace(
                    "TLS",
                    "--with-stream_ssl_module --with-stream_ssl_preread_module",
                )
                .replace("DYNAMIC", "--with-stream=dynamic")
                .replace("HOME", home.path().to_str().unwrap());
            assert_eq!(find(&text), expected, "{build}");
        }
    }
}

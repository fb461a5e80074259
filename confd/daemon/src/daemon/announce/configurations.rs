//! Reads the sites in the whole configuration of the user's own proxy, of which a rendered file is often only a part.
//!
//! It reads the files and runs no program, so it works with every way to reload. A main file of nginx counts only if it includes the
//! rendered file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use confd_decide::passes::Passes;

use crate::system::nginx_files::{NginxFiles, flag, main_candidates, matches};

/// A rendered file of a proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) dest: PathBuf,
    /// If the file has nginx's syntax: the driver's command, which may be empty.
    pub(super) nginx_command: Option<String>,
}

/// Reads each configuration once.
#[derive(Default)]
pub(super) struct Configurations {
    /// By the main file.
    nginx: BTreeMap<PathBuf, (NginxFiles, Arc<Passes>)>,
    /// By the folder of the rendered files.
    haproxy: BTreeMap<PathBuf, Option<Arc<Passes>>>,
}

impl Configurations {
    pub(super) fn passes_around(&mut self, part: &Part) -> Option<Arc<Passes>> {
        let folder = part.dest.parent()?;
        let Some(command) = &part.nginx_command else {
            let known = self.haproxy.entry(folder.to_owned());
            return known
                .or_insert_with(|| read_haproxy(folder).map(Arc::new))
                .clone();
        };
        let prefix = Path::new(flag(command, "-p").unwrap_or_default());
        let named = flag(command, "-c").map(|main| prefix.join(main));
        let mut mains = named.into_iter().chain(main_candidates(&part.dest));
        mains.find_map(|main| {
            let (files, passes) = self.nginx.entry(main).or_insert_with_key(|main| {
                let files =
                    NginxFiles::read(main, main.parent().unwrap_or(main)).unwrap_or_default();
                let passes = Arc::new(Passes::of_nginx(&files.tree));
                (files, passes)
            });
            files.has(&part.dest).then(|| Arc::clone(passes))
        })
    }
}

/// haproxy has no `include`. It is usually started with `-f haproxy.cfg -f conf.d`.
fn read_haproxy(folder: &Path) -> Option<Passes> {
    let mut text = std::fs::read(folder.parent()?.join("haproxy.cfg")).ok()?;
    for path in matches(&folder.join("*.cfg")) {
        text.push(b'\n');
        text.extend(std::fs::read(path).unwrap_or_default());
    }
    Some(Passes::of_text(&text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_counts_only_if_it_has_the_rendered_file() {
        let home = tempfile::tempdir().unwrap();
        let pass = "server { server_name a.test; location /v1 { proxy_pass http://a; } }";
        for (name, text) in [
            (
                "etc/nginx.conf",
                "http { include conf.d/*.conf; include sites/*; }",
            ),
            ("etc/conf.d/a.conf", ""),
            ("etc/conf.d/a.off", ""),
            ("etc/sites/a", "server { server_name a.test; include v1; }"),
            (
                "etc/sites/.a.swp",
                "server { server_name b.test; location / { proxy_pass http://a; } }",
            ),
            ("etc/v1", "location /v1 { proxy_pass http://a; }"),
            ("other/main", "include ../rendered; include ../etc/sites/a;"),
            ("other/v1", "location /v1 { proxy_pass http://a; }"),
            ("rendered", ""),
            (
                "haproxy.cfg",
                "defaults\n mode http\nfrontend f\n use_backend a if { hdr(host) a.test } { path /v1 }",
            ),
            ("backends/a.cfg", "backend a"),
        ] {
            let path = home.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let command = format!("nginx -p '{}' -c other/main", home.path().display());
        for (dest, command, is_found) in [
            ("etc/conf.d/a.conf", Some(""), true),
            ("etc/conf.d/a.off", Some(""), false),
            ("rendered", Some(""), false),
            ("rendered", Some(&*command), true),
            ("backends/a.cfg", None, true),
        ] {
            let part = Part {
                dest: home.path().join(dest),
                nginx_command: command.map(str::to_owned),
            };
            let expected = is_found.then(|| Arc::new(Passes::of_text(pass.as_bytes())));
            assert_eq!(
                Configurations::default().passes_around(&part),
                expected,
                "{dest}"
            );
        }
    }
}

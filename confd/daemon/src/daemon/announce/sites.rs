//! Finds the sites of a rendered file for `muster explain`. If the file has only upstreams, nginx's other files have their sites.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use catalog::agent::Contents;
use catalog::site::Site;
use confd_decide::listing::{Files, Reload};
use confd_decide::reload::Driver;
use confd_decide::sites::Sites;

use crate::system::nginx_files::{NginxFiles, flag, main_candidates};

/// Reads each main file once, for all resources of one update.
#[derive(Default)]
pub(super) struct SiteFinder(BTreeMap<PathBuf, NginxFiles>);

impl SiteFinder {
    pub(super) async fn sites(
        &mut self,
        files: &Files,
        dest: &Path,
        contents: &Contents,
    ) -> Vec<Site> {
        let Some(file) = files.running.as_ref().filter(|file| file.is_proxy) else {
            return Vec::new();
        };
        let mut sites = Sites::parse(&String::from_utf8_lossy(&file.text));
        if !sites.may_be_elsewhere() {
            return sites.with_servers(contents);
        }
        let named = match &files.reload {
            Reload::Driver(Driver::Nginx(nginx)) => flag(&nginx.command, "-c").map(PathBuf::from),
            _ => None,
        };
        for main in named.into_iter().chain(main_candidates(dest)) {
            if !self.0.contains_key(&main) {
                let path = main.clone();
                let read = move || NginxFiles::read(&path, path.parent()?).ok();
                let whole = tokio::task::spawn_blocking(read).await.ok().flatten();
                self.0.insert(main.clone(), whole.unwrap_or_default());
            }
            if let Some(whole) = self.0.get(&main).filter(|whole| whole.has(dest)) {
                sites.read_nginx(&whole.tree);
                break;
            }
        }
        sites.with_servers(contents)
    }
}

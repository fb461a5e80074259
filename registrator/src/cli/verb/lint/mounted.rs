//! The files that a Compose file mounts into nginx-proxy: passwords, CAs for client certificates, and nginx's own settings
//! for a host (nginx-proxy documentation, "Basic Authentication Support" and "Custom Nginx Configuration").
//! muster applies none of them, so `lint` names the hosts that would be served without them.

use std::path::{Path, PathBuf};

use catalog::route::{Access, Route};

use super::Remarks;
use crate::cli::verb::compose::{Mount, Service};
use crate::rules::routes::Claims;

const ROOT: &str = "/etc/nginx";
const PASSWORDS: &str = "htpasswd";
const SETTINGS: &str = "vhost.d";
const CERTIFICATES: &str = "certs";
/// Beginnings of the directives of nginx that may refuse a request.
const REFUSALS: [&str; 9] = [
    "access_by_lua",
    "auth_basic_user_file",
    "auth_request",
    "deny",
    "include",
    "internal",
    "limit_except",
    "return",
    "ssl_verify_client",
];

pub(super) struct File {
    /// Its path below [`ROOT`].
    name: String,
    /// `None` if it is for all hosts.
    host: Option<String>,
    effect: Effect,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Password,
    MayRestrict,
    Harmless,
}

impl File {
    fn new(folder: &str, name: &str, path: &Path) -> Option<Self> {
        let (host, effect) = match folder {
            _ if name.starts_with('.') => return None,
            PASSWORDS => (Some(host_of(name)), Effect::Password),
            CERTIFICATES if name == "ca.crt" => (None, Effect::MayRestrict),
            CERTIFICATES => (Some(name.strip_suffix(".ca.crt")?), Effect::MayRestrict),
            _ => (
                Some(host_of(name)).filter(|host| *host != "default"),
                match agent::input::read_text(path).is_ok_and(|text| !may_refuse(&text)) {
                    true => Effect::Harmless,
                    false => Effect::MayRestrict,
                },
            ),
        };
        // acme-companion writes a default for its challenges.
        (host.is_some() || effect != Effect::Harmless).then(|| Self {
            name: format!("{folder}/{name}"),
            host: host.map(str::to_ascii_lowercase),
            effect,
        })
    }

    fn is_for(&self, route: &Route) -> bool {
        self.host.as_ref().is_none_or(|host| *host == route.host)
    }
}

/// The name of a file without the endings for a location and for the SHA-1 of a path.
fn host_of(name: &str) -> &str {
    let name = name.strip_suffix("_override").unwrap_or(name);
    let name = name.strip_suffix("_location").unwrap_or(name);
    match name.rsplit_once('_') {
        Some((host, hash)) if hash.len() == 40 && !hash.contains('.') => host,
        _ => name,
    }
}

/// The end of a message about a file of `vhost.d`: where its directives go. Empty for other files.
fn addition_for(name: &str, host: &str) -> String {
    let Some(file) = name.strip_prefix(SETTINGS) else {
        return String::new();
    };
    let place = if file.ends_with("_location") {
        "location"
    } else {
        "server"
    };
    let host = if host_of(file) == "/default" {
        String::new()
    } else {
        format!("{host}.")
    };
    format!(". Its directives go into nginx/{host}{place}.conf in the folder of --proxy-include")
}

fn may_refuse(text: &str) -> bool {
    let lines = text.lines().filter_map(|line| line.split('#').next());
    let mut directives = lines.flat_map(|line| line.split([';', '{', '}']));
    directives.any(|one| REFUSALS.iter().any(|name| one.trim().starts_with(name)))
}

/// The files that a volume puts into one of nginx-proxy's folders. `None` if they cannot be listed.
fn in_folder(folder: &str, mount: &Mount, base: &Path) -> Option<Vec<(String, PathBuf)>> {
    let (target, inside) = (Path::new(&mount.target), Path::new(ROOT).join(folder));
    let source = base.join(&mount.source);
    let is_named_volume = !mount.source.starts_with(['.', '/']);
    let name_of = |path: &Path| Some(path.file_name()?.to_string_lossy().into_owned());
    let listed = if target.parent() == Some(&inside) {
        return Some(vec![(name_of(target)?, source)]);
    } else if target == inside && !source.is_file() {
        source
    } else if target == Path::new(ROOT) && source.join(folder).is_dir() {
        source.join(folder)
    } else {
        return Some(Vec::new());
    };
    let entries = std::fs::read_dir(listed)
        .ok()
        .filter(|_| !is_named_volume)?;
    let named = |entry: std::io::Result<std::fs::DirEntry>| {
        let path = entry.ok()?.path();
        Some((name_of(&path)?, path))
    };
    entries.map(named).collect()
}

/// Reads the volumes of the services that have no route themselves. `base` is the Compose file's folder.
pub(super) fn read(all: &[(&Service, Claims)], base: &Path, remarks: &mut Remarks) -> Vec<File> {
    let proxies = all.iter().filter(|(_, claims)| !claims.wants_route);
    let mut files = Vec::new();
    for mount in proxies.flat_map(|(service, _)| &service.mounts) {
        for folder in [PASSWORDS, SETTINGS, CERTIFICATES] {
            let found = in_folder(folder, mount, base);
            if found.is_none() && folder != CERTIFICATES {
                remarks.warnings.insert(format!(
                    "nginx-proxy's {folder}/ cannot be read from the volume {}. A host that a file in it protects is served open",
                    mount.written
                ));
            }
            let found = found.into_iter().flatten();
            files.extend(found.filter_map(|(name, path)| File::new(folder, &name, &path)));
        }
    }
    files.sort_by(|one, other| one.name.cmp(&other.name));
    files.dedup_by(|one, other| one.name == other.name);
    let routes: Vec<Route> = all.iter().flat_map(|(_, claims)| claims.routes()).collect();
    for file in files.iter().filter(|file| file.effect != Effect::Harmless) {
        if !routes.iter().any(|route| file.is_for(route)) {
            remarks.warnings.insert(format!(
                "nginx-proxy's {} is for no route of this file. If another container has that host, it is served open",
                file.name
            ));
        }
    }
    files
}

/// Names the routes of one service whose file has no counterpart in the labels.
pub(super) fn faults(files: &[File], claims: &Claims, remarks: &mut Remarks) -> Vec<String> {
    let mut faults = Vec::new();
    for route in claims.routes() {
        let (host, access) = (&route.host, &route.options.access);
        let asks = access.is_closed() || access.password().is_some() || access.login().is_some();
        for File { name, effect, .. } in files.iter().filter(|file| file.is_for(&route)) {
            let advice = addition_for(name, host);
            let text = match effect {
                Effect::Password if !asks => {
                    format!(
                        "{host} would be served without the password in nginx-proxy's {name}; put its users into the label muster.route.auth"
                    )
                }
                Effect::MayRestrict if *access == Access::Open => format!(
                    "{host} would be served without nginx-proxy's {name}, which may restrict access; protect it with the label \
                     muster.route.allow or muster.route.auth, or set muster.route=none{advice}"
                ),
                Effect::MayRestrict => {
                    let text = format!(
                        "nginx-proxy's {name} is not applied; compare it with the protection of {host}{advice}"
                    );
                    remarks.warnings.insert(text);
                    continue;
                }
                Effect::Harmless => {
                    let text = format!("nginx-proxy's {name} is not applied to {host}{advice}");
                    remarks.harmless.insert(text.clone());
                    text
                }
                Effect::Password => continue,
            };
            if !faults.contains(&text) {
                faults.push(text);
            }
        }
    }
    faults
}

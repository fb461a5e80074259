//! Pure: Which program reads a resource's file, as far as the resource shows it. `agent/programs.rs` gives the resources
//! of one program a common reconciler.

use std::path::Path;

use crate::proxy::{Proxy, declared};
use crate::reload::Driver;
use crate::resource::Resource;

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reader {
    /// See [`Resource::group`].
    pub reload: Option<String>,
    /// The resource has no reload of its own, so a program under `--exec` reads its file.
    pub(crate) is_passive: bool,
    pub proxy: Option<Proxy>,
}

impl Reader {
    pub fn of(resource: &Resource) -> Self {
        let mut files = std::iter::once(resource).chain(&resource.files);
        Self {
            reload: resource.group(),
            is_passive: !resource.has_reload(),
            proxy: files.find_map(proxy_of),
        }
    }

    /// For a resource file that does not parse: what its words show.
    pub fn guess(text: &str) -> Self {
        let lines = text.lines().filter_map(|line| line.split('#').next());
        Self {
            reload: None,
            is_passive: !lines.clone().any(|line| line.contains("reload")),
            proxy: named_proxy(lines),
        }
    }

    /// Whether both files share a reload, or are for the same kind of proxy.
    pub fn is_same(&self, other: &Self, has_exec: bool) -> bool {
        (self.reload.is_some() && self.reload == other.reload)
            || (self.proxy.is_some() && self.proxy == other.proxy)
            || (has_exec && self.is_passive && other.is_passive)
    }
}

fn proxy_of(resource: &Resource) -> Option<Proxy> {
    if let Some((proxy, _)) = declared(resource) {
        return Some(proxy);
    }
    let target = match &resource.reload {
        Some(Driver::Signal { pid_file, .. }) => pid_file.to_str(),
        Some(Driver::Systemd { unit: name, .. } | Driver::Docker { label: name, .. }) => {
            Some(name.as_str())
        }
        Some(driver) => Proxy::of(driver).map(Proxy::name),
        None => None,
    };
    let texts = [
        target,
        resource.reload_cmd.as_deref(),
        resource.check_cmd.as_deref(),
        resource.dest.parent().and_then(Path::to_str),
    ];
    named_proxy(texts.into_iter().flatten())
}

fn named_proxy<'a>(texts: impl Iterator<Item = &'a str>) -> Option<Proxy> {
    let mut words = texts.flat_map(|text| text.split(|letter: char| !letter.is_alphanumeric()));
    let proxies = [Proxy::Nginx, Proxy::Haproxy];
    words.find_map(|word| proxies.into_iter().find(|proxy| proxy.name() == word))
}

/// Whether a configuration or command may include this file: by its name, or by a wildcard in its folder.
pub fn includes(text: &str, file: &Path) -> bool {
    let name = |path: &Path| Some(path.file_name()?.to_str()?.to_owned());
    let wildcard = file.parent().and_then(name).map(|folder| folder + "/*");
    let mut mentions = name(file).into_iter().chain(wildcard);
    mentions.any(|mention| text.contains(&mention))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defaults::Defaults;
    use crate::resource::parse;

    fn reader(settings: &str) -> Reader {
        let dest = if settings.contains("dest") {
            ""
        } else {
            "dest: /srv/a\n"
        };
        let text = format!("src: a\nkeys: [/]\n{dest}{settings}");
        Reader::of(&parse("a.yaml", &text, &Defaults::default()).unwrap())
    }

    #[test]
    fn files_have_one_reader_if_they_share_a_reload_or_a_kind_of_proxy() {
        let (nginx, haproxy) = (
            "reload: {driver: nginx}",
            "reload: {driver: haproxy_runtime, socket: /a, master: /b}",
        );
        for (first, second, expected) in [
            ("reload_cmd: reload", "reload_cmd: reload", true),
            ("reload_cmd: reload a", "reload_cmd: reload b", false),
            (nginx, "reload_cmd: /usr/sbin/nginx -s reload", true),
            (nginx, "check_cmd: nginx -t", true),
            (nginx, "output_format: nginx", true),
            (nginx, "dest: /etc/nginx/allow.conf", true),
            (
                nginx,
                "reload: {driver: signal, pid_file: /run/nginx.pid}",
                true,
            ),
            (
                haproxy,
                "reload: {driver: systemd, unit: haproxy.service}",
                true,
            ),
            (
                haproxy,
                "reload: {driver: haproxy_master, socket: /b}",
                true,
            ),
            (nginx, haproxy, false),
            (nginx, "dest: /etc/prometheus/nginx.json", false),
            ("", "", false),
        ] {
            let is_same = reader(first).is_same(&reader(second), false);
            assert_eq!(is_same, expected, "{first} and {second}");
        }
        assert!(reader("").is_same(&reader(""), true));
        assert!(!reader("").is_same(&reader("reload_cmd: reload"), true));
    }

    #[test]
    fn a_file_that_does_not_parse_is_known_by_its_words() {
        let nginx = reader("reload: {driver: nginx}");
        assert!(Reader::guess("mdoe: 1\nreload: {driver: nginx").is_same(&nginx, false));
        assert!(!Reader::guess("reload_cmd: [ # unlike nginx").is_same(&nginx, true));
        assert!(Reader::guess("mdoe: 1").is_same(&reader(""), true));
    }

    #[test]
    fn a_file_is_included_by_its_name_or_its_folder() {
        let file = Path::new("/etc/nginx/conf.d/web.conf");
        assert!(includes("include web.conf;", file));
        assert!(includes("include conf.d/*.conf;", file));
        assert!(!includes("include {{src}}; include sites/*;", file));
    }
}

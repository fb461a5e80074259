//! Pure: Finds the sites in a configuration of nginx or haproxy, and the upstream of each, for `muster explain`.
//! A rule that depends on more than the host name and the path is left out.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use catalog::agent::Contents;
use catalog::site::{DEFAULT_HOST, Site};
use confd_templates::render::directives::{self, Directive};

use crate::reload::haproxy::{is_haproxy, is_section, split_words};
use crate::servers::{Mention, mentions};

/// The sites and upstreams of one file.
#[derive(Debug, Default)]
pub struct Sites {
    is_nginx: bool,
    /// Without their servers.
    sites: Vec<Site>,
    /// The enabled servers; `None` for one that is no address.
    upstreams: BTreeMap<String, Vec<Option<SocketAddr>>>,
}

/// Host names and path prefixes, of which a request needs one each unless there are none.
#[derive(Clone, Default)]
struct Condition {
    hosts: Vec<String>,
    paths: Vec<String>,
}

impl Sites {
    pub fn parse(text: &str) -> Self {
        if is_haproxy(text) {
            return Self::of_haproxy(text);
        }
        let tree = directives::parse(text, None).unwrap_or_default();
        let mut found = Self {
            is_nginx: true,
            ..Self::default()
        };
        for upstream in blocks(&tree, "upstream") {
            let servers = upstream
                .children()
                .iter()
                .filter(|line| line.name() == "server");
            let servers = servers.filter(|server| !is_disabled(&server.words));
            let addresses = servers.map(|server| server.word(1).parse().ok()).collect();
            found
                .upstreams
                .insert(upstream.word(1).to_owned(), addresses);
        }
        found.read_nginx(&tree);
        for site in &found.sites {
            if let Ok(address) = site.upstream.parse() {
                found
                    .upstreams
                    .insert(site.upstream.clone(), vec![Some(address)]);
            }
        }
        found
    }

    /// Replaces the sites with those of this configuration, which may include the file.
    pub fn read_nginx(&mut self, tree: &[Directive]) {
        self.sites.clear();
        let servers: Vec<&Directive> = blocks(tree, "server").collect();
        for server in &servers {
            let names = server
                .children()
                .iter()
                .filter(|line| line.name() == "server_name");
            let names = names.flat_map(|line| (1..line.words.len()).map(|at| line.word(at)));
            let mut hosts = Vec::new();
            for name in names.filter(|name| !matches!(*name, "" | "_") && !name.starts_with('~')) {
                hosts.push(name.trim_start_matches('.').to_ascii_lowercase());
                hosts.extend(
                    name.starts_with('.')
                        .then(|| format!("*{}", name.to_ascii_lowercase())),
                );
            }
            if servers.len() == 1 && hosts.is_empty() {
                hosts.push(DEFAULT_HOST.to_owned());
            }
            if !hosts.is_empty() {
                self.add_locations(server, &hosts);
            }
        }
    }

    fn add_locations(&mut self, block: &Directive, hosts: &[String]) {
        for location in block
            .children()
            .iter()
            .filter(|line| line.name() == "location")
        {
            let path = match location.word(1) {
                "=" | "^~" => location.word(2).to_owned(),
                "~" | "~*" => location.words[1..].join(" "),
                prefix => prefix.to_owned(),
            };
            for pass in location.children().iter().filter(|line| is_pass(line)) {
                self.sites.push(Site {
                    hosts: hosts.to_vec(),
                    path: path.clone(),
                    upstream: split_target(pass.word(1)).1.to_owned(),
                    servers: Vec::new(),
                });
            }
            self.add_locations(location, hosts);
        }
    }

    fn of_haproxy(text: &str) -> Self {
        let lines: Vec<Vec<String>> = text
            .lines()
            .flat_map(split_words)
            .filter(|words| !words.is_empty())
            .collect();
        let (mut found, mut is_http_default) = (Self::default(), false);
        for section in lines.chunk_by(|_, next| !is_section(&next[0])) {
            let value = |keyword: &str| section.iter().rfind(|words| words[0] == keyword)?.get(1);
            let is_http = value("mode").map(|mode| mode == "http");
            let (kind, name) = (section[0][0].as_str(), section[0].get(1));
            if kind == "defaults" {
                is_http_default = is_http == Some(true);
            }
            if let ("backend" | "listen", Some(name)) = (kind, name) {
                let servers = section
                    .iter()
                    .filter(|words| words[0] == "server" && !is_disabled(words));
                let addresses = servers.map(|words| words.get(2)?.parse().ok()).collect();
                found.upstreams.insert(name.clone(), addresses);
            }
            if matches!(kind, "frontend" | "listen") {
                let is_stats =
                    kind == "listen" && value("stats").is_some() && value("server").is_none();
                let default =
                    value("default_backend").or(name.filter(|_| kind == "listen" && !is_stats));
                found.add_frontend(
                    section,
                    default.filter(|_| is_http.unwrap_or(is_http_default)),
                );
            }
        }
        found
    }

    fn add_frontend<'a>(&mut self, section: &'a [Vec<String>], mut default: Option<&'a String>) {
        let mut rules = Vec::new();
        for words in section.iter().filter(|words| words[0] == "use_backend") {
            let terms = words
                .get(3..)
                .filter(|_| words[2] == "if")
                .unwrap_or_default();
            for terms in terms.split(|word| word == "or" || word == "||") {
                match Condition::of_terms(terms, section) {
                    Some(condition) => rules.push((condition, &words[1])),
                    // That rule may take the request.
                    None => default = None,
                }
            }
        }
        rules.extend(default.map(|backend| (Condition::default(), backend)));
        let or = |list: Vec<String>, all: &str| {
            if list.is_empty() {
                vec![all.to_owned()]
            } else {
                list
            }
        };
        for (condition, backend) in rules {
            let hosts = or(condition.hosts, DEFAULT_HOST);
            self.sites
                .extend(or(condition.paths, "/").into_iter().map(|path| Site {
                    hosts: hosts.clone(),
                    path,
                    upstream: backend.clone(),
                    servers: Vec::new(),
                }));
        }
    }

    /// Whether another file of nginx may have the sites of an upstream.
    pub fn may_be_elsewhere(&self) -> bool {
        let used: BTreeSet<&String> = self.sites.iter().map(|site| &site.upstream).collect();
        self.is_nginx && self.upstreams.keys().any(|name| !used.contains(name))
    }

    /// The sites whose upstreams have registered instances, or no server at all.
    pub fn with_servers(self, contents: &Contents) -> Vec<Site> {
        let addresses = contents
            .addresses
            .values()
            .chain(contents.relay_addresses.values());
        let registered: BTreeSet<SocketAddr> = addresses.copied().collect();
        let mut found = Vec::new();
        for mut site in self.sites {
            let Some(servers) = self.upstreams.get(&site.upstream) else {
                continue;
            };
            let addresses = servers.iter().flatten().copied();
            site.servers = addresses
                .filter(|address| registered.contains(address))
                .collect();
            // A site for HTTP and one for HTTPS are often alike.
            if (servers.is_empty() || !site.servers.is_empty()) && !found.contains(&site) {
                found.push(site);
            }
        }
        found
    }
}

impl Condition {
    /// Reads terms that must all hold: names of ACLs, and tests in braces.
    fn of_terms(mut terms: &[String], section: &[Vec<String>]) -> Option<Self> {
        let mut condition = Self::default();
        terms.first()?;
        while let Some((first, rest)) = terms.split_first() {
            terms = rest;
            if first == "{" {
                let end = rest.iter().position(|word| word == "}")?;
                condition.add_test(&rest[..end])?;
                terms = &rest[end + 1..];
                continue;
            }
            let is_named = |words: &&Vec<String>| words[0] == "acl" && words.get(1) == Some(first);
            section.iter().find(is_named)?;
            for acl in section.iter().filter(is_named) {
                condition.add_test(&acl[2..])?;
            }
        }
        Some(condition)
    }

    fn add_test(&mut self, words: &[String]) -> Option<()> {
        let (fetch, mut values) = words.split_first()?;
        let fetch = fetch.to_ascii_lowercase();
        let fetch = fetch.split(',').next()?.trim_start_matches("req.");
        let (is_host, mut method) = match fetch {
            "hdr(host)" | "ssl_fc_sni" | "ssl_sni" | "req_ssl_sni" => (true, "str"),
            "path" => (false, "str"),
            "path_beg" => (false, "beg"),
            other => (true, other.strip_prefix("hdr_")?.strip_suffix("(host)")?),
        };
        loop {
            values = match values {
                [flag, rest @ ..] if flag == "-i" => rest,
                [flag, name, rest @ ..] if flag == "-m" => {
                    method = name;
                    rest
                }
                [flag, ..] if flag.starts_with('-') => return None,
                _ => break,
            };
        }
        for value in values {
            let host = value.split(':').next()?.to_ascii_lowercase();
            match (is_host, method) {
                (false, "str" | "beg") => self.paths.push(value.clone()),
                (true, "str") => self.hosts.push(host),
                (true, "beg") => self.hosts.push(format!("{host}*")),
                (true, "end") => self.hosts.push(format!("*{host}")),
                (true, "dom") => self.hosts.extend([format!("*.{host}"), host]),
                _ => return None,
            }
        }
        Some(())
    }
}

/// The blocks of this name in `http`, or at the top of an included file.
fn blocks<'a>(tree: &'a [Directive], name: &'a str) -> impl Iterator<Item = &'a Directive> {
    let http = tree.iter().filter(|block| block.name() == "http");
    let all = tree.iter().chain(http.flat_map(Directive::children));
    all.filter(move |block| block.name() == name && block.block.is_some())
}

fn is_disabled(words: &[String]) -> bool {
    let mut found = mentions(words.join(" ").as_bytes()).into_values();
    found.any(|mention| mention == Mention::DisabledServer)
}

/// Whether it is `proxy_pass`, or that of another protocol.
pub(crate) fn is_pass(directive: &Directive) -> bool {
    let module = directive.name().strip_suffix("_pass");
    matches!(
        module,
        Some("proxy" | "grpc" | "fastcgi" | "uwsgi" | "scgi" | "memcached")
    )
}

/// The scheme with its `://`, the upstream or address, and the rest.
pub(crate) fn split_target(target: &str) -> (&str, &str, &str) {
    let (scheme, rest) = target.split_at(target.find("://").map_or(0, |at| at + 3));
    let end = rest.find(['/', '$', '?']).filter(|at| *at > 0);
    let (name, rest) = rest.split_at(end.unwrap_or(rest.len()));
    (scheme, name, rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(sites: Sites) -> Vec<String> {
        let mut contents = Contents::default();
        contents
            .addresses
            .insert("/services/web/a".to_owned(), ([10, 0, 0, 1], 80).into());
        let line = |site: Site| {
            let servers: String = site.servers.iter().map(ToString::to_string).collect();
            format!(
                "{} {} {} {servers}",
                site.hosts.join(","),
                site.path,
                site.upstream
            )
        };
        sites
            .with_servers(&contents)
            .into_iter()
            .map(line)
            .collect()
    }

    #[test]
    fn the_sites_of_nginx_may_be_in_another_file() {
        let upstreams =
            "upstream a { server 10.0.0.1:80; } upstream empty { server 127.0.0.1:1 down; }
            upstream fixed { server db:80; }";
        let sites = "server { server_name .A.test ~^x; location / { proxy_pass http://a/; location ^~ /e { grpc_pass grpc://empty; } }
            location /f { proxy_pass http://fixed; } } server { location / { proxy_pass http://a; } }";
        let expected = [
            "a.test,*.a.test / a 10.0.0.1:80",
            "a.test,*.a.test /e empty ",
        ];
        assert_eq!(
            listed(Sites::parse(&format!("{upstreams}{sites}"))),
            expected
        );
        let mut alone = Sites::parse(upstreams);
        assert!(alone.may_be_elsewhere());
        alone.read_nginx(&directives::parse(&format!("http {{ {sites} }}"), None).unwrap());
        assert_eq!(listed(alone), expected);
        let direct = Sites::parse("server { location / { proxy_pass http://10.0.0.1:80; } }");
        assert_eq!(listed(direct), ["* / 10.0.0.1:80 10.0.0.1:80"]);
    }

    #[test]
    fn haproxy_has_a_default_site_only_if_all_its_rules_are_known() {
        let text = "defaults\n mode http\nfrontend f\n acl shop hdr(Host) -i Shop.test:8080\n acl shop hdr_end(host) .shop.test
            use_backend a if shop { path_beg /api } || { req.hdr(host) -m beg www. }\n default_backend empty
            backend a\n server x 10.0.0.1:80\nbackend empty\nlisten db\n mode tcp\n server x 10.0.0.1:80\n";
        let expected = [
            "shop.test,*.shop.test /api a 10.0.0.1:80",
            "www.* / a 10.0.0.1:80",
            "* / empty ",
        ];
        assert_eq!(listed(Sites::parse(text)), expected);
        let unknown = text.replace(
            " default_backend",
            " use_backend a if !shop\n use_backend\n default_backend",
        );
        assert_eq!(listed(Sites::parse(&unknown)), expected[..2]);
    }
}

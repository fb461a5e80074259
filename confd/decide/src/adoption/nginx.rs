//! Pure: Adopts the servers of nginx's upstreams, and the addresses in `proxy_pass` and its like.
//!
//! Such an address gets an upstream of its own. nginx derives the `Host` header and the default `proxy_redirect` from the
//! target's text, so both are written out with the old address. Source: the manual of ngx_http_proxy_module.

use std::collections::{BTreeMap, BTreeSet};

use confd_templates::render::directives::Directive;

use super::edits::{self, Edit, escape};
use super::selection::Selection;
use super::{Plan, Registry, Server};
use crate::sites::{is_pass, split_target};

/// nginx rejects an empty upstream, and would keep the address of the last instance.
const PLACEHOLDER: &str = "server 127.0.0.1:1 down;";

/// A file that may become a template.
pub struct File<'a> {
    /// `None` if it is not UTF-8.
    pub text: Option<&'a str>,
    /// Begins the names of its new upstreams, so that files which are adopted separately get different ones.
    pub short_name: String,
}

struct Walk<'a> {
    files: &'a BTreeMap<String, File<'a>>,
    registry: &'a Registry<'a>,
    /// Of the upstreams, in lower case.
    upstreams: BTreeSet<String>,
    /// The host names in targets, which a new upstream would capture, and the new upstreams.
    taken: BTreeSet<String>,
    /// The new upstreams, by file, by whether they are in `stream`, and by address.
    added: BTreeMap<(String, bool, String), String>,
    plan: Plan,
}

/// `tree` is the whole configuration with its includes, of which only `files` may change.
pub fn adopt<'a>(
    tree: &[Directive],
    files: &'a BTreeMap<String, File<'a>>,
    registry: &'a Registry<'a>,
) -> Plan {
    let mut walk = Walk {
        files,
        registry,
        upstreams: BTreeSet::new(),
        taken: BTreeSet::new(),
        added: BTreeMap::new(),
        plan: Plan::default(),
    };
    walk.read_names(tree);
    walk.block(&[&Directive::default().with_block(tree.to_vec())]);
    walk.plan
}

impl<'a> Walk<'a> {
    fn read_names(&mut self, block: &[Directive]) {
        for directive in block {
            if directive.name() == "upstream" {
                self.upstreams
                    .insert(directive.word(1).to_ascii_lowercase());
            } else if is_pass(directive) {
                let host = split_target(directive.word(1)).1.split(':').next();
                self.taken.extend(host.map(str::to_ascii_lowercase));
            }
            self.read_names(directive.children());
        }
    }

    /// `path` has the blocks from the outermost to this one.
    fn block(&mut self, path: &[&Directive]) {
        for directive in path.last().map_or(&[][..], |block| block.children()) {
            if directive.name() == "upstream" {
                self.upstream(directive);
            } else if is_pass(directive) {
                self.pass(directive, path);
            } else if directive.block.is_some() {
                self.block(&[path, &[directive]].concat());
            }
        }
    }

    /// `None` in a file that may not change.
    fn server(&self, directive: &Directive, address: &str, default_port: u16) -> Option<Server> {
        let file = directive.file.as_deref()?;
        let is_text = self.files.get(file)?.text.is_some();
        Some(Server {
            file: file.to_owned(),
            line: directive.line,
            span: directive.span.clone(),
            address: address.to_owned(),
            default_port: Some(default_port),
            parameters: directive.words.iter().skip(2).cloned().collect(),
            obstacle: (!is_text)
                .then(|| "a template must be UTF-8, and the file is not".to_owned()),
            obstacle_to_move: None,
        })
    }

    fn text(&self, server: &Server) -> &'a str {
        self.files
            .get(&server.file)
            .and_then(|file| file.text)
            .unwrap_or_default()
    }

    fn upstream(&mut self, upstream: &Directive) {
        let lines = upstream
            .children()
            .iter()
            .filter(|line| line.name() == "server");
        let mut servers: Vec<Server> = lines
            .filter_map(|line| self.server(line, line.word(1), 80))
            .collect();
        for server in servers
            .iter_mut()
            .filter(|server| server.parameters.iter().any(|word| word == "down"))
        {
            server.obstacle = Some("it is marked as down".to_owned());
        }
        for (selection, group) in self.plan.choose(self.registry, &servers) {
            let (first, text) = (group[0], self.text(group[0]));
            let rest = text[first.span.clone()]
                .split_once(&first.address)
                .map_or(";", |(_, rest)| rest);
            let lines = server_loop(selection, &escape(rest.trim_start_matches(['"', '\''])));
            self.plan.replace(text, &group, &lines);
        }
    }

    fn pass(&mut self, pass: &Directive, path: &[&Directive]) {
        let (scheme, address, _) = split_target(pass.word(1));
        let default_port = if matches!(scheme, "https://" | "grpcs://") {
            443
        } else {
            80
        };
        let server = self.server(pass, address, default_port);
        let Some(mut server) =
            server.filter(|_| !self.upstreams.contains(&address.to_ascii_lowercase()))
        else {
            return;
        };
        let site = path
            .iter()
            .find(|block| block.name() == "server" && block.file == pass.file);
        let settings = site.ok_or_else(|| {
            "an upstream cannot be added to a file without the `server` block".to_owned()
        });
        let settings = settings.and_then(|_| kept_settings(pass, path));
        server.obstacle = server.obstacle.or(settings.as_ref().err().cloned());
        let servers = [server];
        let (Some((selection, _)), Some(site), Ok(settings)) = (
            self.plan.choose(self.registry, &servers).pop(),
            site,
            settings,
        ) else {
            return;
        };
        let (server, text) = (&servers[0], self.text(&servers[0]));
        let is_stream = path.iter().any(|block| block.name() == "stream");
        let key = (server.file.clone(), is_stream, address.to_owned());
        let name = match self.added.get(&key) {
            Some(name) => name.clone(),
            None => self.add_upstream(server, selection, site.span.start),
        };
        if !settings.is_empty() {
            self.plan.edit(
                &server.file,
                edits::insert(text, pass.span.start, &settings),
            );
        }
        let start = pass.span.start + text[pass.span.clone()].find(address).unwrap_or_default();
        let (span, code) = (start..start + address.len(), name.clone());
        self.plan.edit(&server.file, Edit { span, code });
        self.added.insert(key, name);
    }

    /// Puts a new upstream before the site at this offset, and returns its name.
    fn add_upstream(&mut self, server: &Server, selection: Selection, at: usize) -> String {
        let file = self
            .files
            .get(&server.file)
            .map_or("", |file| &file.short_name);
        let service = &selection.service;
        let base = if service == file || service.starts_with(&format!("{file}-")) {
            service.clone()
        } else {
            format!("{file}-{service}")
        };
        let base = base
            .replace(|char: char| !char.is_ascii_alphanumeric(), "-")
            .to_ascii_lowercase();
        let (mut name, mut number) = (base.clone(), 1);
        while self.upstreams.contains(&name) || !self.taken.insert(name.clone()) {
            number += 1;
            name = format!("{base}-{number}");
        }
        let mut lines = vec![format!("upstream {name} {{")];
        lines.extend(server_loop(selection, ";").map(|line| format!("    {line}")));
        lines.extend(["}".to_owned(), String::new()]);
        self.plan
            .edit(&server.file, edits::insert(self.text(server), at, &lines));
        name
    }
}

/// `rest` follows the address.
fn server_loop(selection: Selection, rest: &str) -> [String; 5] {
    [
        selection.open,
        format!("server {{{{ instance.hostport }}}}{rest}"),
        "{% else %}".to_owned(),
        PLACEHOLDER.to_owned(),
        "{% endfor %}".to_owned(),
    ]
}

/// The directives of this name that apply in the last block, and whether they are its own. nginx inherits them only as a whole.
fn in_effect<'a>(path: &[&'a Directive], name: &str) -> Result<(Vec<&'a Directive>, bool), String> {
    for (depth, block) in path.iter().rev().enumerate() {
        if let Some(include) = block
            .children()
            .iter()
            .find(|line| line.name() == "include")
        {
            return Err(format!(
                "{} cannot be read, so its `Host` header is not known",
                include.word(1)
            ));
        }
        let found: Vec<&Directive> = block
            .children()
            .iter()
            .filter(|line| line.name() == name)
            .collect();
        if !found.is_empty() {
            return Ok((found, depth == 0));
        }
    }
    Ok((Vec::new(), false))
}

/// Whether the block or an inner one has a directive of this kind.
fn contains(block: &Directive, is_wanted: &impl Fn(&Directive) -> bool) -> bool {
    block
        .children()
        .iter()
        .any(|inner| is_wanted(inner) || contains(inner, is_wanted))
}

/// The lines that keep the requests and responses as they are when the target becomes an upstream.
fn kept_settings(pass: &Directive, path: &[&Directive]) -> Result<Vec<String>, String> {
    let module = pass.name().trim_end_matches("_pass");
    let (scheme, address, uri) = split_target(pass.word(1));
    if matches!(scheme, "https://" | "grpcs://" | "suwsgi://")
        || path.iter().any(|block| block.name() == "stream")
    {
        let is_on = |name| {
            Ok::<_, String>(
                in_effect(path, &format!("{module}_{name}"))?
                    .0
                    .iter()
                    .any(|line| line.word(1) != "off"),
            )
        };
        if (is_on("ssl_verify")? || is_on("ssl_server_name")?) && !is_on("ssl_name")? {
            return Err(format!(
                "TLS uses the address as the server's name; set {module}_ssl_name"
            ));
        }
    }
    let Some(location) = path
        .last()
        .filter(|block| block.name() != "server" && matches!(module, "proxy" | "grpc"))
    else {
        return Ok(Vec::new());
    };
    let uses_target = |line: &Directive| {
        line.words.iter().any(|word| {
            ["proxy_host", "proxy_port"]
                .iter()
                .any(|name| word.replace('{', "").contains(&format!("${name}")))
        })
    };
    let setter = format!("{module}_set_header");
    let (headers, are_own) = in_effect(path, &setter)?;
    let (redirects, _) = in_effect(path, "proxy_redirect")?;
    if let Some(line) = headers
        .iter()
        .chain(&redirects)
        .find(|line| uses_target(line))
    {
        return Err(format!(
            "{} in line {} uses the target's name or port",
            line.name(),
            line.line
        ));
    }
    let mut lines = Vec::new();
    if !headers
        .iter()
        .any(|line| line.word(1).eq_ignore_ascii_case("host"))
    {
        let usual_port = if scheme == "https://" { ":443" } else { ":80" };
        let line = format!(
            "{setter} Host {};",
            address
                .strip_suffix(usual_port)
                .filter(|_| module == "proxy")
                .unwrap_or(address)
        );
        let has_inner = location
            .children()
            .iter()
            .any(|inner| contains(inner, &is_pass));
        if has_inner || !(are_own || headers.is_empty()) {
            return Err(format!(
                "an upstream would change its `Host` header; add `{line}` or another Host to its other headers"
            ));
        }
        lines.push(line);
    }
    let has_default =
        redirects.is_empty() || redirects.iter().any(|line| line.word(1) == "default");
    if module == "proxy" && has_default && !uri.contains('$') {
        let prefix = location
            .words
            .last()
            .map_or("/", |word| word.trim_start_matches(['=', '^', '~']));
        lines.push(match uri {
            "" => format!("proxy_redirect {scheme}{address}/ /;"),
            _ => format!("proxy_redirect {} {prefix};", pass.words[1]),
        });
    }
    if location.name() != "location" && !lines.is_empty() {
        return Err(format!(
            "an upstream would change its `Host` header or its redirects, which `{}` cannot set",
            location.name()
        ));
    }
    Ok(lines.iter().map(|line| escape(line)).collect())
}

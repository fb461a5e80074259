//! Pure: Adopts the servers of haproxy's backends. A loop gives each server a new name, so a server stays if anything uses its name.

use std::ops::Range;

use super::edits::escape;
use super::{Plan, Registry, Server};
use crate::reload::haproxy::{is_section, split_words};

/// The name never passes to another instance; see docs/guides/templates.md.
const SERVER: &str = "server {{ instance.instance }}-{{ instance.address }}:{{ instance.port }} {{ instance.hostport }}";
/// Parameters whose values identify one server, or that take it out of use.
const OWN_PARAMETERS: [&str; 4] = ["cookie", "id", "track", "disabled"];
/// Keywords with a port or address that may only fit the server's present address.
const ADDRESS_KEYWORDS: [&str; 3] = ["port", "agent-port", "source"];

struct Line {
    number: usize,
    /// Without the indentation and the comment.
    span: Range<usize>,
    words: Vec<String>,
}

/// The text has passed [`crate::format::Format::Haproxy`].
pub fn adopt(file: &str, text: &str, registry: &Registry<'_>) -> Plan {
    let (lines, mut plan) = (lines(text), Plan::default());
    let mut defaults: &[Line] = &[];
    for section in lines.chunk_by(|_, next| !is_section(&next.words[0])) {
        let backend = match &section[0].words[..] {
            [kind, name, ..] if kind == "backend" || kind == "listen" => name,
            [kind, ..] if kind == "defaults" => {
                defaults = section;
                continue;
            }
            _ => continue,
        };
        let settings = defaults
            .iter()
            .chain(section)
            .filter(|line| line.words[0] != "server");
        let settings: Vec<&Line> = settings.collect();
        // `.if` chooses lines, and `default-server` applies to the later ones.
        for part in section
            .split(|line| line.words[0].starts_with('.') || line.words[0] == "default-server")
        {
            let servers = part
                .iter()
                .filter_map(|line| server(file, line, backend, &settings, &lines));
            let servers: Vec<Server> = servers.collect();
            for (selection, group) in plan.choose(registry, &servers) {
                let mut parameters = &text[group[0].span.clone()];
                for _ in 0..3 {
                    parameters = parameters
                        .trim_start()
                        .trim_start_matches(|char: char| !char.is_whitespace());
                }
                let server = format!("{SERVER}{}", escape(parameters));
                plan.replace(
                    text,
                    &group,
                    &[selection.open, server, "{% endfor %}".to_owned()],
                );
            }
        }
    }
    plan
}

fn lines(text: &str) -> Vec<Line> {
    let (mut found, mut offset) = (Vec::new(), 0);
    for (index, raw) in text.split_inclusive('\n').enumerate() {
        let line = raw.trim_end();
        if let Some(words) = split_words(line).ok().filter(|words| !words.is_empty()) {
            let mut starts = line.match_indices('#').map(|(at, _)| &line[..at]);
            let code = starts
                .find(|code| split_words(code).as_ref() == Ok(&words))
                .unwrap_or(line);
            found.push(Line {
                number: index + 1,
                span: offset + line.len() - line.trim_start().len()..offset + code.trim_end().len(),
                words,
            });
        }
        offset += raw.len();
    }
    found
}

/// `settings` are the other lines of its backend and of the defaults.
fn server(
    file: &str,
    line: &Line,
    backend: &str,
    settings: &[&Line],
    all: &[Line],
) -> Option<Server> {
    let [keyword, name, address, parameters @ ..] = &line.words[..] else {
        return None;
    };
    if keyword != "server" {
        return None;
    }
    let own = parameters
        .iter()
        .find(|word| OWN_PARAMETERS.contains(&word.as_str()));
    let own = own.map(|word| format!("its parameter `{word}` belongs to this one server"));
    let is_transparent = address.starts_with("0.0.0.0");
    let own = own.or_else(|| {
        is_transparent
            .then(|| "haproxy connects to the address that the client has used".to_owned())
    });
    let full_name = format!("{backend}/{name}");
    let parts = |line: &Line| -> Vec<String> {
        let parts = line
            .words
            .iter()
            .flat_map(|word| word.split(['(', ')', ',']));
        parts.map(str::to_owned).collect()
    };
    let uses_name = |line: &&Line| {
        let parts = parts(line);
        let names_servers = matches!(&*parts[0], "use-server" | "server-state-file-name")
            || parts.iter().any(|part| part.starts_with("srv_"));
        parts[0] == "http-send-name-header" || (names_servers && parts.contains(name))
    };
    let user = settings.iter().copied().find(uses_name);
    let user = user.or_else(|| all.iter().find(|line| parts(line).contains(&full_name)));
    let user = user.map(|line| format!("line {} uses the name {name}", line.number));
    let is_check = |line: &&Line| {
        matches!(
            &*line.words[0],
            "default-server" | "tcp-check" | "http-check" | "source"
        )
    };
    let fixed = settings.iter().copied().filter(is_check).chain([line]);
    let mut fixed = fixed.filter(|line| {
        line.words
            .iter()
            .any(|word| ADDRESS_KEYWORDS.contains(&word.as_str()))
    });
    Some(Server {
        file: file.to_owned(),
        line: line.number,
        span: line.span.clone(),
        address: address.clone(),
        default_port: None,
        parameters: parameters.to_vec(),
        obstacle: own.or(user),
        obstacle_to_move: fixed.next().map(|line| {
            format!("line {} has a port or source that may not fit the address at which muster registers the container", line.number)
        }),
    })
}

//! Pure: Merges the operator's additions into the rendered configuration of the built-in proxy, so the templates need not
//! know them. Each file is a suspect for `culprits.rs`. One that is left out falls back to its last good content, and
//! without that closes its hosts, since it may have been a protection. A line that would only defeat the relay, the counting
//! or a label is refused alone, and the rest of its file applies, because such a line is no protection.
//!
//! With `include`, one header would drop all inherited ones, a new location would have no password, and a bad file
//! would stop every reload.

mod haproxy;
mod nginx;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use catalog::agent::Addition;
use catalog::hash::fnv_1a;
use catalog::route::{ANY_HOST, covers};

use confd_templates::render::additions::{Additions, AdditionsRead, Place, names, suspect, target};
use confd_templates::render::directives::Fault;
use confd_templates::render::left_out::{Form, LeftOut};
use confd_templates::render::reads::RoutesRead;

/// The lines that a merge has left out: file, line and reason. A reason quotes nothing from the file, since it goes into the store.
type Refused = BTreeSet<(Arc<str>, usize, &'static str)>;

/// A proxy's rendered configuration.
trait Configuration {
    /// A parsed addition.
    type Content;

    fn hosts(&self) -> BTreeSet<String>;

    /// Refuses what would break the structure around the file, or get past a protection unnoticed.
    fn parse(name: &str, place: Place, text: &str) -> Result<Self::Content, Fault>;

    /// Each line from a file ends with the comment `NAME:LINE`.
    fn merge(self, chosen: &Chosen<Self::Content>, refused: &mut Refused) -> String;
}

struct Chosen<T> {
    /// Each with its host or pattern, the narrowest first.
    files: Vec<(Place, String, T)>,
    closed: Vec<String>,
}

impl<T> Chosen<T> {
    fn at<'a>(&'a self, place: Place, host: &'a str) -> impl Iterator<Item = &'a T> {
        let all = self.files.iter();
        all.filter_map(move |(own, pattern, content)| {
            (*own == place && covers(pattern, host)).then_some(content)
        })
    }

    fn is_closed(&self, host: &str) -> bool {
        self.closed.iter().any(|pattern| covers(pattern, host))
    }
}

/// Returns the merged text, and records the suspects and the state of each file in `read`.
pub fn apply(
    additions: &Additions,
    text: &str,
    left_out: &LeftOut,
    read: &mut RoutesRead,
) -> Result<String, Fault> {
    Ok(match additions.proxy {
        "nginx" => merge(nginx::Nginx::new(text)?, additions, left_out, read),
        _ => merge(haproxy::Haproxy(text), additions, left_out, read),
    })
}

fn merge<C: Configuration>(
    configuration: C,
    additions: &Additions,
    left_out: &LeftOut,
    routes: &mut RoutesRead,
) -> String {
    // One file may need another, so each is tried again when any has changed.
    let mut hasher = DefaultHasher::new();
    (&additions.files, additions.round).hash(&mut hasher);
    let (hosts, mut read) = (configuration.hosts(), AdditionsRead::default());
    let mut chosen = Chosen {
        files: Vec::new(),
        closed: Vec::new(),
    };
    for name in BTreeSet::from_iter(additions.files.keys().chain(additions.good.keys())) {
        let (file, good) = (additions.files.get(name), additions.good.get(name));
        let mut state = Addition::default();
        let mut kept = good.filter(|_| file.is_some());
        match target(name).filter(|_| name.starts_with(additions.proxy)) {
            None => {
                let expected = Vec::from_iter(names(additions.proxy)).join(", ");
                state.problem = Some(format!("its name is not one of {expected}"));
            }
            Some((place, host)) => {
                let is_used = matches!(place, Place::Global | Place::Frontend)
                    || hosts.iter().any(|one| covers(&host, one));
                let form = left_out.get(&suspect(name)).copied();
                let (version, problem) = choose::<C>(name, place, (file, good), form);
                state.problem = problem;
                if is_used {
                    routes.claimed.insert(suspect(name), hasher.finish());
                    state.host.clone_from(&host);
                    if let Some((text, content)) = version {
                        state.content = text.map(|text| format!("{:016x}", fnv_1a(text.bytes())));
                        chosen.files.push((place, host, content));
                        kept = text;
                    } else {
                        chosen.closed.push(host);
                        kept = good;
                    }
                } else if host != ANY_HOST {
                    state
                        .problem
                        .get_or_insert_with(|| format!("no route has the host {host}"));
                }
            }
        }
        read.good
            .extend(kept.map(|text| (name.clone(), text.clone())));
        if file.is_some() || kept.is_some() {
            read.files.insert(name.clone(), state);
        }
    }
    chosen
        .files
        .sort_by_key(|(_, host, _)| (host == ANY_HOST, host.starts_with('*'), Reverse(host.len())));
    let mut refused = Refused::new();
    let text = configuration.merge(&chosen, &mut refused);
    for (name, line, reason) in refused {
        if let Some(state) = read.files.get_mut(&*name) {
            state.refused.push(format!(
                "{name}:{line}: this line is refused, and the rest of the file applies: {reason}"
            ));
        }
    }
    routes.additions = Arc::new(read);
    text
}

/// A file's text, or `None` for its removal, and the parsed form.
type Version<'a, C> = (Option<&'a String>, <C as Configuration>::Content);

/// The version to use, if there is one, and the fault that the present file has without asking the proxy.
fn choose<'a, C: Configuration>(
    name: &str,
    place: Place,
    (file, good): (Option<&'a Result<String, String>>, Option<&'a String>),
    form: Option<Form>,
) -> (Option<Version<'a, C>>, Option<String>) {
    let parse =
        |text: Option<&'a String>| match C::parse(name, place, text.map_or("", String::as_str)) {
            Ok(content) => Ok((text, content)),
            Err((line, reason)) => Err(format!("{name}:{line}: {reason}")),
        };
    let present = file
        .map(Result::as_ref)
        .transpose()
        .map_err(String::clone)
        .and_then(parse);
    let problem = present.as_ref().err().cloned();
    let version = match (form, present) {
        (None, Ok(present)) => Some(present),
        (None | Some(Form::Held), _) => good.and_then(|text| parse(Some(text)).ok()),
        _ => None,
    };
    (version, problem)
}

/// Gives a proxy's message about the `text` at `path` the operator's file and line. A message without a line gets the first one
/// that has a word which it quotes. Returns the name of that file, and the new message.
pub fn locate(message: &str, path: &str, text: &str) -> Option<(String, String)> {
    let origin = |line: &str| {
        let (_, origin) = line.rsplit_once(" # ")?;
        let (file, _) = origin.rsplit_once(':')?;
        target(file).map(|_| (file.to_owned(), origin.to_owned()))
    };
    let reason = message.split_once("] ").map_or(message, |(_, rest)| rest);
    let numbered = || {
        let (before, rest) = reason.split_once(&format!("{path}:"))?;
        let after = rest.trim_start_matches(|char: char| char.is_ascii_digit());
        let line: usize = rest.strip_suffix(after)?.parse().ok()?;
        let (file, origin) = origin(text.lines().nth(line.checked_sub(1)?)?)?;
        let message = match before.strip_suffix(" in ") {
            Some(before) => format!("{origin}: {before}"),
            None if before.ends_with("parsing [") => {
                format!("{origin}: {}", after.trim_start_matches([']', ' ', ':']))
            }
            None => format!("{before}{origin}{after}"),
        };
        Some((file, message))
    };
    numbered().or_else(|| {
        let quoted = Vec::from_iter(reason.split(['"', '\'']).skip(1).step_by(2));
        let lines_with = |word| text.lines().filter(move |line| line.contains(word));
        let (file, origin) = quoted
            .into_iter()
            .rev()
            .flat_map(lines_with)
            .find_map(origin)?;
        Some((file, format!("{origin}: {reason}")))
    })
}

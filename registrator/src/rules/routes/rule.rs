//! Rules of Traefik's routers (versions 2 and 3): `Host`, `PathPrefix`, `Path` and simple patterns, joined with `&&`, `||`
//! and parentheses. Any other matcher narrows what the router answers, so a rule with one is refused as a whole.

use catalog::route::{ANY_HOST, Route};
use regex::Regex;

use super::{host, pattern};

/// 64: routes of one rule. Products of alternatives grow quickly.
const ROUTES_MAX: usize = 64;
/// 16: deeper nesting of parentheses is a mistake.
const DEPTH_MAX: usize = 16;

/// A host and a path that must both match. `None` matches everything.
#[derive(Clone, Debug, Default)]
struct Matcher {
    host: Option<String>,
    /// The path, and whether it must match exactly.
    path: Option<(String, bool)>,
}

/// Parses a rule into routes.
pub(super) fn routes(rule: &str) -> Result<Vec<Route>, String> {
    parse(Parser(rule.trim(), Unknown::Fails))
}

/// Routes that match at least the requests of a rule that has unsupported matchers. An unsupported pattern for
/// hosts stands for those of `hosts` that it may match. An invalid host name is left out: a typo must not close other sites.
pub(super) fn widened(rule: &str, hosts: &[String]) -> Vec<Route> {
    parse(Parser(rule.trim(), Unknown::MatchesAll(hosts))).unwrap_or_default()
}

fn parse(mut rest: Parser<'_>) -> Result<Vec<Route>, String> {
    if rest.0.is_empty() {
        return Err("the rule is empty".to_owned());
    }
    let all = rest.parse_or(0)?;
    if !rest.0.is_empty() {
        return Err(format!("{:?} is not understood", rest.0));
    }
    let route = |matcher: Matcher| {
        let (path, exact) = matcher.path.unwrap_or_else(|| ("/".to_owned(), false));
        let route = Route::new(&matcher.host.unwrap_or_default(), &path);
        let mut route = route.map_err(|reason| format!("it {reason}"))?;
        route.exact = exact;
        Ok(route)
    };
    all.into_iter().map(route).collect()
}

/// Holds the unparsed rest of a rule.
struct Parser<'a>(&'a str, Unknown<'a>);

/// How a parser treats an unsupported matcher or a negation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unknown<'a> {
    Fails,
    /// With the hosts to try a pattern on.
    MatchesAll(&'a [String]),
}

impl Parser<'_> {
    /// Consumes `sign` and the whitespace after it, if it comes next.
    fn eat(&mut self, sign: &str) -> bool {
        match self.0.strip_prefix(sign) {
            Some(rest) => {
                self.0 = rest.trim_start();
                true
            }
            None => false,
        }
    }

    fn parse_or(&mut self, depth: usize) -> Result<Vec<Matcher>, String> {
        let mut all = self.parse_and(depth)?;
        while self.eat("||") {
            all.extend(self.parse_and(depth)?);
        }
        check_size(all)
    }

    fn parse_and(&mut self, depth: usize) -> Result<Vec<Matcher>, String> {
        let mut all = self.parse_term(depth)?;
        while self.eat("&&") {
            let others = self.parse_term(depth)?;
            let widens = self.1 != Unknown::Fails;
            let pairs = all.iter().flat_map(|one| {
                others.iter().map(move |other| {
                    intersect(one, other)
                        .or_else(|reason| widens.then(|| one.clone()).ok_or(reason))
                })
            });
            all = check_size(pairs.collect::<Result<_, _>>()?)?;
        }
        Ok(all)
    }

    fn parse_term(&mut self, depth: usize) -> Result<Vec<Matcher>, String> {
        if depth > DEPTH_MAX {
            return Err("it has too many parentheses".to_owned());
        }
        if self.eat("!") {
            return match self.1 {
                Unknown::Fails => Err("! is not supported".to_owned()),
                Unknown::MatchesAll(_) => {
                    self.parse_term(depth + 1).map(|_| vec![Matcher::default()])
                }
            };
        }
        if self.eat("(") {
            let all = self.parse_or(depth + 1)?;
            return match self.eat(")") {
                true => Ok(all),
                false => Err("a closing parenthesis is missing".to_owned()),
            };
        }
        let end = self.0.find(|char: char| !char.is_ascii_alphanumeric());
        let (name, rest) = self.0.split_at(end.unwrap_or(self.0.len()));
        self.0 = rest.trim_start();
        if rest.starts_with(':') {
            return Err(format!("it is a rule of Traefik 1; write {name}(`…`)"));
        }
        if name.is_empty() || !self.eat("(") {
            return Err(format!(
                "{:?} is not understood",
                format!("{name}{}", self.0)
            ));
        }
        let known = ["host", "hostregexp", "pathprefix", "path", "pathregexp"];
        let lower = name.to_ascii_lowercase();
        if !known.contains(&lower.as_str()) {
            return match self.1 {
                Unknown::Fails => Err(format!("{name}(…) is not supported")),
                Unknown::MatchesAll(_) => self.values(name).map(|_| vec![Matcher::default()]),
            };
        }
        let unknown = self.1;
        let values = self.values(name)?;
        let mut all = Vec::new();
        for value in values {
            let unsupported = |reason| format!("{name}(…) {reason}");
            let read = match lower.as_str() {
                // Traefik 3.8's wildcard for any depth, which is what muster's means.
                "host" => match value.strip_prefix("**.") {
                    Some(domain) => Ok((vec![format!("*.{domain}")], Vec::new())),
                    None => Ok((vec![value.to_owned()], Vec::new())),
                },
                "hostregexp" => pattern::hosts(value).map(|hosts| (hosts, Vec::new())),
                "pathregexp" => pattern::paths(value).map(|paths| (Vec::new(), paths)),
                kind => Ok((Vec::new(), vec![(value.to_owned(), kind == "path")])),
            };
            let (hosts, paths) = match (read, unknown) {
                (read, Unknown::Fails) => read.map_err(unsupported)?,
                (Ok((hosts, paths)), _) => (hosts, paths.into_iter().map(plain_prefix).collect()),
                (Err(_), Unknown::MatchesAll(hosts)) if lower == "hostregexp" => {
                    (matching_hosts(value, hosts), Vec::new())
                }
                (Err(_), _) => (Vec::new(), vec![regex_prefix(value)]),
            };
            for text in hosts {
                match (host(&text), unknown) {
                    (Ok(host), _) => all.push(Matcher {
                        host: Some(host),
                        path: None,
                    }),
                    (Err(reason), Unknown::Fails) => return Err(format!("{text:?} {reason}")),
                    (Err(_), Unknown::MatchesAll(_)) => {}
                }
            }
            all.extend(paths.into_iter().map(|path| Matcher {
                host: None,
                path: Some(path),
            }));
        }
        Ok(all)
    }

    /// Parses one or more strings in backticks or double quotes, up to the closing parenthesis.
    fn values(&mut self, name: &str) -> Result<Vec<&str>, String> {
        let mut values = Vec::new();
        loop {
            let quote = self.0.chars().next().filter(|char| "`\"".contains(*char));
            let Some(quote) = quote else {
                let inner = self.0.split(')').next().unwrap_or_default().trim();
                return Err(match inner.trim_matches(['\'', '"', '`']) {
                    "" => format!(
                        "{name}() is empty; put the label in single quotes so that the shell keeps the backticks"
                    ),
                    inner => format!("backticks are missing; write {name}(`{inner}`)"),
                });
            };
            let Some((value, rest)) = self.0[1..].split_once(quote) else {
                return Err(format!("the closing {quote} is missing"));
            };
            values.push(value);
            self.0 = rest.trim_start();
            if self.eat(")") {
                return Ok(values);
            }
            if !self.eat(",") {
                return Err("a closing parenthesis is missing".to_owned());
            }
        }
    }
}

/// A path that cannot be routed, such as `/users/{id}`, is widened to its longest beginning that can.
fn plain_prefix((mut path, mut exact): (String, bool)) -> (String, bool) {
    while Route::new("", &path).is_err() {
        exact = false;
        if path.pop().is_none() {
            path.push('/');
        }
    }
    (path, exact)
}

/// The text with which every match of a `PathRegexp` begins.
fn regex_prefix(regex: &str) -> (String, bool) {
    let text = regex
        .strip_prefix('^')
        .filter(|_| !regex.contains('|'))
        .unwrap_or_default();
    let is_literal = |char: char| char.is_ascii_alphanumeric() || "/-_".contains(char);
    let (literal, rest) = text.split_at(text.find(|char| !is_literal(char)).unwrap_or(text.len()));
    // A quantifier applies to the last character.
    let end = literal
        .len()
        .saturating_sub(usize::from(rest.starts_with(['?', '*', '{'])));
    plain_prefix((literal[..end].to_owned(), false))
}

/// The hosts that a `HostRegexp` may match. For a wildcard, and for Traefik 2's templates, the domain decides.
fn matching_hosts(pattern: &str, hosts: &[String]) -> Vec<String> {
    let (regex, text) = (Regex::new(pattern).ok(), pattern.replace('\\', ""));
    let may_match = |host: &&String| match (&regex, host.split_once('.')) {
        _ if *host == ANY_HOST => true,
        (Some(regex), _) if !host.starts_with('*') => regex.is_match(host),
        (_, parts) => parts.is_some_and(|(_, domain)| text.contains(domain)),
    };
    hosts.iter().filter(may_match).cloned().collect()
}

fn check_size(all: Vec<Matcher>) -> Result<Vec<Matcher>, String> {
    match all.len() > ROUTES_MAX {
        true => Err(format!("it has more than {ROUTES_MAX} combinations")),
        false => Ok(all),
    }
}

fn intersect(one: &Matcher, other: &Matcher) -> Result<Matcher, String> {
    if one.host.is_some() && other.host.is_some() && one.host != other.host {
        return Err("a request cannot match two hosts; use || for alternatives".to_owned());
    }
    if one.path.is_some() && other.path.is_some() && one.path != other.path {
        return Err("two paths with && are not supported; use || for alternatives".to_owned());
    }
    Ok(Matcher {
        host: one.host.clone().or_else(|| other.host.clone()),
        path: one.path.clone().or_else(|| other.path.clone()),
    })
}

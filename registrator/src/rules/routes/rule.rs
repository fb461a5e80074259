//! Rules of Traefik's routers (versions 2 and 3): `Host`, `PathPrefix`, `Path` and simple patterns, joined with `&&`, `||`
//! and parentheses. Any other matcher narrows what the router answers, so a rule with one is refused as a whole.

use catalog::route::Route;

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

/// Routes that match at least the requests of a rule that has unsupported matchers.
pub(super) fn widened(rule: &str) -> Vec<Route> {
    parse(Parser(rule.trim(), Unknown::MatchesAll)).unwrap_or_default()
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
struct Parser<'a>(&'a str, Unknown);

/// How a parser treats an unsupported matcher or a negation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unknown {
    Fails,
    MatchesAll,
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
            let pairs = all
                .iter()
                .flat_map(|one| others.iter().map(move |other| intersect(one, other)));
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
                Unknown::MatchesAll => self.parse_term(depth + 1).map(|_| vec![Matcher::default()]),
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
                Unknown::MatchesAll => self.values(name).map(|_| vec![Matcher::default()]),
            };
        }
        let values = self.values(name)?;
        let mut all = Vec::new();
        for value in values {
            let unsupported = |reason| format!("{name}(…) {reason}");
            let (hosts, paths) = match lower.as_str() {
                "host" => (vec![value.to_owned()], Vec::new()),
                "hostregexp" => (pattern::hosts(value).map_err(unsupported)?, Vec::new()),
                "pathregexp" => (Vec::new(), pattern::paths(value).map_err(unsupported)?),
                kind => (Vec::new(), vec![(value.to_owned(), kind == "path")]),
            };
            for text in hosts {
                let host = host(&text).map_err(|reason| format!("{text:?} {reason}"))?;
                all.push(Matcher {
                    host: Some(host),
                    path: None,
                });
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

//! Pure: Finds the lines that haproxy accepts, but that defeat the relay, the counting or a label, or have no effect.
//! Each is judged against the rendered configuration, so that it stays in use wherever it does no harm.
//! Source: haproxy's configuration manual, sections 3.1 and 4.

use std::borrow::Cow;

use confd_templates::render::additions::Place;

use super::Line;

/// The action that sets the level of a request's log line. The counter takes every level, and the access log skips `debug`.
const SET_LEVEL: &str = "set-log-level";

/// The options with a value by which the template times its health checks.
const CHECK_TIMES: [&str; 5] = ["inter", "fastinter", "downinter", "fall", "rise"];

/// What the whole configuration has.
pub(super) struct Proxy<'a> {
    rendered: &'a str,
    has_sockets: bool,
    is_counted: bool,
    /// Whether an addition names a log, which may take the level `debug`.
    has_own_log: bool,
    /// Whether an addition has a `chroot` that is not refused.
    has_own_chroot: bool,
    /// Whether an addition defines the profile for public clients.
    has_own_hardening: bool,
}

impl<'a> Proxy<'a> {
    pub(super) fn new<'b>(rendered: &'a str, added: impl Iterator<Item = &'b Line>) -> Self {
        let mut proxy = Self {
            rendered,
            has_sockets: rendered.lines().any(|line| socket(line).is_some()),
            is_counted: rendered.contains("\n    log-format-sd "),
            has_own_log: false,
            has_own_chroot: false,
            has_own_hardening: false,
        };
        for line in added {
            let words: Vec<&str> = line.words.iter().map(String::as_str).collect();
            match words[..] {
                ["log", ..] => proxy.has_own_log |= line.place.is_some(),
                ["chroot", _] => proxy.has_own_chroot |= proxy.in_global(&words).is_none(),
                ["http-hardening", "untrusted", ..] => proxy.has_own_hardening = true,
                _ => {}
            }
        }
        proxy
    }

    /// Whether an addition takes the place of this line of the template.
    pub(super) fn is_replaced(&self, line: &str) -> bool {
        match line.trim_start() {
            "chroot /" => self.has_own_chroot,
            "http-hardening untrusted" => self.has_own_hardening,
            _ => false,
        }
    }

    /// The text to write for one of the lines that are `added` to a `section` of the template, or why it is refused.
    pub(super) fn admit<'b>(
        &self,
        line: &'b Line,
        section: &[&str],
        added: &[&Line],
    ) -> Result<Cow<'b, str>, &'static str> {
        let words = Vec::from_iter(line.words.iter().map(String::as_str));
        let silences = self.is_counted
            && line.place.is_some()
            && words.windows(2).any(|pair| pair == [SET_LEVEL, "silent"]);
        let reason = match line.place {
            _ if silences && self.has_own_log => Some(
                "these requests would not be counted; write `debug`, and end your `log` lines with the level `info`",
            ),
            Some(Place::Global) => self.in_global(&words),
            Some(Place::Frontend) => self.in_frontend(&words),
            Some(_) => in_backend(&words, section, added),
            None => None,
        };
        match (reason, line.text.split_once(SET_LEVEL)) {
            (Some(reason), _) => Err(reason),
            // A page for a request with credentials may be meant for that user alone, and so may a cookie that it sets.
            (None, _) if matches!(words[..], ["http-request", "cache-use", _]) => {
                let unless =
                    "{ req.fhdr(cookie) -m found } || { req.fhdr(authorization) -m found }";
                Ok(format!("{} unless {unless}", words.join(" ")).into())
            }
            (None, _) if matches!(words[..], ["http-response", "cache-store", _]) => Ok(format!(
                "{} unless {{ res.fhdr(set-cookie) -m found }}",
                words.join(" ")
            )
            .into()),
            (None, Some((before, rest))) if silences => {
                Ok(format!("{before}{SET_LEVEL}{}", rest.replacen("silent", "debug", 1)).into())
            }
            _ => Ok(line.text.as_str().into()),
        }
    }

    /// The template's value of a setting in `global`.
    fn global(&self, name: &str) -> Option<&str> {
        let mut section = self.rendered.lines().take_while(|line| *line != "defaults");
        let value =
            section.find_map(|line| line.trim_start().strip_prefix(name)?.strip_prefix(' '))?;
        Some(value.trim_matches(['"', '\'']))
    }

    fn in_global(&self, words: &[&str]) -> Option<&'static str> {
        let differs = |name, value| self.global(name).is_some_and(|own| own != value);
        let bytes = |text: &str| text.parse::<u64>().ok();
        Some(match *words {
            ["chroot", folder] if self.has_sockets && folder != "/" => {
                "haproxy could not open the Unix sockets that lead to the instances"
            }
            ["user" | "uid", name] if differs("user", name) => {
                "haproxy ignores it, because muster has chosen the account"
            }
            ["group" | "gid", name] if differs("group", name) => {
                "haproxy ignores it, because muster has chosen the account"
            }
            ["user" | "uid", name]
                if self.has_sockets
                    && self.global("user").is_none()
                    && !matches!(name, "root" | "0") =>
            {
                "only muster's account may open the Unix sockets that lead to the instances"
            }
            ["tune.bufsize", size]
                if bytes(size)? < bytes(self.global("tune.bufsize")?)?
                    && self.rendered.contains(" wait-for-body ") =>
            {
                "with a smaller buffer, a body of unknown length could pass a route's size limit"
            }
            _ => return None,
        })
    }

    fn in_frontend(&self, words: &[&str]) -> Option<&'static str> {
        let changes_counts = matches!(
            words,
            ["no", "log"]
                | ["option", "dontlog-normal"]
                | ["log-format-sd" | "log-steps", ..]
                | [_, "do-log", ..]
                | [_, _, "do-log", ..]
        );
        (changes_counts && self.is_counted).then_some(
            "muster counts requests from haproxy's log, and `deploy` and `config` rely on the counts; --proxy-no-count allows it",
        )
    }
}

fn in_backend(words: &[&str], section: &[&str], added: &[&Line]) -> Option<&'static str> {
    let has_values = || {
        let mut servers = added.iter().filter(|one| one.words[0].contains("server"));
        section.iter().any(|line| line.starts_with("    cookie "))
            || servers.any(|one| one.words.iter().any(|word| word == "cookie"))
    };
    Some(match words {
        ["cookie", _, options @ ..] if !options.contains(&"dynamic") && !has_values() => {
            "the route's servers have no cookie values, so no client would stick; use the label muster.route.sticky"
        }
        ["option", "transparent"] | ["transparent"] => {
            "haproxy would send the requests to itself instead of the route's instances"
        }
        ["default-server", options @ ..]
            if options.contains(&"socks4") && section.iter().any(|line| socket(line).is_some()) =>
        {
            "a SOCKS proxy cannot open the Unix sockets that lead to the instances"
        }
        _ => return None,
    })
}

/// A line of the template without the options that the operator's `default-server` sets. A server's own would win.
pub(super) fn without_defaults<'a>(line: &'a str, added: &[&Line]) -> Cow<'a, str> {
    let defaults = added.iter().filter(|one| one.words[0] == "default-server");
    let mut options = defaults.flat_map(|one| &one.words).peekable();
    if options.peek().is_none() || !line.starts_with("    server ") {
        return line.into();
    }
    let mut words = Vec::from_iter(line.split(' '));
    for option in options.filter(|option| CHECK_TIMES.contains(&option.as_str())) {
        if let Some(at) = words.iter().position(|word| word == option) {
            words.drain(at..words.len().min(at + 2));
        }
    }
    words.join(" ").into()
}

pub(super) fn is_dynamic_cookie(line: &Line) -> bool {
    line.words[0] == "cookie" && line.words.iter().skip(2).any(|word| word == "dynamic")
}

/// The path in a line of the template, if that is a server at a Unix socket.
pub(super) fn socket(line: &str) -> Option<&str> {
    let address = line.strip_prefix("    server ")?.split(' ').nth(1)?;
    address.strip_prefix("unix@")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_times_of_a_default_server_replace_those_of_the_template() {
        let text = "default-server inter 500 fall 1 maxconn 9";
        let added = Line {
            text: text.to_owned(),
            words: text.split(' ').map(str::to_owned).collect(),
            file: "haproxy/backend.cfg".into(),
            number: 1,
            place: Some(Place::Route),
        };
        let server = "    server a 10.0.0.2:80 check inter 1m fastinter 1s fall 2 rise 1";
        let expected = "    server a 10.0.0.2:80 check fastinter 1s rise 1";
        assert_eq!(without_defaults(server, &[&added]), expected);
        assert_eq!(without_defaults(server, &[]), server);
    }
}

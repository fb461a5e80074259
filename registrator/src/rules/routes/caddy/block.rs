//! Turns the directives of a Caddy site into routes. `reverse_proxy` and `redir` make routes. The other directives add
//! options to the routes of their block, and split a route if they apply to a part of it. Where Caddy's order would let
//! a request pass a protection, the protection applies anyway.

use catalog::route::{Access, Options, Route, Tls};

use super::directive::Directive;
use super::matcher::Scope;
use super::options::{self, unsupported};
use crate::rules::routes::effects::Effects;
use crate::rules::routes::options::allowlist;
use crate::rules::routes::overlap::contains;
use crate::rules::routes::policy::Definitions;
use crate::rules::routes::redirect::target_within;
use crate::rules::routes::{Claims, PortSelector, tls};

/// Directives that are safe to ignore with everything below them: they affect neither access nor content.
const IGNORABLE: [&str; 6] = [
    "handle_errors",
    "log",
    "log_skip",
    "request_body",
    "skip_log",
    "push",
];
/// Directives that only set options which cannot restrict access.
const HARMLESS: [&str; 2] = ["encode", "header"];

/// Reads the directives of one site or snippet.
pub(super) struct Site<'a> {
    pub(super) label: &'a str,
    /// The names of the container.
    pub(super) names: &'a [String],
    pub(super) definitions: &'a Definitions,
    pub(super) found: &'a mut Claims,
    /// The number of policies that led here.
    pub(super) depth: usize,
    /// Why all routes of the site are closed.
    pub(super) faults: Vec<String>,
    /// What its `tls` and its policies state.
    pub(super) tls: tls::Choice,
    pub(super) is_tls_off: bool,
    ignored: options::Ignored,
}

/// What a site does with the requests for one of its hosts.
pub(super) struct Outcome {
    pub(super) routes: Vec<(Route, PortSelector)>,
    /// Addresses that are restricted and have no route.
    pub(super) unserved: Vec<Route>,
    /// Whether it redirects to HTTPS.
    pub(super) upgrades: bool,
}

#[derive(Clone)]
struct Entry {
    route: Route,
    port: PortSelector,
    /// Whether it takes its requests before a directive without a matcher does.
    is_first: bool,
}

/// Options for the requests of one place.
struct Modifier {
    place: Route,
    options: Options,
    /// Whether it gets only the requests that no `handle` takes.
    is_fallback: bool,
}

#[derive(Default)]
struct Block {
    entries: Vec<Entry>,
    /// Once the block is read: those that also apply to the routes around it.
    modifiers: Vec<Modifier>,
    upgrades: bool,
}

impl Block {
    fn modify(&mut self, scope: &Scope, options: &Options, is_fallback: bool) {
        self.modifiers
            .extend(scope.places.iter().map(|place| Modifier {
                place: place.clone(),
                options: options.clone(),
                is_fallback,
            }));
    }
}

impl<'a> Site<'a> {
    pub(super) fn new(
        label: &'a str,
        names: &'a [String],
        definitions: &'a Definitions,
        found: &'a mut Claims,
    ) -> Self {
        Self {
            label,
            names,
            definitions,
            found,
            depth: 0,
            faults: Vec::new(),
            tls: tls::Choice::default(),
            is_tls_off: false,
            ignored: Vec::new(),
        }
    }

    pub(super) fn fault(&mut self, reason: String) {
        if !self.faults.contains(&reason) {
            self.faults.push(reason);
        }
    }

    pub(super) fn routes(&mut self, root: &Route, directives: &[Directive]) -> Outcome {
        let mut block = self.block(directives, &Scope::new(root), &[]);
        // One route cannot let some addresses skip a login. Both together would refuse all other clients.
        let all = block.entries.clone();
        block.entries.retain(|entry| {
            let limited = &entry.route.options.access;
            let is_limited = !limited.allowlist().is_empty();
            let replaces = |Entry { route, .. }: &Entry| {
                let mut access = route.options.access.clone();
                let asks_all =
                    matches!(access, Access::Restricted(_)) && access.allowlist().is_empty();
                access.inherit(&allowlist(limited.allowlist()));
                route.match_key() == entry.route.match_key() && asks_all && access.covers(limited)
            };
            let is_replaced = is_limited && all.iter().any(replaces);
            if is_replaced {
                self.found
                    .ignore(self.label, "asks clients from all addresses to log in");
            }
            !is_replaced
        });
        for key in std::mem::take(&mut self.ignored) {
            self.found.omit(&format!("{}.{key}", self.label));
        }
        let has_routes = !block.entries.is_empty();
        let rest = block.modifiers.into_iter();
        let rest = rest
            .filter(|one| one.options.access.is_protected() && !(has_routes && one.place == *root));
        let unserved = rest.map(|one| Route {
            options: one.options,
            ..one.place
        });
        Outcome {
            routes: block
                .entries
                .into_iter()
                .map(|one| (one.route, one.port))
                .collect(),
            unserved: unserved.collect(),
            upgrades: block.upgrades,
        }
    }

    /// The places that these directives protect for every container of the site. With `is_last`, also those that only
    /// get the requests which no `handle` takes.
    pub(super) fn protected(
        &mut self,
        root: &Route,
        directives: &[Directive],
        is_last: bool,
    ) -> Vec<Route> {
        let block = self.block(directives, &Scope::new(root), &[]);
        let modifiers = block.modifiers.into_iter();
        let guards = modifiers
            .filter(|one| one.options.access.is_protected() && (is_last || !one.is_fallback));
        guards
            .map(|one| Route {
                options: one.options,
                ..one.place
            })
            .collect()
    }

    /// The options of directives that apply to all requests.
    pub(super) fn options(&mut self, directives: &[Directive]) -> Result<Options, String> {
        let root = Route::new("", "/").map_err(|reason| reason.to_string())?;
        let block = self.block(directives, &Scope::new(&root), &[]);
        if !block.entries.is_empty() || block.modifiers.iter().any(|one| one.place != root) {
            self.fault("it has paths or upstreams, so only Caddy's import can use it".to_owned());
        }
        let mut options = Options::default();
        for one in block.modifiers {
            self.found.merge(&mut options, one.options, self.label);
        }
        match self.faults.is_empty() {
            true => Ok(options),
            false => Err(self.faults.join("; ")),
        }
    }

    fn block(&mut self, directives: &[Directive], scope: &Scope, named: &[&Directive]) -> Block {
        let (own, others): (Vec<_>, Vec<_>) =
            directives.iter().partition(|one| one.name.starts_with('@'));
        let named = [named, &own].concat();
        let mut block = Block::default();
        for directive in others {
            if let Err(reason) = self.directive(directive, scope, &named, &mut block) {
                self.fault(reason);
            }
        }
        // All splits come first, so that each part gets the options of every wider place.
        for modifier in &block.modifiers {
            self.split(&mut block.entries, modifier);
        }
        for modifier in &block.modifiers {
            for entry in &mut block.entries {
                if contains(&modifier.place, &entry.route)
                    && !(modifier.is_fallback && entry.is_first)
                {
                    self.found.merge(
                        &mut entry.route.options,
                        modifier.options.clone(),
                        self.label,
                    );
                }
            }
        }
        let entries = &block.entries;
        block.modifiers.retain(|one| {
            !entries
                .iter()
                .any(|entry| contains(&entry.route, &one.place))
        });
        block
    }

    /// Gives the modifier's place a route of its own, if it is a part of a wider one.
    fn split(&mut self, entries: &mut Vec<Entry>, modifier: &Modifier) {
        let place = &modifier.place;
        // The place may be wider in its host and narrower in its path.
        let mut parts = vec![place.clone()];
        let hosts = entries.iter().map(|entry| &entry.route.host);
        let hosts = hosts.filter(|host| catalog::route::covers(&place.host, host));
        parts.extend(hosts.map(|host| Route {
            host: host.clone(),
            ..place.clone()
        }));
        for part in parts {
            let wider = entries.iter().filter(|entry| contains(&entry.route, &part));
            let nearest = wider.max_by_key(|entry| {
                (
                    entry.route.host == part.host,
                    entry.route.exact,
                    entry.route.path.len(),
                )
            });
            let Some(mut entry) = nearest
                .filter(|entry| !contains(&part, &entry.route))
                .cloned()
            else {
                continue;
            };
            if modifier.is_fallback && entry.is_first {
                continue;
            }
            if entry.route.strip && entry.route.path != part.path {
                if !modifier.options.access.is_protected() && modifier.options.redirect.is_none() {
                    continue;
                }
                let reason = format!(
                    "{part} has its own settings below a stripped path, which is not supported"
                );
                entry
                    .route
                    .options
                    .access
                    .close(&self.found.closed(self.label, reason));
                entry.route.strip = false;
            }
            (entry.route.host, entry.route.path, entry.route.exact) =
                (part.host, part.path, part.exact);
            entries.push(entry);
        }
    }

    fn directive(
        &mut self,
        directive: &Directive,
        outer: &Scope,
        named: &[&Directive],
        block: &mut Block,
    ) -> Result<(), String> {
        let name = directive.name.as_str();
        match name {
            "tls" => {
                self.is_tls_off |= directive.arguments == ["off"];
                return options::tls(directive, &mut self.tls, &mut self.ignored);
            }
            "import" => return self.import(directive, outer, block),
            _ if IGNORABLE.contains(&name) => {
                self.ignored.push(directive.first_key().to_owned());
                return Ok(());
            }
            _ => {}
        }
        let (matcher, arguments) = match directive.arguments.split_first() {
            // The only argument of `redir` is its target.
            Some((first, rest))
                if first.starts_with(['/', '@', '*']) && !(name == "redir" && rest.is_empty()) =>
            {
                (Some(first), rest)
            }
            _ => (None, directive.arguments.as_slice()),
        };
        let is_login = ["basic_auth", "basicauth", "forward_auth"].contains(&name);
        let scope = match matcher.map_or_else(
            || Ok(outer.clone()),
            |matcher| outer.narrowed(matcher, named),
        ) {
            Ok(scope) => scope,
            Err(_) if HARMLESS.contains(&name) => {
                self.ignored.push(directive.key.clone());
                return Ok(());
            }
            Err(reason) if is_login => {
                self.report(
                    directive,
                    &format!("applies to all requests, because {reason}"),
                );
                outer.clone()
            }
            Err(reason) => return Err(reason),
        };
        if is_login && (scope.inside != outer.inside || scope.outside != outer.outside) {
            self.report(directive, "applies to clients from all addresses");
        }
        let is_fallback = matcher.is_none();
        match name {
            "handle" | "handle_path" | "route" if arguments.is_empty() => {
                self.group(directive, scope, is_fallback, named, block)
            }
            "reverse_proxy" => self.reverse_proxy(directive, arguments, &scope, is_fallback, block),
            "redir" => self.redirect(directive, arguments, &scope, is_fallback, block),
            "abort" | "error" | "respond" => {
                let reason = format!(
                    "its directive {} answers instead of the service",
                    directive.key
                );
                self.refuse(&scope, &reason, is_fallback, block);
                Ok(())
            }
            // Read with its group.
            "uri"
                if outer
                    .places
                    .iter()
                    .all(|place| strips(directive, place) && place.strip) =>
            {
                Ok(())
            }
            _ => {
                let options = options::modifier(directive, arguments, &mut self.ignored)?;
                block.modify(&scope, &options, false);
                Ok(())
            }
        }
    }

    fn report(&mut self, directive: &Directive, text: &str) {
        self.found
            .ignore(&format!("{}.{}", self.label, directive.key), text);
    }

    /// Applies a policy that is not a snippet.
    fn import(
        &mut self,
        directive: &Directive,
        scope: &Scope,
        block: &mut Block,
    ) -> Result<(), String> {
        let name = directive
            .arguments
            .first()
            .ok_or_else(|| unsupported(directive))?;
        let mut effects = Effects::default();
        let policy = self.definitions.policy(name, self.found)?;
        policy.apply(name, self.definitions, &mut effects, self.found, self.depth)?;
        if effects.strip || !effects.prefixes.is_empty() || !effects.redirects.is_empty() {
            return Err(format!(
                "its import {name} strips or redirects, which only a snippet can do here"
            ));
        }
        let has_limits = effects.timeout_seconds.is_some() || effects.body_bytes_max.is_some();
        if has_limits || effects.options.https || effects.options.http2 {
            self.report(
                directive,
                "applies no timeout, body limit or scheme of its policy",
            );
        }
        block.upgrades |= effects.upgrades;
        self.tls.tls = effects
            .tls
            .tls
            .filter(|tls| *tls != Tls::Required)
            .or(self.tls.tls);
        self.tls.certificates.append(&mut effects.tls.certificates);
        block.modify(scope, &effects.options, false);
        Ok(())
    }

    fn group(
        &mut self,
        directive: &Directive,
        mut scope: Scope,
        is_fallback: bool,
        named: &[&Directive],
        block: &mut Block,
    ) -> Result<(), String> {
        for place in &mut scope.places {
            if directive.name == "handle_path"
                || directive.block.iter().any(|one| strips(one, place))
            {
                if place.exact {
                    return Err(format!("{} needs a * after {}", directive.key, place.path));
                }
                *place = place.clone().with_strip();
            }
        }
        let inner = self.block(&directive.block, &scope, named);
        block.upgrades |= inner.upgrades;
        block
            .entries
            .extend(inner.entries.into_iter().map(|entry| Entry {
                is_first: true,
                ..entry
            }));
        block
            .modifiers
            .extend(inner.modifiers.into_iter().map(|one| Modifier {
                is_fallback: one.is_fallback && is_fallback,
                ..one
            }));
        Ok(())
    }

    fn reverse_proxy(
        &mut self,
        directive: &Directive,
        arguments: &[String],
        scope: &Scope,
        is_fallback: bool,
        block: &mut Block,
    ) -> Result<(), String> {
        let read = options::reverse_proxy(directive, arguments, self.names, &mut self.ignored);
        let (port, mut options) = match read {
            Ok(Some(own)) => own,
            Ok(None) => {
                let reason = format!(
                    "its directive {} leads to another container; label that one instead",
                    directive.key
                );
                self.refuse(scope, &reason, is_fallback, block);
                return Ok(());
            }
            Err(reason) => {
                self.fault(reason);
                let bare = Directive::default();
                match options::reverse_proxy(&bare, arguments, self.names, &mut self.ignored) {
                    Ok(Some(own)) => own,
                    _ => return Ok(()),
                }
            }
        };
        if !scope.outside.is_empty() {
            self.fault(format!(
                "its directive {} excludes addresses, which is not supported",
                directive.key
            ));
        }
        options.access.inherit(&allowlist(&scope.inside));
        block.entries.extend(scope.places.iter().map(|place| Entry {
            route: Route {
                options: options.clone(),
                ..place.clone()
            },
            port: port.clone(),
            is_first: !scope.inside.is_empty(),
        }));
        Ok(())
    }

    fn redirect(
        &mut self,
        directive: &Directive,
        arguments: &[String],
        scope: &Scope,
        is_fallback: bool,
        block: &mut Block,
    ) -> Result<(), String> {
        let named = |reason: &str| format!("its directive {}: {reason}", directive.key);
        if !scope.inside.is_empty() || !scope.outside.is_empty() {
            self.report(
                directive,
                "refuses these clients instead of redirecting them",
            );
            self.refuse(
                scope,
                &named("it depends on the client IP"),
                is_fallback,
                block,
            );
            return Ok(());
        }
        for place in &scope.places {
            let redirect =
                options::redirect(arguments, &place.host).map_err(|reason| named(&reason))?;
            // A site for plain HTTP redirects to its own address.
            let Some(redirect) = redirect.filter(|one| target_within(place, one).is_none()) else {
                block.upgrades = true;
                continue;
            };
            let mut route = Route {
                strip: false,
                ..place.clone()
            };
            route.options.redirect = Some(redirect);
            block.modify(&Scope::new(place), &route.options, is_fallback);
            block.entries.push(Entry {
                route,
                port: PortSelector::Any,
                is_first: false,
            });
        }
        Ok(())
    }

    /// Keeps the requests of `scope` from the service.
    fn refuse(&mut self, scope: &Scope, reason: &str, is_fallback: bool, block: &mut Block) {
        let is_list = scope.inside.is_empty() && !scope.outside.is_empty();
        let access = if is_list {
            allowlist(&scope.outside)
        } else {
            self.found
                .ignore(self.label, format!("refuses requests: {reason}"));
            Access::closed(&format!("{}: {reason}", self.label))
        };
        block.modify(scope, &access.into(), is_fallback && !is_list);
    }
}

/// Whether the directive is `uri strip_prefix` with the path of `place`.
fn strips(directive: &Directive, place: &Route) -> bool {
    let is_path = |path: &str| path.trim_matches('/') == place.path.trim_matches('/');
    directive.name == "uri"
        && matches!(&directive.arguments[..], [kind, path] if kind == "strip_prefix" && is_path(path))
}

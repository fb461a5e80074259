//! The requests that a Traefik router keeps from the public although it gets no route here.
//! `mixed.rs` keeps the container's other kinds of label from serving them.

use catalog::route::ANY_HOST;

use super::Router;
use crate::rules::routes::effects::Effects;
use crate::rules::routes::middlewares::{Chain, Scope};
use crate::rules::routes::mixed::Binds;
use crate::rules::routes::{Claims, options, rule};

/// The matchers that may select clients, in lower case.
const CLIENT_MATCHERS: [&str; 5] = ["clientip", "header", "method", "query", "!"];

impl Router<'_> {
    /// Keeps other kinds of label from serving everyone where the router serves only some clients and gets no route.
    pub(super) fn hide(self, rule: &str, is_public: bool, is_supported: bool, found: &mut Claims) {
        let lower = rule.to_ascii_lowercase();
        let selects_clients = CLIENT_MATCHERS.iter().any(|name| lower.contains(name));
        let (cause, binds) = match (!is_supported && selects_clients, is_public) {
            (true, _) => ("has a rule that may select clients", Binds::All),
            (false, false) => ("has an entry point that may be private", Binds::Foreign),
            (false, true) => return,
        };
        let places = match self.strips() {
            true => Vec::new(),
            false => rule::widened(rule, &[ANY_HOST.to_owned()]),
        };
        found.hide(places, &format!("the router {} {cause}", self.name), binds);
    }

    /// The same for a protected router whose routes do not show that it strips their paths.
    pub(super) fn hide_stripped(self, found: &mut Claims) {
        if self.strips() {
            let cause = format!("the router {} is protected and cannot be served", self.name);
            found.hide(Vec::new(), &cause, Binds::All);
        }
    }

    /// Whether one of its middlewares changes a path, also after one that cannot be applied. The router then stands for
    /// all paths of the service.
    fn strips(self) -> bool {
        let (mut effects, mut scratch) = (Effects::default(), Claims::default());
        let mut chain = Chain {
            definitions: &self.context.definitions,
            effects: &mut effects,
            found: &mut scratch,
        };
        for name in options::items(self.peek("middlewares").unwrap_or_default()) {
            _ = chain.apply(name, Scope::Containers(Some(self.settings)), 0);
        }
        effects.strip
            || effects.has_new_prefix()
            || effects.prefixes.iter().any(|path| !path.is_empty())
    }
}

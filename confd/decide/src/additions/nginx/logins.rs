//! Pure: Keeps a route's login service in force beside the operator's rewrites, error pages, refusals and named locations.

use confd_templates::render::directives::{Directive, find};

use super::{Block, LOGIN, blocks, locations};

/// The statuses with which a password or a `deny` of the operator's refuses a request.
const REFUSALS: [u16; 2] = [401, 403];

pub(super) fn when(condition: &str, action: &str) -> Directive {
    Directive::new(&format!("if ({condition})")).with_block(vec![Directive::new(action)])
}

/// Call this before the additions are in the server.
pub(super) fn shield(server: &mut Block) {
    // The template takes a refusal that is not the login service's for a failure of that service.
    for route in locations::of_routes(server) {
        if let Some(path) = find(route, "auth_request").filter(|one| one.file.is_none()) {
            let page = |status| format!("error_page {status} = {}?{status}", path.word(1));
            let pages = REFUSALS.map(|status| Directive::new(&page(status)));
            route.splice(..0, pages);
        }
    }
    let mut stops = Vec::new();
    for login in server
        .iter_mut()
        .filter(|one| one.word(2).starts_with(LOGIN))
    {
        // nginx takes any 200 for consent, also one from a rewritten path or an error page.
        stops.push(when(&format!("$uri = {}", login.word(2)), "break"));
        // One error page hides all that it would inherit.
        let own = [
            "proxy_intercept_errors off",
            "error_page 599 /.muster/none",
            "satisfy all",
            // The refusal must come from the cache, also for a request with a cookie.
            "proxy_cache_bypass 0",
            "set $muster_refusal $args:$muster_login_status",
        ];
        let refusals = REFUSALS.map(|status| {
            when(
                &format!("$muster_refusal ~ ^{status}:(?:.*2..)?$"),
                &format!("return {status}"),
            )
        });
        let own = own.map(Directive::new).into_iter().chain(refusals);
        login.block.get_or_insert_default().splice(..0, own);
    }
    server.append(&mut stops);
}

/// The directives with which a server's routes replace a client's headers by those of a login service.
pub(super) fn headers(server: &mut Block) -> Block {
    let is_replaced = |one: &&Directive| {
        one.name().ends_with("_set_header")
            && one.file.is_none()
            && (one.word(2).is_empty() || one.word(2).starts_with("$muster_login_"))
    };
    let mut all = Block::new();
    for route in locations::of_routes(server).filter(|one| find(one, "auth_request").is_some()) {
        blocks::complete(&mut all, route.iter().filter(is_replaced));
    }
    all
}

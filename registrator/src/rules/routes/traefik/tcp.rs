//! Traefik's TCP routers. They get no route, but one that limits its clients protects its port.
//! `mixed.rs` applies that to the container's other kinds of label.

use catalog::route::{Access, Options};

use crate::rules::routes::middlewares::local_name;
use crate::rules::routes::mixed::Binds;
use crate::rules::routes::settings::Settings;
use crate::rules::routes::{Claims, Context, PortSelector, number, options};

/// Notes the protections of all TCP routers. Their settings stay unread, and are reported as such.
pub(super) fn guard(
    settings: &Settings<'_>,
    context: &Context,
    is_enabled: bool,
    found: &mut Claims,
) {
    for name in settings.groups("tcp.routers.") {
        let get = |option: &str| settings.peek(&format!("tcp.routers.{name}.{option}"));
        let closed =
            |cause: &str| Options::from(Access::closed(&format!("the TCP router {name} {cause}")));
        let mut guards = Vec::new();
        let is_private = |names: &str| {
            names
                .split(',')
                .all(|one| context.entry_points.kind(one).is_none())
        };
        if !is_enabled {
            guards.push((closed("lacks traefik.enable"), Binds::Foreign));
        } else if get("entrypoints").is_some_and(is_private) {
            guards.push((
                closed("has an entry point that may be private"),
                Binds::Foreign,
            ));
        }
        if is_enabled {
            let rule = get("rule").unwrap_or_default().to_ascii_lowercase();
            if rule.contains("clientip") {
                guards.push((closed("has a rule that selects clients"), Binds::All));
            }
            if get("tls.options").is_some() {
                guards.push((
                    closed("has TLS options, which may require client certificates"),
                    Binds::All,
                ));
            }
            for middleware in options::items(get("middlewares").unwrap_or_default()) {
                let unknown = || {
                    closed(&format!(
                        "has the middleware {middleware}, which may restrict access"
                    ))
                };
                guards.push((
                    protection(settings, middleware).unwrap_or_else(unknown),
                    Binds::All,
                ));
            }
        }
        for port in ports(settings, get("service")) {
            for (options, binds) in guards
                .iter()
                .filter(|(guard, _)| guard.access != Access::Open)
            {
                found.guard_port(&port, options.clone(), *binds);
            }
        }
    }
}

/// The ports to which a router with this service may lead.
fn ports(settings: &Settings<'_>, service: Option<&str>) -> Vec<PortSelector> {
    let mut services = settings.groups("tcp.services.");
    match service.map(local_name) {
        Some(name) => services.retain(|one| *one == name),
        None if services.is_empty() => return vec![PortSelector::Lowest],
        None => {}
    }
    let port = |name: &str| {
        let text = settings.peek(&format!("tcp.services.{name}.loadbalancer.server.port"));
        let port = text.and_then(|text| number(text).ok());
        port.map_or(PortSelector::Lowest, PortSelector::Number)
    };
    services.into_iter().map(port).collect()
}

/// What a TCP middleware demands of a client. `None` unless the container defines it with known fields.
fn protection(settings: &Settings<'_>, name: &str) -> Option<Options> {
    match settings.below(&format!("tcp.middlewares.{}.", local_name(name)))[..] {
        [("ipallowlist.sourcerange" | "ipwhitelist.sourcerange", list)] => {
            options::allow(list.value).ok()
        }
        [("inflightconn.amount", _)] => Some(Options::default()),
        _ => None,
    }
}

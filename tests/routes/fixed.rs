//! A route from a template's variables never bypasses the protections of its service's own routes.

use std::net::SocketAddr;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, wait};
use serde_json::json;

use super::internal::run_template;
use super::{MUSTER, echo, prints};

#[test]
fn a_fixed_route_is_closed_where_its_service_is_protected() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let endpoint = store.endpoint();
    let password = json!({"auth": {"users": {"ann": echo::HASH}}});
    let web = [json!({"host": "web.example", "options": password})];
    let shop = [
        json!({"host": "shop.example"}),
        json!({"host": "shop.example", "path": "/admin", "options": password}),
    ];
    echo::put(&endpoint, ("web", "a"), echo::service("web"), &web);
    echo::put(&endpoint, ("shop", "a"), echo::service("shop"), &shop);
    let fixed = [("door.example", "web"), ("_", "shop")];
    let fixed = fixed.map(|(host, service)| json!({"host": host, "path": "/", "service": service}));
    let addresses = "web.example/ door.example/ 127.0.0.1/ 127.0.0.1/admin/users 127.0.0.1/ADMIN shop.example/admin";
    for name in ["nginx", "haproxy"] {
        for (has_fixed, expected) in [
            (false, [401, 404, 404, 404, 404, 401]),
            (true, [401, 403, 200, 403, 400, 401]),
        ] {
            let proxy = SocketAddr::from(([127, 0, 0, 1], port::free()));
            let (mut vars, folder) = (json!({"listen": proxy}), Confdir::new());
            if has_fixed {
                vars["routes"] = json!(fixed);
            }
            let process = run_template(name, &vars, &store, &folder);
            wait::until("the proxy", wait::LONG, || {
                http::get(proxy, "/").map_err(|_| process.tail())
            });
            let status = |address: &str| {
                let (host, path) = address.split_at(address.find('/').expect("a path"));
                http::get_from(proxy, host, path)
                    .expect("a response")
                    .status
            };
            let found: Vec<u16> = addresses.split(' ').map(status).collect();
            assert_eq!(found, expected, "{name}");
            if has_fixed && name == "nginx" {
                let mut confd = Agent::confd(MUSTER, folder.path(), &endpoint).started();
                let texts = [
                    "fixed route door.example/ to service web is closed",
                    "label muster.route",
                ];
                prints(&endpoint, &["routes"], 0, &texts);
                prints(&endpoint, &["doctor"], 1, &texts);
                prints(&endpoint, &["explain", "door.example"], 1, &texts);
                confd.stop();
            }
        }
    }
}

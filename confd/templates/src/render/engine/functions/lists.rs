//! Pure: Parses the lists that a template passes to `routes()` and `routing()`: certificates, fixed routes, addresses
//! and switches.

use tera::{Error, TeraResult, Value};

use super::error_with_hint;
use crate::render::engine::{quote, zeros};
use crate::routing::{Addresses, Certificate, FixedRoute};

/// YAML leaves these as text.
const OFF: [&str; 4] = ["no", "off", "false", "0"];

/// Parses a list of maps with `names` and `file`.
pub(super) fn certificates(given: Option<&Value>) -> TeraResult<Vec<Certificate>> {
    let all = items(given).iter().map(|one| {
        let one = serde_json::to_value(one).unwrap_or_default();
        let names = one["names"].as_array().into_iter().flatten();
        let names: Vec<String> = names
            .filter_map(|name| Some(name.as_str()?.to_ascii_lowercase()))
            .collect();
        match one["file"].as_str().filter(|_| !names.is_empty()) {
            Some(file) => Ok(Certificate {
                names,
                file: file.to_owned(),
            }),
            None => Err(error_with_hint(
                format!("the certificate {one} has no names or no file"),
                "each certificate needs `names`, a list of hosts, and `file`, which holds the certificate and its key",
            )),
        }
    });
    all.collect()
}

pub(super) fn fixed_routes(given: Option<&Value>) -> TeraResult<Vec<FixedRoute>> {
    let routes = items(given).iter().map(|route| {
        let route = serde_json::to_value(route).unwrap_or_default();
        let text = |name: &str| route[name].as_str().unwrap_or_default();
        match text("service") {
            "" => Err(error_with_hint(
                format!("the route {route} has no service"),
                "a route has the fields host, path and service",
            )),
            service => Ok(FixedRoute::new(text("host"), text("path"), service)),
        }
    });
    routes.collect()
}

/// Each variable is one address or a list.
pub(super) fn addresses(vars: &Value) -> TeraResult<Addresses> {
    let names = [
        "listen",
        "listen_tls",
        "proxy_protocol",
        "proxy_protocol_tls",
    ];
    let given = names.map(|name| vars.get_from_path(name).filter(|one| !one.is_none()));
    if given[..2].iter().all(Option::is_none) {
        return Err(error_with_hint(
            "the variable `listen` is not defined",
            "add an address such as `listen: 0.0.0.0:80` to the resource's vars",
        ));
    }
    let [plain, tls, balanced, balanced_tls] = given.map(|one| match one {
        Some(one) if !one.is_array() && one.is_truthy() => vec![one.to_string()],
        list => items(list).iter().map(Value::to_string).collect(),
    });
    let port = vars.get_from_path("tls_port");
    let port = port.map(|port| quote::must_int(&port.to_string(), None, None));
    let invalid = |one: quote::InvalidValue| Error::message(format!("tls_port: {}", one.message));
    Ok(Addresses {
        plain,
        tls,
        balanced,
        balanced_tls,
        tls_port: port.transpose().map_err(invalid)?,
    })
}

/// The names of the variables that are switched on.
pub(super) fn switches(vars: &Value) -> Vec<String> {
    let is_off = |text: &str| OFF.iter().any(|word| word.eq_ignore_ascii_case(text));
    let all = vars.as_map().into_iter().flatten();
    let on = all.filter(|(_, value)| {
        value.is_truthy() && !zeros::is_zero(value) && !value.as_str().is_some_and(is_off)
    });
    on.map(|(name, _)| name.to_string()).collect()
}

fn items(list: Option<&Value>) -> &[Value] {
    list.and_then(Value::as_array).unwrap_or_default()
}

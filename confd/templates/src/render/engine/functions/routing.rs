//! Pure: The Tera functions that return routes: `routes()` for a list, and `routing()` for a whole proxy.

use tera::{Error, Kwargs, State, TeraResult, Value};

use super::lists::{addresses, certificates, fixed_routes, switches};
use super::{SERVICES_ROOT, check, service_value};
use crate::render::engine::fragments;
use crate::render::engine::routes::{Request, find};
use crate::render::engine::tera::with_frame;
use crate::render::fragments::Assembly;
use crate::routing::{AuthSupport, FixedRoute, Format, Proxy, Route, folder_name};

/// The arguments of both functions.
const ARGUMENTS: [&str; 7] = [
    "root",
    "per_host",
    "held",
    "auth",
    "auth_folder",
    "enforces",
    "map_folder",
];
const CERTIFICATE_FOLDER: &str = "muster-certs";

/// The routes that records claim. The routes in `fixed`, a list of maps with `host`, `path` and `service`, take
/// precedence.
pub(super) fn routes(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    let own = ["fixed", "certificates", "certificate_folder", "https"];
    check("routes", &kwargs, &[&ARGUMENTS[..], &own].concat())?;
    let request = Request {
        fixed: fixed_routes(kwargs.get::<Value>("fixed")?.as_ref())?,
        certificates: certificates(kwargs.get::<Value>("certificates")?.as_ref())?,
        certificate_folder: folder(kwargs.get("certificate_folder")?)?,
        format: format(&kwargs)?,
        ..request(&kwargs)?
    };
    let found = with_frame(|frame| Ok(find(frame, &request)))?;
    let value = |route: &Route| {
        let instances = found.instances(route);
        found.kept.route(route, Some(&instances), || {
            let mut map = Value::try_from_serializable(route)?
                .into_map()
                .unwrap_or_default();
            let values = instances.iter().copied().map(service_value);
            let values: Vec<Value> = values.collect::<TeraResult<_>>()?;
            map.insert("instances".into(), values.into());
            Ok(Value::from(map))
        })
    };
    let routes: TeraResult<Vec<Value>> = found.routing.routes.iter().map(value).collect();
    routes.map(Value::from)
}

/// Like `routes()`, with the fixed routes, certificates and addresses that `vars` has under the names of the shipped resources.
pub(super) fn routing(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    let known = [&ARGUMENTS[..], &["vars", "https"]].concat();
    check("routing", &kwargs, &known)?;
    let vars: Value = kwargs.must_get("vars")?;
    let text = |name: &'static str| vars.get_from_path(name).and_then(Value::as_str);
    let addresses = addresses(&vars)?;
    let format = format(&kwargs)?;
    let certificate_folder = text("certificate_folder").unwrap_or(CERTIFICATE_FOLDER);
    let request = Request {
        fixed: fixed_routes(vars.get_from_path("routes"))?,
        certificates: certificates(vars.get_from_path("certificates"))?,
        certificate_folder: folder(format.map(|_| certificate_folder))?,
        format: format.filter(|_| !addresses.tls.is_empty()),
        is_built_in: vars.get_from_path("built_in").and_then(Value::as_bool) == Some(true),
        ..request(&kwargs)?
    };
    let found = with_frame(|frame| Ok(find(frame, &request)))?;
    let convert =
        |route: &Route| (found.kept).route(route, None, || Value::try_from_serializable(route));
    let proxy = Proxy::new(&found.routing, &addresses, switches(&vars), convert)?;
    let proxy = Value::try_from_serializable(&proxy)?;
    let shared = fragments::shared(kwargs.get("https")?.unwrap_or_default(), &vars, &proxy);
    with_frame(|frame| {
        frame.assembly = Assembly::new(shared, found.kept.take_fragments());
        Ok(proxy)
    })
}

/// The clients of a host that a template serves without `routes()`; empty for all.
pub(super) fn route_allow(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("route_allow", &kwargs, &["host"])?;
    let host = FixedRoute::new(kwargs.must_get("host")?, "", "").host;
    with_frame(|frame| Value::try_from_serializable(&frame.globals.route_defaults.allow(&host)))
}

/// The files that the last call of `routes()` chose for the HTTPS port as a whole: `default` and `list`.
pub(super) fn route_certificates(kwargs: Kwargs, _: &State) -> TeraResult<Value> {
    check("route_certificates", &kwargs, &[])?;
    let found = with_frame(|frame| Ok(frame.certificates.clone()))?;
    let found = found.ok_or_else(|| Error::message("call `routes` before `route_certificates`"))?;
    Value::try_from_serializable(&found)
}

/// Reads [`ARGUMENTS`].
fn request(kwargs: &Kwargs) -> TeraResult<Request<'_>> {
    let support = AuthSupport::new(
        kwargs.get("auth")?,
        kwargs.get("auth_folder")?,
        kwargs.get("enforces")?,
    );
    Ok(Request {
        root: kwargs.get("root")?.unwrap_or(SERVICES_ROOT),
        support: support.map_err(Error::message)?,
        per_host: kwargs.get("per_host")?.unwrap_or(false),
        held: kwargs.get("held")?.unwrap_or(false),
        map_folder: folder(kwargs.get("map_folder")?)?,
        ..Request::default()
    })
}

fn format(kwargs: &Kwargs) -> TeraResult<Option<Format>> {
    Format::parse(kwargs.get("https")?.unwrap_or_default()).map_err(Error::message)
}

fn folder(name: Option<&str>) -> TeraResult<Option<&str>> {
    name.map(folder_name).transpose().map_err(Error::message)
}

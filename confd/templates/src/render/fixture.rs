//! Pure: The short form of an instance in a template's test case, such as `{name: web, address: 10.0.0.1, port: 80}`.
//! Users' fixtures and the cases of the shipped templates share it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use catalog::record::{PRIORITY_DEFAULT, Proto, Record, State, VERSION, WEIGHT_DEFAULT};
use catalog::route::{Options, Route, RouteError};
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Instance {
    pub name: String,
    /// By default, its name, address and port.
    pub instance: Option<String>,
    pub address: IpAddr,
    pub port: u16,
    pub node: Option<String>,
    pub proto: Option<Proto>,
    pub state: Option<State>,
    pub weight: Option<u32>,
    pub priority: Option<u32>,
    #[serde(default)]
    pub tags: Vec<String>,
    #[serde(default)]
    pub meta: BTreeMap<String, String>,
    /// As in the label `muster.route`.
    pub route: Option<String>,
    #[serde(default)]
    pub strip: bool,
    /// In seconds.
    pub timeout: Option<u32>,
    /// In bytes.
    pub body_max: Option<u64>,
    #[serde(default)]
    pub options: Options,
}

impl Instance {
    pub fn record(&self) -> Result<Record, RouteError> {
        let instance = (self.instance.clone())
            .unwrap_or_else(|| format!("{}-{}-{}", self.name, self.address, self.port));
        let node = self.node.as_deref().unwrap_or("host");
        Ok(Record {
            version: VERSION,
            id: format!("{node}:{instance}"),
            instance,
            name: self.name.clone(),
            node: node.to_owned(),
            address: self.address,
            addresses: vec![self.address.into()],
            port: self.port,
            proto: self.proto.unwrap_or(Proto::Tcp),
            port_name: self.port.to_string(),
            weight: self.weight.unwrap_or(WEIGHT_DEFAULT),
            priority: self.priority.unwrap_or(PRIORITY_DEFAULT),
            state: self.state.unwrap_or(State::Up),
            health: None,
            tags: self.tags.clone(),
            meta: self.meta.clone(),
            routes: self.routes()?,
            container: None,
            origin: None,
            updated_at: "2026-01-01T00:00:00.000Z".to_owned(),
        })
    }

    fn routes(&self) -> Result<Vec<Route>, RouteError> {
        let texts = self.route.iter().flat_map(|text| text.split(','));
        let routes = texts.map(|text| {
            let route = Route {
                timeout_seconds: self.timeout,
                body_bytes_max: self.body_max,
                options: self.options.clone(),
                ..Route::parse(text)?
            };
            Ok(if self.strip {
                route.with_strip()
            } else {
                route
            })
        });
        routes.collect()
    }
}

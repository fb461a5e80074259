//! Builds the record for one port and endpoint: names, tags, weight and state.
//! Layouts are applied later.

use std::collections::{BTreeMap, BTreeSet};

use catalog::instance::instance;
use catalog::layout::registrator_id;
use catalog::names::Standing;
use catalog::overrides::Stage;
use catalog::reach::bridge_of;
use catalog::record::{self, Origin, Proto, Record, State};
use catalog::route::Route;
use catalog::single::Holder;

use super::{Candidate, Conditions, Evaluation, Rules, SkipReason};
use crate::rules::address::Endpoint;
use crate::rules::check::{Check, CheckSpec, ProbeOptions, ProxyCheck};
use crate::rules::container::{Container, NetworkMode, Port};
use crate::rules::gate::Policy;
use crate::rules::labels::PortLabels;
use crate::rules::routes::ownership;
use crate::rules::template::TemplateContext;
use crate::rules::{scheme, service_check};

/// Inputs shared by all records of one container.
pub(super) struct Draft<'a> {
    pub(super) container: &'a Container,
    pub(super) rules: &'a Rules,
    pub(super) subject: &'a TemplateContext,
    pub(super) has_several_ports: bool,
    pub(super) conditions: Conditions<'a>,
    pub(super) policy: Policy,
    /// Routes of the port.
    pub(super) routes: Vec<Route>,
    /// The check that another proxy's labels give to the port.
    pub(super) proxy_check: Option<&'a ProxyCheck>,
    /// The numbers of the ports that `muster.name` stands for, if it applies to all ports.
    pub(super) main_ports: Option<&'a BTreeSet<u16>>,
    /// See [`protected_paths`].
    pub(super) protected_paths: &'a BTreeMap<Port, Vec<String>>,
    /// See [`record::Origin::protected`].
    pub(super) is_protected_without_route: bool,
}

/// The paths that the routes of each port protect. Of several named ports with one number, only the first gets the routes.
pub(super) fn protected_paths(routes: &BTreeMap<Port, Vec<Route>>) -> BTreeMap<Port, Vec<String>> {
    let by_port = routes.iter().filter_map(|(port, routes)| {
        let routes: Vec<&Route> = routes.iter().collect();
        let paths = catalog::route::fixed::protected_paths(&routes);
        (!paths.is_empty()).then(|| (*port, paths.into_iter().map(str::to_owned).collect()))
    });
    by_port.collect()
}

/// See [`record::Container::engine`].
fn engine(container: &Container, endpoint: &Endpoint) -> Option<String> {
    let engine = container.engine.as_deref()?;
    if endpoint.is_own {
        return Some(engine.to_owned());
    }
    // A rootless engine publishes ports outside its own namespace.
    let boot = engine.split('/').next()?;
    endpoint.addresses[0].is_loopback().then(|| boot.to_owned())
}

/// See [`Record::origin`].
fn origin(container: &Container, endpoint: &Endpoint, rules: &Rules) -> Option<Origin> {
    let (place, address) = (&rules.place, endpoint.addresses[0]);
    if container.image.is_empty() {
        return place.origin(address, &rules.networks);
    }
    let own_engine = container.engine.as_deref()?;
    match engine(container, endpoint) {
        Some(_) => {
            let bridge =
                bridge_of(address, &rules.networks).filter(|_| place.sees_engine(own_engine))?;
            Some(Origin {
                bridge: Some(bridge.to_owned()),
                ..Origin::default()
            })
        }
        // A label or a published port can name an address of a bridge too.
        None => place.origin(address, &rules.networks).filter(|_| {
            place.sees_engine(own_engine)
                || (place.is_container && !rules.host.configured.contains(&address))
        }),
    }
}

impl Draft<'_> {
    /// Returns the record of one endpoint, and a description of the override that applies to it.
    pub(super) fn record(
        &self,
        port: Port,
        settings: &PortLabels,
        endpoint: &Endpoint,
        warnings: &mut Vec<String>,
    ) -> (Record, Option<String>) {
        let (container, rules) = (self.container, self.rules);
        let number = match port.proto {
            Proto::Tcp => port.number.to_string(),
            other => format!("{}-{other}", port.number),
        };
        let mut port_name = settings.port_name.clone().unwrap_or(number);
        let default = || registrator_id(&rules.node, &container.name, port.number, port.proto);
        let mut id = settings.id.clone().unwrap_or_else(default);
        if endpoint.is_additional {
            port_name = format!("{port_name}-{}", endpoint.port);
            id = format!("{id}-{}", endpoint.port);
        }
        let mut name = settings
            .name
            .clone()
            .unwrap_or_else(|| default_name(container));
        if self.appends_port(settings) {
            name = format!("{name}-{}", port.number);
        }
        // Services from a file get no prefix.
        let prefix = rules.service_prefix.as_ref();
        if let Some(prefix) = prefix.filter(|_| !container.image.is_empty()) {
            name = format!("{prefix}-{name}");
            id = format!("{prefix}:{id}");
        }
        let mut tags = settings.tags.clone();
        for text in &rules.tags {
            match self.subject.render(text) {
                Ok(tag) if tag.is_empty() || tags.contains(&tag) => {}
                Ok(tag) => tags.push(tag),
                // A missing tag does less harm than a missing registration.
                Err(cause) => {
                    warnings.push(format!("registered without the tag {text:?}: {cause}"));
                }
            }
        }
        for tag in &container.agent_tags {
            if !tags.contains(tag) {
                tags.push(tag.clone());
            }
        }
        if let Some(cause) = &container.agent_tags_fault {
            warnings.push(format!("registered without some of its tags: {cause}"));
        }
        if port.proto == Proto::Udp && !tags.iter().any(|tag| tag == "udp") {
            tags.push("udp".to_owned());
        }
        let (override_value, override_source) =
            rules
                .overrides
                .for_instance(&rules.node, (&container.name, &container.id), &name);
        let mut state = self
            .conditions
            .state
            .max(override_value.state.unwrap_or(State::Starting));
        let mut out = override_source.map(|target| {
            let reason = override_value
                .reason
                .as_ref()
                .map(|text| format!(" ({text})"));
            format!(
                "{state} because of the override for {target}{}",
                reason.unwrap_or_default()
            )
        });
        if settings.maintenance {
            state = State::Maintenance;
            out = Some("in maintenance because of its label muster.maintenance".to_owned());
        }
        let compose = |key: &str| {
            let label = format!("com.docker.compose.{key}");
            container.labels.get(&label).cloned()
        };
        let stage = rules
            .overrides
            .stage(&rules.node, (&container.name, &container.id));
        let is_standby = matches!(stage, Some((Stage::Standby, _)));
        let mut record = Record {
            version: record::VERSION,
            instance: instance(&rules.node, &container.id, &port_name),
            id,
            name,
            node: rules.node.clone(),
            address: endpoint.addresses[0],
            addresses: endpoint.addresses.iter().copied().map(Into::into).collect(),
            port: endpoint.port,
            proto: port.proto,
            port_name,
            weight: override_value
                .weight
                .or(settings.weight)
                .unwrap_or(record::WEIGHT_DEFAULT),
            priority: settings.priority.unwrap_or(record::PRIORITY_DEFAULT) + u32::from(is_standby),
            state,
            health: None,
            tags,
            meta: settings.labelled(),
            routes: Vec::new(),
            container: (!container.image.is_empty()).then(|| record::Container {
                id: container.id.clone(),
                name: container.name.clone(),
                image: container.image.clone(),
                port: port.number,
                project: compose("project"),
                service: compose("service"),
                started_at: container.started_at.clone(),
                process: container.process.clone(),
                engine: engine(container, endpoint),
            }),
            origin: origin(container, endpoint, rules),
            updated_at: self.conditions.updated_at.to_owned(),
        };
        if settings.name.is_some() && catalog::merged::may_have_image_name(&record) {
            record.origin.get_or_insert_default().named = true;
        }
        if self
            .main_ports
            .is_some_and(|main| !main.contains(&port.number))
        {
            record.origin.get_or_insert_default().secondary = true;
        }
        let claimant = catalog::merged::claimant(&record);
        if let Some(project) = &claimant.project {
            match rules.names.standing(&record.name, project) {
                Some(Standing::Owner) => record.origin.get_or_insert_default().owns_name = true,
                Some(Standing::Waits(wait)) => {
                    record.origin.get_or_insert_default().waits = Some(wait.clone().into());
                }
                None => {}
            }
            if !project.is_empty()
                && !record.owns_name()
                && rules.overrides.is_shared(&rules.node, &record.name)
            {
                record.origin.get_or_insert_default().shared = true;
            }
        }
        record.routes =
            ownership::mark_lost_routes(&self.routes, &claimant, &rules.owners, warnings);
        if self.is_protected_without_route {
            record.origin.get_or_insert_default().protected = true;
        }
        if self.routes.is_empty()
            && let Some(paths) = self.protected_paths.get(&port)
        {
            let origin = record.origin.get_or_insert_default();
            origin.protected_paths.clone_from(paths);
        }
        for name in &container.setup.project_services {
            if record.login_hosts().any(|host| host == name) {
                record
                    .origin
                    .get_or_insert_default()
                    .own_logins
                    .push(name.clone());
            }
        }
        (record, out)
    }

    const fn appends_port(&self, settings: &PortLabels) -> bool {
        self.has_several_ports && !settings.has_port_specific_name && settings.port_name.is_none()
    }

    /// See [`super::Evaluation::single_names`]. `name` is that of the port's record.
    pub(super) fn single_names(
        &self,
        name: &str,
        port: Port,
        settings: &PortLabels,
    ) -> Vec<(String, String)> {
        if scheme::single(&self.container.labels) != Some(true) {
            return Vec::new();
        }
        let suffix = format!("-{}", port.number);
        let base = name
            .strip_suffix(&suffix)
            .filter(|_| self.appends_port(settings));
        let base = base.unwrap_or(name);
        let names = match settings.name {
            Some(_) => vec![base.to_owned(), format!("{base}{suffix}")],
            // Unrelated containers may share an image's name, and no link joins them.
            None => vec![name.to_owned()],
        };
        names
            .into_iter()
            .map(|one| (base.to_owned(), one))
            .collect()
    }

    /// Returns a reason if another place or replica holds the record's service. A single service gets no new copy until it has a holder
    /// or a reservation.
    pub(super) fn apply_holder(
        &self,
        record: &mut Record,
        reasons: &mut Vec<String>,
    ) -> Option<SkipReason> {
        let Some(holder) = self.rules.overrides.holders.get(&record.name) else {
            if scheme::single(&self.container.labels) == Some(true)
                && record.state == State::Up
                && (self.container.is_further_replica()
                    || !(self.rules).serves_without_holder(&record.name, &Holder::of(record)))
            {
                record.state = State::Starting;
                reasons.push(
                    "starting until the store names the holder of this single service".to_owned(),
                );
            }
            return None;
        };
        let reason = match *holder == Holder::of(record) {
            true if self.container.is_further_replica() => {
                "whose first replica gets all connections".to_owned()
            }
            true => return None,
            false => format!("which belongs to {holder}"),
        };
        Some(SkipReason::SecondCopy(format!(
            "it is a second copy of {}, {reason}",
            record.name
        )))
    }

    /// Returns the check of `muster.check.*`, or else of `SERVICE_CHECK_*`, or else of another proxy's labels.
    pub(super) fn check(
        &self,
        record: &Record,
        (candidate, endpoint): (&Candidate, &Endpoint),
        warnings: &mut Vec<String>,
        evaluation: &mut Evaluation,
    ) -> Option<Check> {
        if self.policy == Policy::Off {
            return None;
        }
        let settings = &candidate.settings;
        evaluation.has_refused_script |=
            !self.rules.scripts && settings.check.contains_key("script");
        let mut spec = CheckSpec::read(&settings.check, self.rules.scripts, warnings);
        if spec.is_none() && !service_check::has_consul(self.rules) {
            spec = service_check::spec(&settings.attributes, &settings.check, warnings);
        }
        let mut options = ProbeOptions::default();
        if let (None, Some(check)) = (&spec, self.proxy_check) {
            options.clone_from(&check.options);
            let other_port = options.port.take();
            if let Some(number) = other_port.filter(|number| *number != candidate.port.number) {
                options.port = self.reachable_port(number, endpoint);
                if options.port.is_none() {
                    let text = format!(
                        "Traefik's healthcheck.port {number} is not published, so that health check does not run"
                    );
                    if !evaluation.unsupported.contains(&text) {
                        evaluation.unsupported.push(text);
                    }
                    return None;
                }
            }
            let mut labels = check.labels.clone();
            labels.extend(settings.check.clone());
            spec = CheckSpec::read(&labels, false, warnings);
        }
        Some(Check {
            host: crate::rules::check::host_of(&self.routes),
            instance: record.instance.clone(),
            id: record.id.clone(),
            container: self.container.id.clone(),
            started_nanos: self.container.started_nanos,
            address: std::net::SocketAddr::new(record.address, record.port),
            spec: spec?,
            options,
        })
    }

    /// The port at the address of `endpoint` that leads to this TCP port of the container.
    fn reachable_port(&self, number: u16, endpoint: &Endpoint) -> Option<u16> {
        if endpoint.is_own || self.container.network_mode == NetworkMode::Host {
            return Some(number);
        }
        let proto = Proto::Tcp;
        let bindings = self.container.published.get(&Port { number, proto })?;
        let binding = bindings.iter().find(|binding| {
            binding.address.is_unspecified() || binding.address == endpoint.addresses[0]
        });
        binding.map(|binding| binding.port)
    }

    /// Applies the check's result to the record. Returns a reason if the record must not be registered.
    pub(super) fn apply_check(&self, record: &mut Record, check: &Check) -> Option<SkipReason> {
        let name = check.spec.probe.name();
        let result = self.conditions.check_results.get(&check.instance);
        let state = result.map_or(State::Starting, |result| result.state);
        // The more restrictive state wins; `Starting` wins over `Up`.
        record.state = if record.state > State::Up || state > State::Up {
            record.state.max(state)
        } else {
            record.state.min(state)
        };
        if let Some(result) = result.filter(|result| result.state != State::Starting) {
            record.health = Some(record::Health {
                source: name.to_owned(),
                since: result.since.clone(),
                output_hash: None,
            });
        }
        if self.policy == Policy::Mark {
            return None;
        }
        let reason = result.map_or("", |result| result.reason.as_str());
        match state {
            State::Up => None,
            State::Down => Some(SkipReason::Unhealthy(format!(
                "its {name} check fails: {reason}"
            ))),
            _ if reason.is_empty() => Some(SkipReason::Excluded(format!(
                "its {name} check has not passed yet"
            ))),
            _ => Some(SkipReason::Excluded(format!(
                "its {name} check has not passed yet: {reason}"
            ))),
        }
    }
}

/// Upstream's default, the image's last path segment; an image given by its id has no name, so the
/// Compose service or the container's own name stands in (upstream registered a service `sha256`).
pub(super) fn default_name(container: &Container) -> String {
    let image = container.image.split('@').next().unwrap_or_default();
    let last = image.rsplit('/').next().unwrap_or_default();
    let name = last.split(':').next().unwrap_or_default();
    let is_id = container.image.starts_with("sha256:")
        || (name.len() >= 12 && name.bytes().all(|byte| byte.is_ascii_hexdigit()));
    if !is_id && !name.is_empty() {
        return name.to_owned();
    }
    let service = [
        "com.docker.compose.service",
        "com.docker.swarm.service.name",
    ];
    let mut service = service
        .iter()
        .filter_map(|label| container.labels.get(*label));
    service.next().unwrap_or(&container.name).clone()
}

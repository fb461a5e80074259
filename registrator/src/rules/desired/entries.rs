//! Selects a container's layouts and turns its records into keys and values.
//! A layout that cannot store a record does not keep it out of the others.

use std::borrow::Cow;
use std::collections::BTreeMap;

use catalog::layout::{Kind, Layout, LayoutEntry, LayoutError, TraefikRouters};
use catalog::record::Record;
use catalog::route::Route;
use catalog::route::lock::{self, Owners};

use super::{Rules, SkipReason};
use crate::rules::container::{Container, Port};
use crate::rules::custom_layout::{self, CustomLayout};
use crate::rules::labels::PortLabels;
use crate::rules::routes::handover::Handover;
use crate::rules::routes::{Claims, RegisteredPort, ownership};
use crate::rules::scheme::Scheme;

/// The layouts a container is written in.
pub(super) struct SelectedLayouts<'a> {
    layouts: Vec<&'a Layout>,
    custom: &'a [CustomLayout],
    /// Replaces the routes of a record in the layout `traefik`.
    for_traefik: Option<TraefikRoutes<'a>>,
}

/// The routes of each port without the settings that Traefik resolves, and their routers with those settings.
struct TraefikRoutes<'a> {
    routes: BTreeMap<Port, Vec<Route>>,
    routers: TraefikRouters,
    owners: &'a Owners,
}

/// Reads the labels for the layout `traefik`, if the agent writes it and a router has settings to pass on.
pub(super) fn handover(container: &Container, rules: &Rules) -> Option<(Handover, Claims)> {
    let mut kinds = rules.layouts.iter().map(Layout::kind);
    kinds.find(|kind| *kind == Kind::Traefik)?;
    let handover = Handover::new(&container.labels)
        .filter(|_| rules.context.serves_routers(&container.labels))?;
    let container = Container {
        labels: handover.labels.clone(),
        ..container.clone()
    };
    let claims = Claims::from_container(&container, &rules.context);
    Some((handover, claims))
}

impl<'a> SelectedLayouts<'a> {
    /// `None` if the native layout is not among them.
    pub(super) fn only_native(mut self) -> Option<Self> {
        self.layouts.retain(|one| one.kind() == Kind::Native);
        self.custom = &[];
        (!self.layouts.is_empty()).then_some(self)
    }

    /// Passes routers on to the layout `traefik`, or adds the reason to `unsupported`.
    pub(super) fn hand_over(
        &mut self,
        handover: Option<(Handover, Claims)>,
        registered: &[RegisteredPort<'_>],
        rules: &'a Rules,
        unsupported: &mut Vec<String>,
    ) {
        let Some((handover, mut claims)) = handover else {
            return;
        };
        let routes = claims.assign(registered, rules.routes.as_ref());
        let all: Vec<&Route> = routes.values().flatten().collect();
        match handover.routers(&all) {
            Ok(routers) => {
                // Only the layout `native` has other readers of routes.
                if self.layouts.iter().all(|one| one.kind() != Kind::Native) {
                    *unsupported = claims.unsupported;
                }
                self.for_traefik = Some(TraefikRoutes {
                    routes,
                    routers,
                    owners: &rules.owners,
                });
            }
            // No routes at all, as with `traefik.enable=false`.
            Err(_) if all.is_empty() => {}
            Err(reason) => unsupported.push(format!(
                "the layout traefik omits the entry points, TLS settings and @file middlewares: {reason}"
            )),
        }
    }

    /// Names the variables that the native record lacks.
    pub(super) fn variables_left_out(&self, settings: &PortLabels) -> Option<String> {
        let names: Vec<&str> = settings.variables.values().map(String::as_str).collect();
        let is_native = self
            .layouts
            .iter()
            .any(|layout| layout.kind() == Kind::Native);
        (is_native && !names.is_empty()).then(|| {
            format!(
                "metadata: only from labels, not from the variables {}",
                names.join(", ")
            )
        })
    }

    fn entries(&self, layout: &Layout, record: &Record) -> Result<Vec<LayoutEntry>, LayoutError> {
        let for_traefik = self.for_traefik.as_ref();
        let passed = for_traefik.filter(|_| layout.kind() == Kind::Traefik);
        let (Some(passed), Some(container)) = (passed, &record.container) else {
            return layout.entries(record);
        };
        let port = Port {
            number: container.port,
            proto: record.proto,
        };
        let routes = passed.routes.get(&port).map_or(&[][..], Vec::as_slice);
        let claimant = catalog::merged::claimant(record);
        let mut routes =
            ownership::mark_lost_routes(routes, &claimant, passed.owners, &mut Vec::new());
        // The requests of a lost route must not reach the container through a router without its middlewares.
        let is_guarded = |route: &Route| {
            let mut routers = passed.routers.get(&lock::name(route)).into_iter().flatten();
            routers.any(|router| !router.middlewares.is_empty())
        };
        if routes
            .iter()
            .any(|route| route.owned_by.is_some() && is_guarded(route))
        {
            return layout.entries_with(record, &passed.routers);
        }
        // A route of another kind of label gets none of the settings that are passed on, so it keeps their effect.
        routes.retain_mut(|route| {
            if passed.routers.contains_key(&lock::name(route)) {
                return true;
            }
            let mut own = record.routes.iter();
            let own = own.find(|own| own.match_key() == route.match_key());
            own.map(|own| route.clone_from(own)).is_some()
        });
        let record = Record {
            routes,
            ..record.clone()
        };
        layout.entries_with(&record, &passed.routers)
    }
}

/// The agent's layouts, or those among them that a label chose.
pub(super) fn layouts<'a>(
    rules: &'a Rules,
    scheme: &Scheme,
    warnings: &mut Vec<String>,
) -> SelectedLayouts<'a> {
    let Some(names) = &scheme.layouts else {
        return SelectedLayouts {
            layouts: rules.layouts.iter().collect(),
            custom: &rules.custom_layouts,
            for_traefik: None,
        };
    };
    for name in names {
        let own = name == custom_layout::NAME && !rules.custom_layouts.is_empty();
        if !own && !rules.layouts.iter().any(|layout| layout.name() == name) {
            warnings.push(format!(
                "label muster.layout: the agent does not write {name}"
            ));
        }
    }
    let named = |wanted: &str| names.iter().any(|name| name == wanted);
    let chosen = rules.layouts.iter().filter(|layout| named(layout.name()));
    SelectedLayouts {
        layouts: chosen.collect(),
        custom: if named(custom_layout::NAME) {
            &rules.custom_layouts
        } else {
            &[]
        },
        for_traefik: None,
    }
}

/// Adds the record's entries to `wanted`. Returns their keys, and warnings from layouts that could not store the
/// record. Fails if no layout can store it or another port has the same key.
pub(super) fn write(
    record: &Record,
    settings: &PortLabels,
    chosen: &SelectedLayouts<'_>,
    wanted: &mut BTreeMap<String, String>,
) -> Result<(Vec<String>, Vec<String>), SkipReason> {
    let count = chosen.layouts.len() + chosen.custom.len();
    let mut entries = Vec::with_capacity(count);
    let mut faults = Vec::new();
    let mut omitted = Vec::new();
    for layout in &chosen.layouts {
        let record = &*with_variables(record, settings, Some(layout.kind()));
        let found = chosen
            .entries(layout, record)
            .map_err(|error| error.to_string());
        match found.and_then(check_size) {
            Ok(found) => {
                entries.extend(found);
                omitted.extend(layout.omissions(record));
            }
            Err(reason) if count == 1 => return Err(SkipReason::Invalid(reason)),
            Err(reason) => faults.push(format!("not written under {}: {reason}", layout.root())),
        }
    }
    for layout in chosen.custom {
        match layout
            .entry(&with_variables(record, settings, None))
            .and_then(check_size)
        {
            Ok(found) => entries.extend(found),
            Err(reason) => faults.push(format!("not written under {}: {reason}", layout.root())),
        }
    }
    if faults.len() == count {
        faults.extend(
            (count == 0)
                .then(|| "its label muster.layout selects none of the agent's layouts".to_owned()),
        );
        return Err(SkipReason::Invalid(faults.join("; ")));
    }
    if entries.is_empty() && record.takes_traffic() {
        faults.push(format!("no layout supports {}", record.proto));
        return Err(SkipReason::Excluded(faults.join("; ")));
    }
    if let Some(taken) = entries.iter().find(|entry| wanted.contains_key(&entry.key)) {
        return Err(SkipReason::Excluded(format!(
            "another port of this container has the key {}",
            taken.key
        )));
    }
    let keys = entries.iter().map(|entry| entry.key.clone()).collect();
    wanted.extend(entries.into_iter().map(|entry| (entry.key, entry.value)));
    faults.append(&mut omitted);
    Ok((keys, faults))
}

/// The record for a layout of this kind, or for a custom one. Programs that were written for gliderlabs registrator read
/// attributes from variables, so every layout but `native` gets those that do not look secret.
fn with_variables<'a>(
    record: &'a Record,
    settings: &PortLabels,
    kind: Option<Kind>,
) -> Cow<'a, Record> {
    let mut record = Cow::Borrowed(record);
    for (key, value) in &settings.attributes {
        // Consul's layout builds its check from these, and leaves them out of the service's metadata.
        let is_check = kind == Some(Kind::Consul) && key.starts_with("check_");
        if kind != Some(Kind::Native)
            && settings.variables.contains_key(key)
            && (is_check || !settings.is_secret(key))
        {
            record.to_mut().meta.insert(key.clone(), value.clone());
        }
    }
    record
}

/// 128 KiB: the values of ten ports fit into one etcd request (1.5 MiB), and each fits Consul's limit of 512 KiB.
pub(super) const VALUE_BYTES_MAX: usize = 128 << 10;

/// Rejects values above [`VALUE_BYTES_MAX`].
fn check_size<E>(entries: E) -> Result<E, String>
where
    for<'a> &'a E: IntoIterator<Item = &'a LayoutEntry>,
{
    let longest = (&entries).into_iter().map(|entry| entry.value.len()).max();
    match longest {
        Some(bytes) if bytes > VALUE_BYTES_MAX => Err(format!(
            "its value would have {bytes} bytes, more than {VALUE_BYTES_MAX}"
        )),
        _ => Ok(entries),
    }
}

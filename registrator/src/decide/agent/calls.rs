//! Builds the agent's [`Report`]: which services call through which containers, and what else a diagnosis needs.

use std::collections::{BTreeMap, BTreeSet};

use catalog::agent::Withheld;
use catalog::record::State;
use catalog::report::{
    Caller, ContainerState, ENTRIES_MAX, Ending, Outage, Report, SecondCopy, USERS_MAX,
};
use catalog::single::Holder;

use super::Agent;
use super::expectation::Expectation;
use super::profile::Profile;
use super::tracked::Tracked;
use crate::rules::container::Health;

/// The services of this host by what they share with other containers.
#[derive(Default)]
struct Neighbours<'a> {
    by_network: BTreeMap<u64, BTreeSet<&'a str>>,
    by_project: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// The Compose services that have a container at work.
    working: BTreeSet<&'a (Box<str>, Box<str>)>,
    /// The services that have a running container.
    running: BTreeSet<&'a str>,
    /// The Compose projects in which more than links run.
    projects: BTreeSet<&'a str>,
}

impl<'a> Neighbours<'a> {
    fn add(&mut self, profile: &'a Profile, service: &'a str) {
        for network in &profile.networks {
            self.by_network.entry(*network).or_default().insert(service);
        }
        if let Some(project) = profile.project() {
            self.by_project.entry(project).or_default().insert(service);
        }
    }

    /// The services that may use a container. A network that many projects share would say nothing, unless a link is on it.
    fn users(&self, profile: &Profile) -> BTreeSet<&'a str> {
        let shared = match profile.link() {
            Some(_) => &profile.networks[..],
            None => &profile.networks[profile.networks.len() - 1..],
        };
        let near = shared
            .iter()
            .filter_map(|network| self.by_network.get(network));
        let project = profile
            .project()
            .filter(|_| profile.link().is_none() || shared.len() == 1);
        let project = project.and_then(|name| self.by_project.get(name));
        near.chain(project).flatten().copied().collect()
    }

    /// Whether another container of its Compose service does its work.
    fn is_replaced(&self, profile: &Profile) -> bool {
        (profile.compose.as_ref()).is_some_and(|one| self.working.contains(one))
    }
}

impl Agent {
    pub(super) fn running(&self) -> impl Iterator<Item = (&Tracked, &Profile)> {
        let running = self.containers.values().filter(|one| one.is_running());
        running.filter_map(|one| Some((&**one, &one.inspected.as_ref()?.profile)))
    }

    pub(super) fn place(&self, tracked: &Tracked, profile: &Profile) -> Holder {
        let compose = (profile.compose.as_ref()).map(|(project, service)| (&**project, &**service));
        Holder::new(&self.rules.node, compose, Some(&tracked.name))
    }

    pub(super) fn report_calls(&self) -> Report {
        let mut report = Report {
            holderless: self.holderless().collect(),
            ..Report::default()
        };
        let mut neighbours = Neighbours::default();
        let has_trouble = |tracked: &Tracked| failed_check(tracked).is_some();
        let down = self.expectations.down();
        let needs_neighbours = down.iter().any(|own| !own.is_over() || own.is_link())
            || self
                .running()
                .any(|(tracked, profile)| profile.calls.is_some() || has_trouble(tracked));
        for (tracked, profile) in self.running() {
            self.report_instances(tracked, profile, &mut report);
            if tracked.evaluation.has_refused_script && report.refused_scripts.len() < ENTRIES_MAX {
                report.refused_scripts.insert(tracked.name.clone());
            }
            if needs_neighbours {
                tracked
                    .services()
                    .for_each(|service| neighbours.add(profile, service));
                neighbours.running.extend(tracked.services());
                neighbours
                    .projects
                    .extend(profile.project().filter(|_| profile.link().is_none()));
                neighbours
                    .working
                    .extend(profile.compose.as_ref().filter(|_| !has_trouble(tracked)));
            }
        }
        // A service may have stopped because one of its calls fails.
        for own in down.iter().filter(|own| !own.is_over()) {
            if let Some(profile) = own.profile() {
                let services = own.saved.services.iter();
                services.for_each(|service| neighbours.add(profile, service));
            }
        }
        for (tracked, profile) in self.running() {
            let is_cut_off = profile.is_detached && profile.link().is_some();
            let outage = is_cut_off.then_some(("is on no network", false));
            add_callers(&mut report, &neighbours, (&tracked.name, profile), outage);
            let mut copies = report.second_copies.iter();
            if !copies.any(|copy| copy.container == tracked.name)
                && let Some(own) = self.expectations.by_id.get(&tracked.id)
                && let Some(outage) = unhealthy(tracked, own).or_else(|| own.dead_port())
            {
                add_outage(&mut report, &neighbours, outage, Some(profile));
            }
        }
        for own in down {
            let Some(outage) = own.outage() else { continue };
            match own.profile().filter(|_| own.is_link()) {
                Some(link) if !neighbours.is_replaced(link) => {
                    let outage = Some((outage.reason.as_str(), own.is_over()));
                    add_callers(&mut report, &neighbours, (&own.saved.name, link), outage);
                }
                None if outage.ending == Ending::Failed
                    || !outage.services.is_empty()
                    || !outage.routes.is_empty() =>
                {
                    let profile = own.profile().filter(|_| !own.is_over());
                    add_outage(&mut report, &neighbours, outage, profile);
                }
                _ => {}
            }
        }
        for (id, scope) in self
            .rules
            .overrides
            .unfinished(&self.rules.node)
            .take(ENTRIES_MAX)
        {
            if let Some(tracked) = self.containers.get(id).filter(|one| one.is_running()) {
                report
                    .unfinished
                    .insert(tracked.name.clone(), scope.to_owned());
            }
        }
        report
    }

    /// Adds a container's image and volume, and the single services that it does not hold.
    fn report_instances(&self, tracked: &Tracked, profile: &Profile, report: &mut Report) {
        let (name, id) = (&*profile.image.0, &*profile.image.1);
        if tracked.services().next().is_none() || name.is_empty() {
            return;
        }
        let is_new = report.images.get(name).is_none_or(|ids| !ids.contains(id));
        if is_new && !id.is_empty() && report.images.len() < ENTRIES_MAX {
            report
                .images
                .entry(name.to_owned())
                .or_default()
                .insert(id.to_owned());
        }
        if profile.has_volume && profile.single.is_none() && report.volumes.len() < ENTRIES_MAX {
            report.volumes.insert(tracked.name.clone());
        }
        for service in tracked.services() {
            if let Some(holder) = self.rules.overrides.holders.get(service) {
                let copy = SecondCopy {
                    service: service.to_owned(),
                    container: tracked.name.clone(),
                    place: self.place(tracked, profile),
                };
                let copies = &mut report.second_copies;
                if (*holder != copy.place || profile.is_further_replica)
                    && copies.last() != Some(&copy)
                    && copies.len() < ENTRIES_MAX
                {
                    copies.push(copy);
                }
            }
        }
    }
}

/// The first instance that a failed check keeps out of the registry.
fn failed_check(tracked: &Tracked) -> Option<&Withheld> {
    let mut withheld = tracked.evaluation.withheld.iter();
    withheld.find(|instance| instance.state == State::Down)
}

/// The entry for a running container that fails its check. A worker often inherits the check of its image, and never passes it.
fn unhealthy(tracked: &Tracked, own: &Expectation) -> Option<Outage> {
    let has_failed = own.saved.was_healthy && own.is_expected() && !own.saved.is_drained;
    let health = tracked.inspected.as_ref()?.health;
    let (reason, routes) = match failed_check(tracked) {
        Some(first) => (
            format!("is held back: {}", first.reason),
            first.routes.clone(),
        ),
        None if has_failed
            && health == Some(Health::Unhealthy)
            && tracked.services().next().is_none() =>
        {
            ("fails its health check".to_owned(), Vec::new())
        }
        None => return None,
    };
    Some(Outage {
        ending: if has_failed || !routes.is_empty() {
            Ending::Failed
        } else {
            Ending::Unknown
        },
        state: ContainerState::Running,
        reason,
        routes,
        ..own.bare_outage()
    })
}

/// Adds one caller for each of a container's grants. `outage` says why a link does not work, and whether it was removed.
fn add_callers(
    report: &mut Report,
    neighbours: &Neighbours<'_>,
    (name, profile): (&str, &Profile),
    outage: Option<(&str, bool)>,
) {
    let Some((grants, link)) = profile.calls.as_deref() else {
        return;
    };
    let users = neighbours.users(profile);
    let is_replaced = |other: &Caller| {
        other.link == *link
            && grants.contains(&other.grant)
            && users.iter().all(|user| other.users.contains(*user))
    };
    let has_project = profile
        .project()
        .is_some_and(|name| neighbours.projects.contains(name));
    // A link that has stopped with its project is missed by nothing.
    let is_alone = !has_project && users.is_disjoint(&neighbours.running);
    if outage.is_some() && (is_alone || report.callers.iter().any(is_replaced)) {
        return;
    }
    let unknown = grants.is_empty().then(String::new);
    for grant in grants.iter().cloned().chain(unknown) {
        report.partial |= users.len() > USERS_MAX || report.callers.len() == ENTRIES_MAX;
        if report.callers.len() < ENTRIES_MAX {
            report.callers.push(Caller {
                container: name.to_owned(),
                grant,
                link: link.clone(),
                users: users
                    .iter()
                    .take(USERS_MAX)
                    .map(|user| (*user).to_owned())
                    .collect(),
                outage: outage.map(|(reason, _)| reason.to_owned()),
                is_missed: has_project && outage.is_some_and(|(_, is_removed)| !is_removed),
            });
        }
    }
}

/// Without a `profile`, no other service misses the container.
fn add_outage(
    report: &mut Report,
    neighbours: &Neighbours<'_>,
    mut outage: Outage,
    profile: Option<&Profile>,
) {
    let missed = profile.filter(|profile| !neighbours.is_replaced(profile));
    let project = missed.and_then(|profile| neighbours.by_project.get(profile.project()?));
    let others = project
        .into_iter()
        .flatten()
        .filter(|name| !outage.services.contains(**name));
    outage.users = others
        .take(USERS_MAX)
        .map(|name| (*name).to_owned())
        .collect();
    if report.outages.len() < ENTRIES_MAX {
        report.outages.push(outage);
    }
}

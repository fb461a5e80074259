//! [pure] What a service's name will do to other projects, on any host: whether it waits for them, joins them or displaces them.
//! `catalog::names` has the rule for names. This file predicts its outcome from the stored records and claims.

use std::collections::BTreeMap;
use std::fmt;

use agent::Failure;
use catalog::merged::{Member, Shared, claimant, project_in_words, unnamed_in, wait_in_words};
use catalog::names::{Claim, Claims, Standing, Table};
use catalog::overrides::{Override, Overrides, Target};
use catalog::record::{Record, Wait, WaitReason};
use catalog::route::Route;
use catalog::single::Holder;

/// Begins the name of the override that keeps an accepted [`Meeting`]. No container's name has a colon, and a worker may write the
/// container overrides of its node.
const ACCEPTED: &str = "shares:";

/// What the store and this host's engine say about the names of one project.
#[derive(Default)]
pub(crate) struct Names {
    pub(crate) project: String,
    /// The records that the containers of this run will get, by Compose service.
    pub(crate) planned: BTreeMap<String, Vec<Record>>,
    /// The records that the project's containers on this host get while they run.
    pub(crate) present: Vec<Record>,
    /// The records of all hosts.
    pub(crate) stored: Vec<Record>,
    pub(crate) claims: Table,
    pub(crate) overrides: Overrides,
    /// Unix time.
    pub(crate) now_ms: u64,
}

/// The first time that a project gets the clients of another project's service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Meeting {
    service: String,
    /// The other project. It is empty outside Compose.
    other: String,
    effect: Effect,
    /// A host of the other project.
    host: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    /// Both have the name by a label.
    Joins,
    /// The other project has the name from its image.
    Displaces,
    /// The other project has this route, whose owner admits every container of the service.
    SharesRoute(String),
}

/// A project that readers get under a name.
struct Server<'a> {
    project: &'a str,
    host: &'a str,
    is_labelled: bool,
}

impl Names {
    /// The other projects that a Compose service would meet for the first time, each once per name.
    pub(crate) fn meetings(&self, name: &str) -> Vec<Meeting> {
        let mut all: Vec<Meeting> = self
            .planned_of(name)
            // The registrator keeps every copy but the holder out of a single service.
            .filter(|record| !self.overrides.holders.contains_key(&record.name))
            .flat_map(|record| self.meetings_of(record))
            .filter(|meeting| !self.is_accepted(meeting))
            .collect();
        all.sort();
        all.dedup_by_key(|meeting| (meeting.service.clone(), meeting.other.clone()));
        all
    }

    /// A line for each name that a Compose service will not get, with the reason and the fix.
    pub(crate) fn notes(&self, name: &str) -> Vec<String> {
        let by_name: BTreeMap<&String, &Record> = self
            .planned_of(name)
            .map(|record| (&record.name, record))
            .collect();
        let notes = by_name.into_values().filter_map(|record| self.note(record));
        notes.collect()
    }

    fn planned_of(&self, name: &str) -> impl Iterator<Item = &Record> {
        self.planned.get(name).into_iter().flatten()
    }

    fn meetings_of(&self, planned: &Record) -> Vec<Meeting> {
        let (service, servers) = (&planned.name, self.servers(&planned.name));
        let present = || self.present.iter().filter(|own| own.name == *service);
        if servers.iter().any(|server| server.project == self.project) || present().any(is_labelled)
        {
            return Vec::new();
        }
        let meeting = |other: &str, host: &str, effect| Meeting {
            service: service.clone(),
            other: other.to_owned(),
            effect,
            host: host.to_owned(),
        };
        let mut meetings = Vec::new();
        for server in servers.iter().filter(|_| is_labelled(planned)) {
            let effect = if server.is_labelled {
                Effect::Joins
            } else {
                Effect::Displaces
            };
            meetings.push(meeting(server.project, server.host, effect));
        }
        let (mut own, others): (Vec<_>, Vec<_>) = self
            .members(service)
            .partition(|record| project_of(record) == self.project);
        own.extend(present());
        for other in others {
            let gets = |record: &Record, route: &Route| {
                let mut routes = record.routes.iter();
                claimant(other).admits(&claimant(record))
                    && routes.any(|own| own.match_key() == route.match_key())
            };
            let mut served = other.routes.iter().filter(|route| route.owned_by.is_none());
            if let Some(route) =
                served.find(|route| gets(planned, route) && !own.iter().any(|own| gets(own, route)))
            {
                let effect = Effect::SharesRoute(route.to_string());
                meetings.push(meeting(project_of(other), &other.node, effect));
            }
        }
        meetings
    }

    fn note(&self, planned: &Record) -> Option<String> {
        if let Some(holder) = self.overrides.holders.get(&planned.name)
            && *holder != Holder::of(planned)
        {
            return Some(format!(
                "it is a second copy of {} and gets no connections: that service belongs to {holder}",
                planned.name
            ));
        }
        let mut waiting = planned.clone();
        waiting.origin.get_or_insert_default().waits = Some(self.wait(planned)?.into());
        let fix = verdict::Finding::waiting(&waiting, &self.project)?.hint;
        Some(format!("it {}; {fix}", wait_in_words(&waiting)?))
    }

    fn wait(&self, planned: &Record) -> Option<Wait> {
        let service = &planned.name;
        // A label gives the name to the whole project. This run may remove the label of a present container.
        let is_replaced = |record: &Record| {
            let container = record.container.as_ref();
            let name = container.and_then(|container| container.service.as_ref());
            record.node == planned.node && name.is_some_and(|name| self.planned.contains_key(name))
        };
        let staying = self.members(service).filter(|record| !is_replaced(record));
        let mut all = staying.chain(self.planned.values().flatten());
        if all.any(|record| {
            record.name == *service && project_of(record) == self.project && is_labelled(record)
        }) {
            return None;
        }
        let claims = self.claims_to(service).map(|(_, claim)| claim);
        let claims = claims
            .filter(|claim| !(claim.deaf || (claim.labelled && claim.project == self.project)));
        match Claims::new(claims, self.now_ms).standing(&self.project) {
            Some(Standing::Waits(wait)) => Some(wait),
            Some(Standing::Owner) => None,
            None => self.wait_without_claims(service),
        }
    }

    /// Hosts of version 0.8 store no claims, and a label that differs from the image's name needs none.
    fn wait_without_claims(&self, service: &str) -> Option<Wait> {
        let servers = self.servers(service);
        let mut targets = self.overrides.iter().map(|(target, _)| target);
        let (reason, owner) = match servers.first() {
            _ if servers.iter().any(|server| server.project == self.project) => return None,
            Some(server) => (WaitReason::Taken, Some(server.project.to_owned())),
            None if targets.any(|target| target.shared_service() == Some(service)) => {
                (WaitReason::Undecided, None)
            }
            None => return None,
        };
        Some(Wait {
            reason,
            owner,
            labelled: servers.iter().any(|server| server.is_labelled),
            until: None,
            project: None,
        })
    }

    /// The projects that have the name. A claim also shows one whose containers are stopped, or whose host is off.
    fn servers<'a>(&'a self, service: &'a str) -> Vec<Server<'a>> {
        let shared = Shared::of_records(self.members(service));
        let claims = self.claims_to(service).map(|(_, claim)| claim);
        let claims = Claims::new(claims, self.now_ms);
        let is_client = |project: &str| {
            let own = || claims.iter().filter(|claim| claim.project == project);
            own().any(|claim| claim.deaf) && own().all(|claim| claim.deaf)
        };
        let registered = self.members(service).filter_map(|record| {
            let member = Member::of(record).filter(|member| !shared.leaves_out(member))?;
            Some(Server {
                project: member.project,
                host: &record.node,
                is_labelled: !member.is_unnamed,
            })
        });
        let claiming = self.claims_to(service).filter(|(_, claim)| {
            claim.has_container()
                && (claim.labelled || claims.standing(&claim.project) == Some(Standing::Owner))
        });
        let claiming = claiming.map(|(host, claim)| Server {
            project: &claim.project,
            host,
            is_labelled: claim.labelled,
        });
        let all = registered.chain(claiming);
        all.filter(|server| server.is_labelled || !is_client(server.project))
            .collect()
    }

    /// The stored records of containers. A static service belongs to no project.
    fn members<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a Record> {
        let stored = self.stored.iter();
        stored.filter(move |record| record.name == service && record.container.is_some())
    }

    /// Each claim after its host.
    fn claims_to<'a>(&'a self, service: &str) -> impl Iterator<Item = (&'a str, &'a Claim)> {
        let entries = self.claims.get(service).into_iter().flatten();
        entries.flat_map(|(host, entry)| entry.claims.iter().map(move |claim| (&**host, claim)))
    }

    fn is_accepted(&self, meeting: &Meeting) -> bool {
        let wanted = meeting.override_name(&self.project);
        let mut all = self.overrides.iter();
        all.any(|(target, _)| matches!(target, Target::Container { name, .. } if *name == wanted))
    }
}

impl Meeting {
    /// `name` is the Compose service that would meet the other project.
    pub(crate) fn refusal(&self, name: &str) -> Failure {
        Failure::new(format!("it would {self}")).hint(format!(
            "to keep the projects apart, give it its own routes and the label muster.name=${{COMPOSE_PROJECT_NAME}}-{name}; \
             if you mean that, as in a blue-green update, pass --share-names"
        ))
    }

    /// The key and the value that keep the user's consent. A blue-green update removes each of its projects in turn, so no container
    /// could keep it.
    pub(crate) fn acceptance(&self, host: &str, project: &str) -> (String, String) {
        let target = Target::Container {
            node: host.to_owned(),
            name: self.override_name(project),
        };
        let value = Override {
            reason: Some("accepted with `muster deploy --share-names`".to_owned()),
            ..Override::default()
        };
        (target.key(), value.to_json())
    }

    /// It is the same for both projects.
    fn override_name(&self, project: &str) -> String {
        let mut pair = [project, self.other.as_str()];
        pair.sort_unstable();
        format!("{ACCEPTED}{}:{}", self.service, pair.join(":"))
    }
}

/// The rest of a sentence that begins with "it will".
impl fmt::Display for Meeting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (service, host, other) = (&self.service, &self.host, project_in_words(&self.other));
        match &self.effect {
            Effect::Joins => write!(f, "share the service {service} and its traffic with"),
            Effect::Displaces => write!(f, "take the name {service} from"),
            Effect::SharesRoute(route) => write!(f, "share the requests for {route} with"),
        }?;
        write!(f, " {other} on {host}")
    }
}

/// Empty outside Compose.
pub(crate) fn project_of(record: &Record) -> &str {
    Member::of(record).map_or("", |member| member.project)
}

fn is_labelled(record: &Record) -> bool {
    unnamed_in(record).is_none()
}

#[cfg(test)]
#[path = "names_tests.rs"]
mod tests;

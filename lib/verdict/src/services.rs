//! What is wrong with services, whether or not a route leads to them: problems, missing services, and notes on what is only doubtful.

use std::collections::{BTreeMap, BTreeSet};

use super::{Cause, ContainerName, Evidence, Finding, Graph, Kind, listed, word};
use catalog::agent::line;
use catalog::grant::service::{Exclusion, Service};
use catalog::merged;
use catalog::record::{Record, State};
use catalog::report::{ClaimFailure, ENTRIES_MAX, Holderless};
use catalog::single::Holder;

impl From<&Holderless> for Finding {
    fn from(one: &Holderless) -> Self {
        let (service, place) = (line(&one.service), line(&one.place.to_string()));
        let name_it = format!(
            "`muster services {} --move-to {}`",
            word(&service),
            word(&place)
        );
        let reason = line(&one.failure.to_string());
        let unstored = if one.serves {
            "is not protected from a second copy"
        } else {
            "gets no connections"
        };
        let (effect, hint) = match (&one.failure, &one.reserved_for, one.serves) {
            (ClaimFailure::Unsupported, ..) => (
                format!("{unstored}: {reason}"),
                "remove the label muster.single, or register with that layout too".to_owned(),
            ),
            (ClaimFailure::Denied, None, _) => (
                format!("{unstored}, because its holder cannot be stored: {reason}"),
                "let the registrator's user read and write there".to_owned(),
            ),
            (_, Some(_), true) => (
                format!(
                    "has only a reservation, which does not keep out a copy without the label muster.single. Its holder cannot be stored: {reason}"
                ),
                format!("if this copy has the data, run {name_it} on a member"),
            ),
            (_, Some(first), false) => {
                let first = line(&first.to_string());
                (
                    format!("gets no connections: this single service is reserved for {first}"),
                    format!(
                        "remove this copy if {first} has the data; otherwise stop that one if it still runs, and run {name_it} on a member"
                    ),
                )
            }
            (_, None, serves) => (
                format!(
                    "has no holder, and {}: {reason}",
                    if serves {
                        "keeps no second copy out"
                    } else {
                        "gets no connections"
                    }
                ),
                "its host must reach the store, and a worker's invitation must allow the service"
                    .to_owned(),
            ),
        };
        Self {
            text: format!("{service} in {place} {effect}"),
            hint,
            ..Self::of_service(Kind::Single, &service)
        }
    }
}

impl Graph<'_> {
    /// The running containers that are refused by their grant.
    #[must_use]
    pub fn refusals(&self) -> BTreeSet<Finding> {
        let callers = self.all_callers();
        callers
            .filter_map(|(host, caller)| Some(self.refusal(host, caller)?.into()))
            .collect()
    }

    /// The causes for which a running container cannot call a service, each once. Includes the [`Self::refusals`].
    #[must_use]
    pub fn broken_calls(&self) -> BTreeSet<Finding> {
        let mut all = self.refusals();
        all.extend(
            self.causes()
                .filter(|one| one.evidence >= Evidence::Broken)
                .map(Finding::from),
        );
        all
    }

    /// Whether [`Self::broken_calls`] may find something. It needs only the grants and the registrators' statuses.
    #[must_use]
    pub fn may_have_broken_calls(&self) -> bool {
        self.all_callers().any(|(host, caller)| {
            let called = self.called_by(caller).into_iter();
            let mut sockets = called.filter_map(|service| self.socket(host, caller, service));
            caller.is_missed
                || self.refusal(host, caller).is_some()
                || sockets
                    .any(|one| one.refusing || (one.problem.is_some() && caller.link.is_some()))
        })
    }

    fn causes(&self) -> impl Iterator<Item = Cause> {
        self.all_callers().flat_map(move |(host, caller)| {
            let called = self.called_by(caller).into_iter();
            called.filter_map(move |service| self.cause(host, caller, service))
        })
    }

    /// The services that a grant names.
    #[must_use]
    pub fn granted(&self) -> BTreeSet<&Service> {
        let grants = self.keys.grants.values().flatten();
        grants.flat_map(|grant| &grant.connect).collect()
    }

    /// The granted services that lead to the records with this name.
    pub fn links_to(&self, name: &str) -> impl Iterator<Item = &Service> {
        self.granted()
            .into_iter()
            .filter(move |one| one.leads_to(name))
    }

    /// The granted services that have no record.
    #[must_use]
    pub fn missing(&self) -> BTreeSet<Finding> {
        let absent = self
            .granted()
            .into_iter()
            .filter(|one| self.verdicts(one).is_empty());
        absent
            .filter_map(|one| Some(self.absence(one)?.into()))
            .collect()
    }

    /// The copies of the single services whose holder could not be stored.
    pub fn holderless(&self) -> impl Iterator<Item = &Holderless> {
        let all = self.reports().flat_map(|(host, report)| {
            let copies = report.holderless.iter().take(ENTRIES_MAX);
            copies.filter(move |one| one.place.host == host)
        });
        all.filter(|one| !self.keys.places.holders.contains_key(&one.service))
    }

    /// The [`Self::second_copies`] and the [`Self::holderless`] ones.
    #[must_use]
    pub fn single_problems(&self) -> BTreeSet<Finding> {
        let mut all = self.second_copies();
        all.extend(self.holderless().map(Finding::from));
        all.extend(self.holderless().filter_map(|one| self.split(&one.service)));
        all
    }

    /// Copies in several places share the connections of a service without a holder.
    fn split(&self, service: &str) -> Option<Finding> {
        let linked = self.links_to(service).flat_map(|one| self.verdicts(one));
        let linked = linked.filter_map(|(one, exclusion)| exclusion.is_none().then_some(one));
        let records = self.records.get(service)?.iter().copied().chain(linked);
        let serving = records.filter(|one| one.state == State::Up);
        let places = BTreeSet::from_iter(serving.map(|one| Holder::of(one).to_string()));
        let service = line(service);
        (places.len() > 1).then(|| Finding {
            text: format!(
                "{service} is a single service, but several copies are up: {}",
                listed(&places)
            ),
            hint: "stop all but one, and compare their data".to_owned(),
            ..Finding::of_service(Kind::Single, &service)
        })
    }

    /// The containers of single services besides the one that should serve.
    #[must_use]
    pub fn second_copies(&self) -> BTreeSet<Finding> {
        let all = self.copies();
        let serves = |service: &str, container: &str, place: &Holder| {
            let mut records = self.records.get(service).into_iter().flatten();
            records.any(|one| {
                Holder::of(one) == *place && one.state == State::Up && name_of(one) == container
            })
        };
        let finding = |(service, container, place): &(&str, &str, Holder)| {
            let holder = self.keys.places.holders.get(*service)?;
            let is_beside = |other: &&(&str, &str, Holder)| {
                (other.0, &other.2) == (service, place)
                    && other.1 < *container
                    && serves(service, other.1, place)
            };
            let is_withheld = self
                .withheld()
                .any(|one| one.0 == *service && one.1 == *container && one.2 == *place);
            let (effect, hint) = if holder == place && is_withheld {
                (
                    " and gets no connections: only the first replica does".to_owned(),
                    "scale the service to one replica".to_owned(),
                )
            } else if holder == place {
                let first = all
                    .iter()
                    .find(is_beside)
                    .filter(|_| serves(service, container, place))?;
                (
                    format!(", and shares its connections with {}", line(first.1)),
                    "stop one of them, and compare their data".to_owned(),
                )
            } else if serves(service, container, place) && self.is_denied(service, place) {
                (
                    format!(
                        ", which belongs to {holder}; it is still up, because its registrator may not read the holder"
                    ),
                    format!(
                        "let that registrator's user read {}, and keep this copy's data, which may hold writes",
                        catalog::overrides::PREFIX
                    ),
                )
            } else if self
                .records
                .keys()
                .any(|name| name != service && serves(name, container, place))
            {
                (
                    format!(", which belongs to {holder}; only its other services get connections"),
                    format!(
                        "remove it if it is a copy. If the two are unrelated, rename one; after renaming the holder, run `muster services {} --forget-holder`",
                        word(service)
                    ),
                )
            } else {
                (
                    format!(" and gets no connections: that service belongs to {holder}"),
                    format!(
                        "remove it if the holder has the data; otherwise stop the first and run `muster services {} --move-to {}`",
                        word(service),
                        word(&place.to_string())
                    ),
                )
            };
            let service = line(service);
            let copy = ContainerName::new(&place.host, container);
            Some(Finding {
                text: format!("{copy} is a second copy of {service}{effect}"),
                containers: vec![copy],
                hint,
                ..Finding::of_service(Kind::Single, &service)
            })
        };
        all.iter()
            .filter_map(finding)
            .chain(self.renamed_copies())
            .collect()
    }

    /// The second copies that only the links keep out: they lack the label, and have another name because of their ports.
    fn renamed_copies(&self) -> impl Iterator<Item = Finding> {
        let holders = &self.keys.places.holders;
        let singles = self
            .granted()
            .into_iter()
            .filter(|one| one.holder(holders).is_some());
        let verdicts = singles.flat_map(|one| self.verdicts(one));
        verdicts.filter_map(|(record, exclusion)| match exclusion? {
            Exclusion::SimilarName(name, holder) if record.state == State::Up && !holders.contains_key(&record.name) => Some(Finding {
                text: line(&format!(
                    "{} on {} is a second copy beside {holder}; links keep it out, but it is registered as {}",
                    name_of(record), record.node, record.name
                )),
                hint: line(&format!("give it the label muster.single=true; if it is another service, rename it, or grant and link it as {name}")),
                ..Finding::of_service(Kind::Single, &record.name)
            }),
            _ => None,
        })
    }

    /// Whether the registrator of this copy lacks the rights for a holder.
    fn is_denied(&self, service: &str, place: &Holder) -> bool {
        let own = self.reports().filter(|(host, _)| *host == place.host);
        own.flat_map(|(_, report)| report.holderless.iter().take(ENTRIES_MAX))
            .any(|one| one.service == service && one.failure == ClaimFailure::Denied)
    }

    /// The second copies that the registrators keep out, as in [`Self::copies`].
    fn withheld(&self) -> impl Iterator<Item = (&str, &str, Holder)> {
        let all = self.reports().flat_map(|(host, report)| {
            let copies = report.second_copies.iter().take(ENTRIES_MAX);
            copies.filter(move |one| one.place.host == host)
        });
        all.map(|one| (&*one.service, &*one.container, one.place.clone()))
    }

    /// Every container of a single service, as its service, name and place.
    #[must_use]
    pub fn copies(&self) -> BTreeSet<(&str, &str, Holder)> {
        let singles = self.keys.places.holders.keys();
        let records =
            singles.flat_map(|name| self.records.get(name.as_str()).into_iter().flatten());
        let registered = records.map(|one| (&*one.name, name_of(one), Holder::of(one)));
        self.withheld().chain(registered).collect()
    }

    /// The updates whose command was killed.
    #[must_use]
    pub fn unfinished_updates(&self) -> BTreeSet<Finding> {
        let all = self.reports().flat_map(|(host, report)| {
            let containers = report.unfinished.iter().take(ENTRIES_MAX);
            containers
                .map(move |(container, scope)| Finding::unfinished_update(host, container, scope))
        });
        all.collect()
    }

    /// What works, but is probably not meant so: mixed versions, mixed kinds of port, and unmarked copies with data.
    #[must_use]
    pub fn notes(&self) -> BTreeSet<Finding> {
        let mut all = BTreeSet::new();
        let granted = self.granted();
        for (service, records) in self.records.iter().filter(|(_, all)| all.len() > 1) {
            let shared = merged::Shared::of_records(records.iter().copied());
            let is_left_out = |record| {
                merged::Member::of(record).is_some_and(|member| shared.leaves_out(&member))
            };
            let up = records.iter().copied();
            let up: Vec<&Record> = up
                .filter(|record| record.state == State::Up && !is_left_out(*record))
                .collect();
            all.extend(self.mixed_versions(service, &up));
            all.extend(beside_published(service, &up));
            let is_called = up.iter().all(|one| one.routes.is_empty())
                || granted.iter().any(|one| one.leads_to(service));
            all.extend(self.copies_with_data(service, &up).filter(|_| is_called));
        }
        all
    }

    fn mixed_versions(&self, service: &str, records: &[&Record]) -> Option<Finding> {
        let mut hosts = BTreeMap::<&str, BTreeSet<&str>>::new();
        for record in records {
            if let Some(container) = &record.container {
                hosts
                    .entry(&container.image)
                    .or_default()
                    .insert(&record.node);
            }
        }
        let mut versions = Vec::from_iter(
            hosts
                .iter()
                .map(|(image, hosts)| format!("{image} on {}", listed(hosts))),
        );
        if let [(image, hosts)] = Vec::from_iter(&hosts)[..] {
            // One name may stand for different images. A host that runs two of them cannot say which this service has.
            let mut by_id = BTreeMap::<&str, Vec<&str>>::new();
            for (host, report) in self.reports().filter(|(host, _)| hosts.contains(host)) {
                if let [id] = Vec::from_iter(report.images.get(*image).into_iter().flatten())[..] {
                    by_id.entry(id).or_default().push(host);
                }
            }
            versions = by_id
                .iter()
                .map(|(id, hosts)| format!("{image} ({id}) on {}", listed(hosts)))
                .collect();
        }
        (versions.len() > 1).then(|| Finding {
            text: format!(
                "{service} runs {} versions: {}",
                versions.len(),
                line(&versions.join("; "))
            ),
            hint: "deploy on the hosts that are behind, unless an update is under way or each host builds its own image".to_owned(),
            ..Finding::of_service(Kind::Doubt, service)
        })
    }

    fn copies_with_data(&self, service: &str, records: &[&Record]) -> Option<Finding> {
        let has_volume = |record: &&&Record| {
            let mut own = self.reports().filter(|(host, _)| *host == record.node);
            (record.container.as_ref())
                .is_some_and(|one| own.any(|(_, report)| report.volumes.contains(&one.name)))
        };
        let places = BTreeSet::from_iter(
            records
                .iter()
                .filter(has_volume)
                .map(|one| Holder::of(one).to_string()),
        );
        (places.len() > 1 && !self.keys.places.holders.contains_key(service)).then(|| Finding {
            text: format!("{service} has copies with writable volumes in {}, and all of them get connections", listed(&places)),
            hint: "if it is a database, give it the label muster.single=true; muster.single=false ends this note".to_owned(),
            ..Finding::of_service(Kind::Doubt, service)
        })
    }
}

/// The containers without a published port, on a host where other instances of their service have one.
fn beside_published(service: &str, records: &[&Record]) -> Option<Finding> {
    let (unpublished, published): (Vec<&Record>, Vec<_>) =
        records.iter().partition(|record| record.is_unpublished());
    let hosts: BTreeSet<&str> = published.iter().map(|record| &*record.node).collect();
    let beside = unpublished
        .into_iter()
        .filter(|record| hosts.contains(&*record.node));
    let names: BTreeSet<&str> = beside.map(name_of).collect();
    (!names.is_empty()).then(|| Finding {
        text: line(&format!(
            "{service} also gets requests at containers without a published port: {}",
            listed(&names)
        )),
        hint: "label a container muster.enable=false if it should get none".to_owned(),
        ..Finding::of_service(Kind::Doubt, service)
    })
}

impl Finding {
    /// For an entry of [`catalog::report::Report::unfinished`].
    #[must_use]
    pub fn unfinished_update(host: &str, container: &str, scope: &str) -> Self {
        let (project, service) = scope.split_once(':').unwrap_or_default();
        Self {
            text: line(&format!(
                "the update of {service} in {project} on {host} is unfinished: {container} runs unproven"
            )),
            hint: format!(
                "run `muster deploy` in that project on {host}, which finishes or undoes it"
            ),
            ..Self::of(Kind::Update, &format!("{host}/{scope}"))
        }
    }
}

pub(crate) fn name_of(record: &Record) -> &str {
    record
        .container
        .as_ref()
        .map_or(&record.id, |one| &one.name)
}

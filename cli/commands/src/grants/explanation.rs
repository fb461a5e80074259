//! [pure] `muster explain` for a service that containers call: its causes, instances and grants, or how to grant it.

use std::collections::BTreeMap;

use catalog::fleet::Role;
use catalog::grant::Grant;
use catalog::grant::service::{Exclusion, Service, inner_port};
use catalog::instance::{LABEL_BYTES_MAX, label};
use catalog::text::plural;
use verdict::{Evidence, Finding, Graph};

use super::survey::{Survey, hosts, step, text};

pub(crate) enum Explanation {
    /// A grant names the service: the steps, and whether all pass.
    Granted(String, bool),
    /// No grant does: how to make one, and whether this host has an instance.
    Advice(String, bool),
}

impl Survey {
    pub(super) fn explain(&self, asked: &Service, own: &str) -> Option<Explanation> {
        let role = self
            .keys
            .places
            .hosts
            .iter()
            .find(|host| host.name == own)
            .map_or(Role::Member, |host| host.role);
        let mut granted = BTreeMap::<&Service, Vec<(&String, &Grant)>>::new();
        for (name, grant) in self
            .grants
            .keys()
            .filter_map(|name| Some((name, self.grant(name)?)))
        {
            for service in grant
                .connect
                .iter()
                .filter(|one| *one == asked || (one.name == asked.name && asked.port.is_none()))
            {
                granted.entry(service).or_default().push((name, grant));
            }
        }
        let is_here = granted.values().flatten().any(|(name, grant)| {
            grant.is_on(own, role) || self.uses(name).any(|(host, _)| host == own)
        });
        let (mut causes, mut passes) = self.causes(asked);
        if granted.is_empty() || (role == Role::Worker && !is_here) {
            causes.insert(0, asked.to_string());
            return match passes {
                true => self.advice(asked, own, role),
                false => Some(Explanation::Granted(text(causes), false)),
            };
        }
        let mut lines = Vec::new();
        for (service, grants) in granted {
            let verdicts = service.judge(&self.keys.records, &self.keys.places, None);
            lines.push(service.to_string());
            lines.append(&mut causes);
            for (record, exclusion) in &verdicts {
                let verdict = exclusion
                    .as_ref()
                    .map_or("gets connections".to_owned(), |reason| {
                        format!("left out: {reason}")
                    });
                let name = record
                    .container
                    .as_ref()
                    .map_or(&record.instance, |one| &one.name);
                lines.push(step(
                    "instance",
                    &format!(
                        "{name} on {}, port {}: {verdict}",
                        record.node,
                        inner_port(record)
                    ),
                ));
            }
            let mut problems = Vec::from_iter(service.problem(&verdicts));
            let has_instance = problems.is_empty();
            for (name, grant) in grants {
                let open = self
                    .uses(name)
                    .filter_map(|(_, one)| Some(one.services.get(service)?.open))
                    .fold(0, usize::saturating_add);
                let (hosts, open) = (hosts(grant), plural(open, "open connection"));
                lines.push(step("grant", &format!("{name} on {hosts}: {open}; `muster grant show {name}` has the lines for Compose")));
                problems.extend(
                    self.problems(name, |one| one == service)
                        .iter()
                        .filter(|_| has_instance)
                        .map(|one| format!("{name} {one}")),
                );
            }
            passes &= problems.is_empty();
            lines.extend(problems.iter().map(|problem| step("FAILED", problem)));
        }
        Some(Explanation::Granted(text(lines), passes))
    }

    /// The first steps for a service: why the services behind it fail, and why it is not reached. Also whether they all pass.
    fn causes(&self, asked: &Service) -> (Vec<String>, bool) {
        let graph = Graph::new(&self.keys);
        let absence = graph
            .absence(asked)
            .filter(|_| graph.granted().contains(asked));
        let mut all = Vec::new();
        for cause in graph.chain(&asked.name).causes {
            let fails = cause.evidence == Evidence::Refusing
                || (cause.evidence == Evidence::Broken && absence.is_some());
            all.push((fails, Finding::from(cause)));
        }
        let absence = absence.map(Finding::from);
        let calls = graph
            .broken_calls()
            .into_iter()
            .filter(|call| absence.as_ref() != Some(call));
        let own = Vec::from_iter(calls.chain(graph.second_copies())).into_iter();
        let own = absence
            .into_iter()
            .chain(own.filter(|one| asked.leads_to(&one.service)));
        all.extend(own.map(|one| (true, one)));
        all.extend(
            graph
                .notes()
                .into_iter()
                .filter(|one| asked.leads_to(&one.service))
                .map(|one| (false, one)),
        );
        let lines = all.iter().flat_map(|(fails, one)| {
            [
                step(if *fails { "FAILED" } else { "note" }, &one.text),
                step("hint", &one.hint),
            ]
        });
        (lines.collect(), all.iter().all(|(fails, _)| !fails))
    }

    fn advice(&self, asked: &Service, own: &str, role: Role) -> Option<Explanation> {
        let verdicts = asked.judge(&self.keys.records, &self.keys.places, None);
        let (record, exclusion) = verdicts.iter().min_by_key(|(_, exclusion)| exclusion)?;
        let (mut service, mut lines) = (asked.clone(), vec![String::new()]);
        match exclusion {
            Some(Exclusion::SeveralPorts(one)) => service = one.clone(),
            Some(Exclusion::Unnamed) => {
                let project = record
                    .container
                    .as_ref()
                    .and_then(|one| one.project.as_deref())
                    .unwrap_or("my");
                service.name = label(&format!("{project}-{}", asked.name), LABEL_BYTES_MAX);
                lines.push(format!("The name {asked} comes only from an image. First give the container the label muster.name={}.", service.name));
            }
            Some(Exclusion::NotUp(_) | Exclusion::NoWeight | Exclusion::NotTcp) => return None,
            Some(_) => lines.extend(asked.problem(&verdicts)),
            None => {}
        }
        let (name, hosts) = match role {
            Role::Member => (service.name.clone(), String::new()),
            Role::Worker => (format!("{}-{own}", service.name), format!(" --hosts {own}")),
        };
        let name = label(&name, LABEL_BYTES_MAX);
        lines.push(format!(
            "{asked} runs on {}. To call it from a container here, run this on a member:",
            record.node
        ));
        lines.push(format!(
            "  muster grant add {name} --connect {service}{hosts}"
        ));
        lines.push("Then add this service to the caller's Compose file, under the name that the application calls:".to_owned());
        let port = format!(":{}", inner_port(record));
        lines.extend(
            self.link_lines(&service, &format!("{}/{name}", self.folder()))
                .map(|line| line.replace(":PORT", &port)),
        );
        Some(Explanation::Advice(
            text(lines),
            verdicts.iter().any(|(record, _)| record.node == own),
        ))
    }
}

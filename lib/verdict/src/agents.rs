//! What the agents report as wrong: their own errors, and the files that confd cannot keep current.
//! A file that may send requests to old addresses, lacks a protected service or shows a secret is a warning, and the rest are notes.
//! A proxy that keeps ending is an error, and a health check that may not run is a warning.

use catalog::agent::{Agent, Confd, Failure, Protected, Registrator, Resource, line};
use catalog::report::ENTRIES_MAX;
use catalog::usage::grant_of_status;

use crate::{Finding, Kind, Severity};

/// What to do about a file whose new instances wait for another file.
pub(crate) const HELD_HINT: &str =
    "that file may have the protection of these instances; `muster agents` shows its error";

/// The kind of an agent, and its grant if it runs in a container that has one. `key` is that of its status.
#[must_use]
pub fn name(key: &str, agent: &Agent) -> String {
    let kind = match agent {
        Agent::Registrator(_) => "registrator",
        Agent::Confd(_) => "confd",
        Agent::Dns(_) => "dns",
    };
    grant_of_status(key).map_or_else(
        || kind.to_owned(),
        |grant| format!("{kind} (grant {grant})"),
    )
}

/// `key` is that of the agent's status.
#[must_use]
pub fn findings(key: &str, agent: &Agent) -> Vec<Finding> {
    let (node, error) = match agent {
        Agent::Registrator(agent) => (&agent.node, &agent.error),
        Agent::Confd(agent) => (&agent.node, &agent.error),
        Agent::Dns(agent) => (&agent.node, &agent.error),
    };
    let name = name(key, agent);
    let note = |text: &String| Finding {
        text: format!("{name} on {node}: {text}"),
        ..Finding::of(Kind::Agent, &format!("{node}/{name}"))
    };
    let mut found: Vec<Finding> = error.iter().map(note).collect();
    if let Agent::Registrator(registrator) = agent {
        found.extend(refused_scripts(registrator));
    }
    let Agent::Confd(confd) = agent else {
        return found;
    };
    found.extend(crashing_proxies(confd));
    found.extend(files_with_gone_instances(confd));
    found.extend(files_without_protected_services(confd));
    found.extend(files_with_exposed_secrets(confd));
    for resource in &confd.resources {
        if let Some(failure) = &resource.failure {
            found.push(failing_file(confd, resource, failure, note));
        } else if let Some(waiting) = &resource.waiting {
            let name = &resource.name;
            let note = note(&format!("{name} {waiting}"));
            let warning = Finding::warning(note.check, note.text, HELD_HINT);
            let kind = if resource.proxy.is_some() {
                Kind::FrontEnd
            } else {
                Kind::File
            };
            found.push(warning.about(kind, format!("{node}/{name}")));
        }
    }
    found
}

fn refused_scripts(registrator: &Registrator) -> impl Iterator<Item = Finding> {
    let reports = registrator.report.iter();
    let containers = reports.flat_map(|report| &report.refused_scripts);
    containers.take(ENTRIES_MAX).map(|container| {
        let (host, container) = (line(&registrator.node), line(container));
        let text = format!(
            "the muster.check.script of {container} on {host} does not run, so the container keeps its requests when it fails"
        );
        let hint = "start muster there with --allow-scripts, which lets every container's labels run commands on that host; or use \
                    muster.check.exec";
        Finding::warning("containers", text, hint).about("check", format!("{host}/{container}"))
    })
}

fn crashing_proxies(confd: &Confd) -> impl Iterator<Item = Finding> {
    confd.resources.iter().filter_map(|resource| {
        let crashes = resource.proxy.as_ref()?.crashes.as_ref()?;
        let name = line(&format!("{}/{}", confd.node, resource.name));
        let text = format!(
            "the worker processes of {name} keep ending: {} times in a row, last with \"{}\"",
            crashes.count,
            line(&crashes.last)
        );
        let hint = "muster's log on that host has the proxy's own messages: `journalctl -u muster`";
        Some(Finding::error("proxy", text, hint).about(Kind::FrontEnd, name))
    })
}

fn failing_file(
    confd: &Confd,
    resource: &Resource,
    failure: &Failure,
    note: impl Fn(&String) -> Finding,
) -> Finding {
    let (name, step, message) = (&resource.name, &failure.step, &failure.message);
    if resource.state == "rolled-back" && step == "restore" {
        // An operator has asked for the older file.
        return note(&format!("{name}: {message}"));
    }
    let mut note = note(&format!("{name} fails to {step}: {message}"));
    let mut hint = "the proxy keeps its old addresses until you fix that error";
    if resource.reload_due {
        hint = crate::own_proxies::STOPPED_HINT;
    }
    if step == "load" && resource.state == "current" {
        hint = "fix that error before confd restarts, which would freeze the file";
    }
    if failure.instances_current {
        note.text += "; its instances are current";
        hint = "new settings, services, routes, tags and metadata wait until you fix that error";
    }
    if step == "load" && resource.state != "broken" {
        note.text += "; confd uses the previous version";
    }
    if let Some(waiting) = &resource.waiting {
        note.text += &format!("; {name} {waiting}");
    }
    let listing = confd.listings.get(name);
    let kind = if resource.proxy.is_some() {
        // The findings of its routes have the same kind and subject, so they are one incident.
        Kind::FrontEnd
    } else if listing.is_some_and(|listing| listing.is_frozen_proxy) {
        Kind::File
    } else {
        note.hint = match &**step {
            "load" => format!(
                "on {}, correct the resource or its template; confd then loads it by itself",
                confd.node
            ),
            "render" | "check" => format!(
                "correct the value, or the template on {}; confd then updates the file by itself",
                confd.node
            ),
            _ => format!("confd's log on {} has the details", confd.node),
        };
        return note;
    };
    Finding::warning(note.check, note.text, hint).about(kind, format!("{}/{name}", confd.node))
}

fn files_without_protected_services(confd: &Confd) -> impl Iterator<Item = Finding> {
    confd.listings.iter().flat_map(|(name, listing)| {
        let file = format!("{}/{name}", confd.node);
        listing.omitted().map(move |(protected, text)| Finding {
            text: format!("{}: {text}", line(&file)),
            hint: protected.hint().to_owned(),
            // Otherwise the template expects it, and another proxy may serve it.
            severity: match protected {
                Protected::Unexpected(_) => Severity::Warning,
                Protected::Excluded(_) => Severity::Note,
            },
            ..Finding::of(Kind::File, &file)
        })
    })
}

fn files_with_exposed_secrets(confd: &Confd) -> impl Iterator<Item = Finding> {
    confd.resources.iter().filter_map(|resource| {
        let file = format!("{}/{}", confd.node, resource.name);
        Some(Finding {
            text: format!("{file}: {}", resource.exposed.as_ref()?),
            hint: Resource::EXPOSED_HINT.to_owned(),
            ..Finding::of(Kind::File, &file)
        })
    })
}

/// Whether the file was written, and its program has not loaded it.
pub(crate) fn is_refused(resource: &Resource) -> bool {
    (resource.failure.as_ref()).is_some_and(|failure| failure.step == "reload")
}

fn files_with_gone_instances(confd: &Confd) -> impl Iterator<Item = Finding> {
    let listings = confd.listings.iter();
    let stuck = listings.filter(|(_, listing)| !listing.gone.is_empty());
    stuck.map(|(name, listing)| {
        let gone: Vec<String> = listing.gone.iter().map(ToString::to_string).collect();
        let file = format!("{}/{name}", confd.node);
        let mut resources = confd.resources.iter();
        let hint = if resources.any(|resource| resource.name == *name && is_refused(resource)) {
            "correct the error that `muster agents` shows; the program rejects the reload, perhaps because of \
             another of its files"
        } else {
            "correct the error that `muster agents` shows; an nginx upstream without instances needs \
             `server 127.0.0.1:1 down;`"
        };
        Finding {
            text: format!(
                "the file of {file} is stuck with an instance that has gone; another container may answer at {}",
                gone.join(", ")
            ),
            hint: hint.to_owned(),
            ..Finding::of(Kind::File, &file)
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{Keys, Kind, Severity, judge};

    #[test]
    fn the_hint_for_a_stuck_file_fits_the_step_that_fails() {
        for (step, expected) in [("check", "upstream"), ("reload", "another of its files")] {
            let resource = json!({"name": "lb", "dest": "", "state": "retrying", "revision": 1,
                "failure": {"step": step, "message": "exit 1"}});
            let status = json!({"agent": "confd", "version": 1, "node": "h1", "program": "", "since": "", "confdir": "",
                "revision": 1, "resources": [resource], "listings": {"lb": {"gone": ["10.0.0.1:80"]}}});
            let (mut keys, status) = (Keys::default(), status.to_string());
            keys.add("/muster/status/confd/h1/etc", status.as_bytes(), 1);
            let findings = judge(&keys).findings;
            let stuck = findings.iter().find(|found| found.text.contains("stuck"));
            assert!(stuck.unwrap().hint.contains(expected), "{findings:?}");
        }
    }

    #[test]
    fn a_failing_file_is_a_warning_only_if_a_proxy_is_frozen_on_it() {
        let note = (Severity::Note, Kind::Agent, "h1/confd");
        let warning = |kind| (Severity::Warning, kind, "h1/lb");
        for (state, step, is_frozen_proxy, routes, expected) in [
            ("retrying", "check", false, None, note),
            ("retrying", "check", true, None, warning(Kind::File)),
            ("rolled-back", "verify", true, None, warning(Kind::File)),
            ("rolled-back", "restore", true, None, note),
            (
                "retrying",
                "check",
                false,
                Some(json!({})),
                warning(Kind::FrontEnd),
            ),
        ] {
            let resource = json!({"name": "lb", "dest": "", "state": state, "revision": 1, "proxy": routes,
                "failure": {"step": step, "message": "exit 1"}});
            let status = json!({"agent": "confd", "version": 1, "node": "h1", "program": "", "since": "", "confdir": "",
                "revision": 1, "resources": [resource], "listings": {"lb": {"is_frozen_proxy": is_frozen_proxy}}});
            let mut keys = Keys::default();
            keys.add(
                "/muster/status/confd/h1/etc",
                status.to_string().as_bytes(),
                1,
            );
            let [found] = &judge(&keys).findings[..] else {
                panic!("not one finding for {status}");
            };
            assert_eq!((found.severity, found.kind, &*found.subject), expected);
        }
    }
}

//! Publishes a summary of the agent's status in the store, under a dedicated lease. This module builds the summary;
//! `store_client::announce` writes it at a limited rate.

mod configurations;
mod drains;
mod expected;
mod listings;
pub(super) mod orders;
mod presence;
mod proxies;
mod sessions;
mod sites;

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::agent::{self, Agent, Confd, Failure, RESOURCES_MAX};
use catalog::timestamp::format_millis;
use confd_decide::agent::Phase;
use store_client::announce::{Announcer, Options, StatusValue};
use tokio::sync::watch;

use self::presence::Presence;
use self::proxies::Proxies;
use crate::daemon::status::{Resource, Status};
use crate::settings::config::{BackendKind, Config};

/// 12 hex digits (48 bits) are enough to distinguish the versions of one file.
const CONTENT_DIGITS: usize = 12;

/// Interval for counting requests in flight. 250 ms, because each count reads the process table.
const RECOUNT_INTERVAL: Duration = Duration::from_millis(250);

/// Most passes end within this time, so that they cost one summary instead of one for each step.
const PASS_WAIT: Duration = Duration::from_millis(10);

/// Builds the summary from the agent's identity and status.
struct Summarizer {
    node: String,
    confdir: String,
    since: String,
    proxies: Proxies,
    drains: drains::Counts,
    listings: listings::Listings,
    presence: Presence,
    /// Of the built-in proxy.
    crashes: watch::Receiver<Option<agent::Crashes>>,
    /// The announced content of each resource. It changes only when a pass has ended, so that one write has the new revision too.
    contents: BTreeMap<String, Option<String>>,
}

/// The tasks that keep the status key up to date.
pub(crate) struct Announcement {
    announcer: Announcer,
    updater: tokio::task::JoinHandle<()>,
}

impl Announcement {
    /// Spawns the tasks on the current runtime. Returns `None` if publishing is disabled, with `--onetime` or `--noop`,
    /// or if the backend is not the store.
    pub(crate) fn start(
        config: &Config,
        hostname: String,
        started_unix: Duration,
        mut status: watch::Receiver<Status>,
        seed: u64,
        orders: watch::Sender<orders::News>,
    ) -> Option<Self> {
        let BackendKind::Store(connect) = &config.backend else {
            return None;
        };
        if !config.publish_status || config.onetime || config.noop {
            return None;
        }
        // Two agents with the same relative folder must not share a key.
        let confdir =
            std::path::absolute(&config.confdir).unwrap_or_else(|_| config.confdir.clone());
        let mut path = confdir.display().to_string();
        if let Some(only) = &config.only {
            path = format!("{path}/{only}");
        }
        let node = config.status_name.clone().unwrap_or(hostname);
        let options = Options {
            connect: connect.clone(),
            key: agent::confd_key(&node, &path),
            seed,
        };
        let mut summarizer = Summarizer {
            proxies: Proxies::default(),
            drains: drains::Counts::default(),
            listings: listings::Listings::default(),
            presence: Presence::new(),
            crashes: (config.built_in.as_ref())
                .map_or_else(|| watch::channel(None).1, |built_in| built_in.crashes()),
            contents: BTreeMap::new(),
            node,
            confdir: confdir.display().to_string(),
            since: format_millis(u64::try_from(started_unix.as_millis()).unwrap_or(0)),
        };
        let first = summarizer.summary(&status.borrow_and_update());
        let (sender, summary) = watch::channel(first);
        let proxies = Proxies::new(config.built_in.clone(), connect.endpoints.first().cloned());
        let authority = config.sealing_key.clone();
        let authority = authority.map(|key| (key, config.private_domains.clone()));
        let companion = orders::companion(status.clone(), orders);
        let mut unexpected_in = (!config.is_in_fleet).then(|| connect.clone());
        let updater = tokio::spawn(async move {
            let mut tasks = tokio::task::JoinSet::new();
            summarizer.proxies = proxies.await;
            summarizer.proxies.authority = authority
                .and_then(|(key, domains)| certs::authority::certificate(&key, &domains).ok());
            loop {
                let is_counting = summarizer.proxies.has_requests_in_flight()
                    || summarizer.drains.has_open_connections()
                    || summarizer.listings.is_counting();
                tokio::select! {
                    // Safe to cancel: the status stays in its channel.
                    changed = status.changed() => if changed.is_err() {
                        return;
                    },
                    () = tokio::time::sleep(RECOUNT_INTERVAL), if is_counting => {}
                    () = summarizer.presence.changed() => {}
                    () = summarizer.listings.passes_changed() => {}
                    // Safe to cancel, like the status.
                    Ok(()) = summarizer.crashes.changed() => {}
                }
                let is_working = |one: &Resource| one.state == Phase::Working;
                if status.borrow().resources.iter().any(is_working) {
                    tokio::time::sleep(PASS_WAIT).await;
                }
                let routings = proxies::routings(&status.borrow_and_update());
                let relayings = drains::relayings(&status.borrow());
                let files = listings::files(&status.borrow());
                summarizer.listings.update(files).await;
                summarizer.proxies.update(routings).await;
                summarizer
                    .drains
                    .update(relayings, &summarizer.listings)
                    .await;
                summarizer
                    .presence
                    .follow(summarizer.listings.proxies().map(|(_, reload)| reload));
                if let Some(registry) = summarizer.proxies.built_in_registry()
                    && let Some(store) = unexpected_in.take()
                {
                    tasks.spawn(expected::expect_proxy(store, registry.to_owned()));
                }
                let summary = summarizer.summary(&status.borrow());
                sender.send_if_modified(|old| {
                    let changed = *old != summary;
                    *old = summary;
                    changed
                });
            }
        });
        Some(Self {
            announcer: Announcer::start_with(options, summary, companion),
            updater,
        })
    }

    /// Deletes the status key.
    pub(crate) async fn stop(self) {
        self.announcer.stop().await;
        self.updater.abort();
    }
}

impl Summarizer {
    fn summary(&mut self, status: &Status) -> StatusValue {
        let earlier = std::mem::take(&mut self.contents);
        let announced = |one: &Resource| {
            let proxy = self
                .proxies
                .by_resource
                .get(&one.name)
                .map(|proxy| agent::Proxy {
                    old_workers: proxy.http.and(status.old_workers),
                    crashes: proxy.http.and(self.crashes.borrow().clone()),
                    ..proxy.clone()
                });
            let mut new = resource(one, proxy);
            if let Some(content) = earlier
                .get(&one.name)
                .filter(|_| one.state == Phase::Working)
            {
                new.content.clone_from(content);
            }
            self.contents.insert(one.name.clone(), new.content.clone());
            new
        };
        let mut resources: Vec<agent::Resource> = status.resources.iter().map(announced).collect();
        // Failures first, then proxies, then warnings. The sort is stable, so ties keep their order by name.
        resources.sort_by_key(|resource| {
            (
                resource.failure.is_none(),
                resource.proxy.is_none(),
                resource.exposed.is_none(),
            )
        });
        let omitted = resources.len().saturating_sub(RESOURCES_MAX);
        resources.truncate(RESOURCES_MAX);
        let error = status.source.error.as_ref().or(status.problems.first());
        let drains = self.drains.by_resource();
        let proxies = resources.iter().filter_map(|one| one.proxy.as_ref());
        let addresses = proxies.flat_map(|proxy| proxy.drained.keys().map(ToString::to_string));
        let keys = drains.values().flat_map(|one| one.open.keys().cloned());
        let mut listings = self.listings.by_resource();
        for (name, reload) in self.listings.proxies() {
            if let Some(listing) = listings.get_mut(name) {
                listing.is_proxy_gone = self.presence.is_gone(reload);
            }
        }
        let listed = listings.iter().flat_map(|(name, one)| {
            one.drains
                .open
                .keys()
                .map(move |key| format!("{name} {key}"))
        });
        let drained = addresses.chain(keys).chain(listed).collect();
        let agent = Agent::Confd(Confd {
            version: agent::VERSION,
            node: self.node.clone(),
            program: env!("CARGO_PKG_VERSION").to_owned(),
            since: self.since.clone(),
            confdir: self.confdir.clone(),
            revision: status.source.revision,
            error: error.map(|error| agent::line(error)),
            resources,
            left_out: omitted,
            drains,
            listings,
            settings: Some(Box::new((*status.settings).clone()))
                .filter(|reader| !reader.run.is_empty()),
        });
        StatusValue {
            value: agent.to_json(),
            stable_part: agent.without_volatile_fields().to_json(),
            urgent_part: status
                .settings
                .reply
                .as_ref()
                .map(|reply| format!("{reply:?}"))
                .unwrap_or_default(),
            drained,
        }
    }
}

fn resource(resource: &Resource, proxy: Option<agent::Proxy>) -> agent::Resource {
    let failure = match (&resource.stale, &resource.load_fault) {
        (Some(stale), _) => Some(Failure {
            step: stale.step.to_owned(),
            message: agent::line(&stale.problem.message),
            since: Some(format_millis(stale.since_unix_ms)),
            instances_current: stale.instances_current,
        }),
        (None, Some(fault)) => Some(Failure {
            step: "load".to_owned(),
            message: agent::line(&fault.message),
            since: None,
            instances_current: false,
        }),
        (None, None) => None,
    };
    // Hide transient phases, so that not every pass causes a write.
    let state = match resource.state {
        Phase::Quiet | Phase::Working if resource.stale.is_some() => Phase::Retrying,
        Phase::Quiet | Phase::Working if resource.succeeded_unix_ms.is_some() => Phase::Current,
        Phase::Quiet | Phase::Working => Phase::Waiting,
        other => other,
    };
    agent::Resource {
        name: resource.name.clone(),
        dest: resource.dest.clone(),
        state: state.as_str().to_owned(),
        revision: resource.revision,
        content: resource
            .applied
            .as_ref()
            .map(|hash| hash.chars().take(CONTENT_DIGITS).collect()),
        succeeded: resource.succeeded_unix_ms.map(format_millis),
        failure,
        reload_due: resource.reload_due,
        waiting: resource.waiting.as_deref().map(agent::line),
        exposed: resource.exposed.as_deref().map(agent::line),
        proxy,
    }
}

#[cfg(test)]
mod tests {
    use confd_decide::agent::Durations;

    use super::*;
    use crate::daemon::status::{Problem, Source, Stale};

    fn of(name: &str, state: Phase) -> Resource {
        Resource {
            name: name.to_owned(),
            state,
            dest: format!("/out/{name}"),
            revision: 7,
            succeeded_unix_ms: Some(1_500),
            stale: None,
            reload_due: false,
            exposed: None,
            waiting: None,
            load_fault: None,
            attempts: 0,
            applied: Some("0123456789abcdef".to_owned()),
            reloaded: None,
            generation: 1,
            passes: 5,
            replaced: 1,
            reloads: 1,
            joined: 0,
            failed: 3,
            rolled_back: 0,
            reload_times: Durations::default(),
            notes: vec![],
            routing: None,
            relaying: None,
            files: None,
            because: String::new(),
            would_change: false,
        }
    }

    fn summarizer() -> Summarizer {
        Summarizer {
            proxies: Proxies::default(),
            drains: drains::Counts::default(),
            listings: listings::Listings::default(),
            presence: Presence::new(),
            crashes: watch::channel(None).1,
            contents: BTreeMap::new(),
            node: "n1".into(),
            confdir: "/etc/confd".into(),
            since: "2026-11-20T04:48:44.123Z".into(),
        }
    }

    #[test]
    fn the_status_summary_lists_failures_first() {
        let mut stale = of("b", Phase::Working);
        stale.stale = Some(Stale {
            over_limit: false,
            instances_current: false,
            is_advisory: false,
            step: "check",
            problem: Problem {
                message: "exit 1\nmore".to_owned(),
                hint: None,
            },
            since_unix_ms: 1_000,
        });
        let status = Status {
            source: Source {
                revision: 9,
                ..Source::default()
            },
            resources: vec![of("a", Phase::Quiet), stale],
            ..Status::default()
        };
        let summary = summarizer().summary(&status);
        assert_eq!(
            summary.value,
            r#"{"agent":"confd","version":1,"node":"n1","program":"VERSION","since":"2026-11-20T04:48:44.123Z","confdir":"/etc/confd","revision":9,"resources":[{"name":"b","dest":"/out/b","state":"retrying","revision":7,"content":"0123456789ab","succeeded":"1970-01-01T00:00:01.500Z","failure":{"step":"check","message":"exit 1","since":"1970-01-01T00:00:01.000Z"}},{"name":"a","dest":"/out/a","state":"current","revision":7,"content":"0123456789ab","succeeded":"1970-01-01T00:00:01.500Z"}],"left_out":0}"#
                .replace("VERSION", env!("CARGO_PKG_VERSION"))
        );
    }

    #[test]
    fn a_new_content_is_announced_when_its_pass_has_ended() {
        let mut summarizer = summarizer();
        let mut part = |state, content: &str| {
            let resource = Resource {
                applied: Some(content.to_owned()),
                ..of("a", state)
            };
            let status = Status {
                resources: vec![resource],
                ..Status::default()
            };
            summarizer.summary(&status).stable_part
        };
        let before = part(Phase::Current, "old");
        assert_eq!(part(Phase::Working, "new"), before);
        assert_ne!(part(Phase::Current, "new"), before);
    }

    #[test]
    fn the_summary_ignores_no_op_passes_and_truncates_long_lists() {
        let status = |state, revision| {
            let mut one = of("a", state);
            one.revision = revision;
            Status {
                resources: vec![one],
                ..Status::default()
            }
        };
        let (before, after) = (status(Phase::Current, 7), status(Phase::Working, 8));
        let (before, after) = (summarizer().summary(&before), summarizer().summary(&after));
        assert_ne!(before.value, after.value);
        assert_eq!(before.stable_part, after.stable_part);
        let many = Status {
            resources: vec![of("a", Phase::Current); RESOURCES_MAX + 3],
            ..Status::default()
        };
        let Some(Agent::Confd(many)) =
            Agent::from_json(summarizer().summary(&many).value.as_bytes())
        else {
            panic!("no confd");
        };
        assert_eq!((many.resources.len(), many.left_out), (RESOURCES_MAX, 3));
    }
}

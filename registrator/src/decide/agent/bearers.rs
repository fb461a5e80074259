//! The names of this engine's containers, from their first record to their removal, and whether they listen.
//! `names.rs` claims those names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::merged::{may_have_image_name, unnamed_in};
use catalog::names::Claim;
use catalog::record::Proto;

use super::Agent;
use super::effect::Effect;
use super::expectation::millis;
use super::input::Now;
use super::timers::Timer;
use super::tracked::Tracked;
use crate::rules::container::Container;
use crate::rules::desired::Evaluation;
use crate::rules::name_claims::{Bearer, Listener};

/// Far more than an engine has. The limit is reached only if removals go unnoticed; the oldest stopped container is then forgotten.
const CONTAINERS_MAX: usize = 10_000;
/// A container without a listener is a client after this time. It keeps its place in the order if it listens later.
const GRACE_MS: u64 = 10_000;
/// The pause between two looks for a listener grows with the container's age, within these limits.
const PAUSE_MS_MIN: u64 = 100;
const PAUSE_MS_MAX: u64 = 30_000;
/// A listener is found at most a tenth of the container's age after it has appeared.
const AGE_PER_PAUSE: u64 = 10;

#[derive(Debug, Default)]
pub(super) struct Bearers {
    by_id: BTreeMap<Arc<str>, Box<Known>>,
    by_service: BTreeMap<String, BTreeMap<Arc<str>, Source>>,
}

/// Where a container has one of its names from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Image,
    /// A label repeats the image's name, so other containers of that image will meet it.
    LabelOfImage,
    Label,
}

#[derive(Debug, Default)]
struct Known {
    /// Empty outside Compose.
    project: String,
    services: BTreeSet<String>,
    is_running: bool,
    listener: Listener,
    started_nanos: i64,
    is_older_than_agent: bool,
    /// The process and the ports on which a listener is awaited.
    awaited: Option<(String, Vec<u16>)>,
}

impl Bearers {
    /// The containers with this name, oldest first. A name that only labels give needs no claim until another host has one.
    pub(super) fn of(&self, service: &str, is_claimed: bool) -> Vec<Bearer<'_>> {
        let sources = self.by_service.get(service);
        let sources =
            sources.filter(|all| is_claimed || all.values().any(|source| *source != Source::Label));
        let bearers = sources.into_iter().flatten().filter_map(|(id, source)| {
            let (known, is_labelled) = (self.by_id.get(id)?, *source != Source::Image);
            Some(Bearer {
                id,
                project: &known.project,
                is_labelled,
                is_running: known.is_running,
                listener: if is_labelled {
                    Listener::Found
                } else {
                    known.listener
                },
                started_nanos: known.started_nanos,
                is_older_than_agent: known.is_older_than_agent,
            })
        });
        let mut bearers: Vec<Bearer<'_>> = bearers.collect();
        bearers.sort_by_key(|bearer| bearer.started_nanos);
        bearers
    }

    /// The names that a running container has from its image, each with its project.
    pub(super) fn unlabelled_services(&self, id: &str) -> impl Iterator<Item = (&str, &str)> {
        let known = self.by_id.get(id).filter(|known| known.is_running);
        let all = known.into_iter().flat_map(|known| {
            known
                .services
                .iter()
                .map(|service| (service.as_str(), known.project.as_str()))
        });
        all.filter(move |(service, _)| {
            self.by_service.get(*service).and_then(|all| all.get(id)) == Some(&Source::Image)
        })
    }

    /// Takes over the containers that stored claims list. They exist until the engine says otherwise.
    pub(super) fn adopt(&mut self, service: &str, claims: &[Claim]) {
        for claim in claims {
            for id in &claim.containers {
                let known = self.by_id.entry(id.as_str().into()).or_insert_with(|| {
                    let has_listened = claim.owned || claim.waits;
                    Box::new(Known {
                        project: claim.project.clone(),
                        listener: if has_listened {
                            Listener::Found
                        } else {
                            Listener::Awaited
                        },
                        ..Known::default()
                    })
                });
                if known.services.insert(service.to_owned()) {
                    let source = if claim.labelled {
                        Source::LabelOfImage
                    } else {
                        Source::Image
                    };
                    self.by_service
                        .entry(service.to_owned())
                        .or_default()
                        .insert(id.as_str().into(), source);
                }
            }
        }
    }

    /// Takes in the evaluation of a running container, before its health is considered. Adds the names that this affects to `dirty`.
    /// Returns whether to look for its listener.
    pub(super) fn evaluated(
        &mut self,
        tracked: &Tracked,
        (container, evaluation): (&Container, &Evaluation),
        dirty: &mut BTreeSet<String>,
    ) -> bool {
        let (id, mut ports) = (&tracked.id, Vec::new());
        let mut has_other_protocol = false;
        for record in evaluation.records() {
            let Some(own) = &record.container else {
                continue;
            };
            let source = match unnamed_in(record) {
                Some(_) => Source::Image,
                None if may_have_image_name(record) => Source::LabelOfImage,
                None => Source::Label,
            };
            let known = self.by_id.entry(Arc::clone(id)).or_insert_with(|| {
                Box::new(Known {
                    project: own.project.clone().unwrap_or_default(),
                    listener: Listener::Awaited,
                    ..Known::default()
                })
            });
            known.services.insert(record.name.clone());
            let sources = self.by_service.entry(record.name.clone()).or_default();
            if sources.insert(Arc::clone(id), source) != Some(source) {
                dirty.insert(record.name.clone());
            }
            ports.extend((source == Source::Image).then_some(own.port));
            has_other_protocol |= record.proto != Proto::Tcp;
        }
        let Some(known) = self.by_id.get_mut(id) else {
            return false;
        };
        if !std::mem::replace(&mut known.is_running, true) {
            dirty.extend(known.services.iter().cloned());
        }
        if known.started_nanos == 0 {
            known.started_nanos = container.started_nanos.unwrap_or(0);
            known.is_older_than_agent = tracked.runs.started_nanos == 0;
        }
        if known.listener == Listener::Found || ports.is_empty() {
            return false;
        }
        let Some(process) = container.process.clone().filter(|_| !has_other_protocol) else {
            known.listener = Listener::Found;
            dirty.extend(known.services.iter().cloned());
            return false;
        };
        let awaited = Some((process, ports));
        std::mem::replace(&mut known.awaited, awaited) != known.awaited
    }

    pub(super) fn stopped(&mut self, id: &str, dirty: &mut BTreeSet<String>) {
        if let Some(known) = self.by_id.get_mut(id).filter(|known| known.is_running) {
            (known.is_running, known.awaited) = (false, None);
            dirty.extend(known.services.iter().cloned());
        }
        if self.by_id.len() > CONTAINERS_MAX {
            let stopped = self
                .by_id
                .iter()
                .filter(|(_, known)| !known.is_running && known.started_nanos > 0);
            if let Some((oldest, _)) = stopped.min_by_key(|(_, known)| known.started_nanos) {
                self.removed(&Arc::clone(oldest), dirty);
            }
        }
    }

    pub(super) fn removed(&mut self, id: &str, dirty: &mut BTreeSet<String>) {
        for service in self
            .by_id
            .remove(id)
            .map(|known| known.services)
            .unwrap_or_default()
        {
            if let Some(sources) = self.by_service.get_mut(&service) {
                sources.remove(id);
                if sources.is_empty() {
                    self.by_service.remove(&service);
                }
            }
            dirty.insert(service);
        }
    }
}

impl Agent {
    pub(super) fn find_listener(&self, id: String, effects: &mut Vec<Effect>) {
        let known = self.names.bearers.by_id.get(id.as_str());
        if let Some((process, ports)) = known.and_then(|known| known.awaited.clone()) {
            effects.push(Effect::FindListener { id, process, ports });
        }
    }

    /// `listens` is `None` if the container's sockets are not visible, as after its exit.
    pub(super) fn on_listener(&mut self, now: Now, id: &str, listens: Option<bool>) {
        let known = self.names.bearers.by_id.get_mut(id);
        let Some(known) = known.filter(|known| known.awaited.is_some()) else {
            return;
        };
        let ran_ms = millis(now.wall_nanos.saturating_sub(known.started_nanos)).unwrap_or(0);
        let listener = match listens {
            Some(true) => Listener::Found,
            _ if ran_ms < GRACE_MS => Listener::Awaited,
            Some(false) => Listener::Missing,
            None => Listener::Found,
        };
        if std::mem::replace(&mut known.listener, listener) != listener {
            self.names.dirty.extend(known.services.iter().cloned());
        }
        if listener == Listener::Found {
            known.awaited = None;
        } else {
            let pause_ms = (ran_ms / AGE_PER_PAUSE).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
            self.timers
                .set(Timer::FindListener(id.to_owned()), now.mono_ms + pause_ms);
        }
    }
}

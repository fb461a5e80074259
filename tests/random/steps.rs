//! The rounds of a seed, and their text, which `ROUNDS` takes back.

use std::fmt;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::shop::{self, HOSTS, MEMBERS, WORKER};

const START_SECONDS_MAX: u64 = 10;
/// A deploy of a good version follows each so many rounds, with no step beside it.
const ROUNDS_PER_LONE_DEPLOY: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Stop,
    Kill,
    Recreate,
    /// Replaces a host's `pub` by a `vault`, which gets its address.
    Swap,
    Deploy,
    Config,
    Drain,
    Grant,
    Password,
    Addition,
    Certificate,
    Rejoin,
    Upgrade,
    Recover,
    Muster,
    Relay,
    Proxy,
    /// Kills the command of the other step.
    Command,
    Engine,
    Reboot,
    Partition,
    Disk,
}

use Kind::{
    Addition, Certificate, Command, Config, Deploy, Disk, Drain, Engine, Grant, Kill, Muster,
    Partition, Password, Proxy, Reboot, Recover, Recreate, Rejoin, Relay, Stop, Swap, Upgrade,
};

pub(super) const OPERATIONS: [Kind; 14] = [
    Stop,
    Kill,
    Recreate,
    Swap,
    Deploy,
    Config,
    Drain,
    Grant,
    Password,
    Addition,
    Certificate,
    Rejoin,
    Upgrade,
    Recover,
];
pub(super) const FAULTS: [Kind; 8] = [
    Muster, Relay, Proxy, Command, Engine, Reboot, Partition, Disk,
];

impl Kind {
    /// The ways to take this step on a host.
    fn variants(self, host: usize) -> Vec<String> {
        let list = |words: &[&str]| Vec::from_iter(words.iter().map(|&word| word.to_owned()));
        let only_if = |condition: bool, words: &[&str]| list(if condition { words } else { &[] });
        let on_member = |words: &[&str]| only_if(host != WORKER, words);
        match self {
            Stop | Kill | Recreate => {
                let links = shop::composed(host).filter(|one| shop::callee(one).is_some());
                let links = links.map(|one| format!("{one}-link"));
                shop::composed(host)
                    .map(str::to_owned)
                    .chain(links)
                    .collect()
            }
            Swap => only_if(shop::tenant(host) == Some("pub"), &["pub"]),
            Deploy => {
                let mut all = Vec::new();
                for service in shop::composed(host).filter(|one| ["web", "api"].contains(one)) {
                    let jobs = only_if(service == "web", &["job", "slow-job"]);
                    for version in list(&["good", "good", "crashing", "hanging", "failing"])
                        .into_iter()
                        .chain(jobs)
                    {
                        all.extend(
                            ["start-first", "stop-first"]
                                .map(|order| format!("{service}/{version}/{order}")),
                        );
                    }
                }
                all
            }
            Config => on_member(&["good", "fatal"]),
            Drain => list(&["host"]),
            Grant => on_member(&[
                "web/remove",
                "api/remove",
                "queue/remove",
                "api/narrow",
                "queue/narrow",
            ]),
            Password | Certificate => on_member(&["new"]),
            Addition => on_member(&["good", "broken"]),
            Rejoin => only_if(host == WORKER, &["worker"]),
            Upgrade => list(&["program"]),
            Recover => on_member(&["backup"]),
            Muster => list(&["kill", "stop", "pause"]),
            Relay => list(&["kill", "pause"]),
            Proxy => on_member(&["kill", "pause"]),
            Command => list(&["kill"]),
            Engine => list(&["restart"]),
            Reboot => list(&["one", "one", "all"]),
            Partition => list(&["full", "partial", "one-way"]),
            Disk => list(&["full"]),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) kind: Kind,
    pub(super) host: usize,
    /// Words between slashes.
    pub(super) variant: String,
}

impl Step {
    /// Half of the steps go to the host `near`, where they meet the other step.
    fn random(random: &mut StdRng, kind: Kind, near: usize) -> Self {
        loop {
            let host = if random.random() {
                near
            } else {
                *HOSTS.choose(random).unwrap()
            };
            if let Some(variant) = kind.variants(host).choose(random).cloned() {
                return Self {
                    kind,
                    host,
                    variant,
                };
            }
        }
    }

    pub(super) fn word(&self, at: usize) -> &str {
        self.variant.split('/').nth(at).unwrap_or_default()
    }

    pub(super) fn is_fault(&self) -> bool {
        FAULTS.contains(&self.kind)
    }

    /// Whether the shop's requests go on as before. Otherwise a version that fails some of them may look no worse than the old one.
    pub(super) fn spares_clients(&self) -> bool {
        [
            Deploy,
            Config,
            Password,
            Certificate,
            Addition,
            Swap,
            Command,
        ]
        .contains(&self.kind)
    }

    pub(super) fn hosts(&self) -> Vec<usize> {
        if self.variant == "all" {
            HOSTS.to_vec()
        } else {
            vec![self.host]
        }
    }

    /// The directions in which a partition drops packets.
    pub(super) fn cuts(&self) -> Vec<(usize, usize)> {
        let (host, next) = (self.host, (self.host + 1) % MEMBERS.len());
        let others = HOSTS.into_iter().filter(|other| *other != host);
        match &*self.variant {
            "partial" => vec![(host, next), (next, host)],
            "one-way" => others.map(|other| (other, host)).collect(),
            _ => others
                .flat_map(|other| [(other, host), (host, other)])
                .collect(),
        }
    }
}

/// One or two steps. The fleet is whole before and after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Round {
    pub(super) steps: Vec<Step>,
    /// The second step begins when the first has printed so many lines, or has ended.
    pub(super) line: usize,
    /// The seconds for which a fault lasts.
    pub(super) seconds: u64,
}

impl Round {
    fn random(random: &mut StdRng, mut kinds: Vec<Kind>) -> Self {
        if !kinds.contains(&Command) {
            kinds.shuffle(random);
        }
        let first = random.random_range(0..HOSTS.len());
        let mut steps = vec![Step::random(random, kinds[0], first)];
        let near = steps[0].host;
        steps.extend(kinds.get(1).map(|&kind| Step::random(random, kind, near)));
        Self {
            steps,
            line: random.random_range(0..10),
            // The longest outlasts a lease.
            seconds: *[2, 8, 8, 40].choose(random).unwrap(),
        }
    }

    fn lone_deploy(random: &mut StdRng) -> Self {
        let mut rounds = std::iter::repeat_with(|| Self::random(random, vec![Deploy]));
        rounds.find(|one| one.steps[0].word(1) == "good").unwrap()
    }

    /// How long the version of its deploy takes to listen. It follows from the round's text, as does `has_clients`.
    pub(super) fn start_seconds(&self) -> u64 {
        (self.line as u64 + self.seconds) % (START_SECONDS_MAX + 1)
    }

    /// Three of ten deploys meet no request. Only clients can reveal a failing version.
    pub(super) fn has_clients(&self) -> bool {
        let is_deploy = |one: &Step| one.kind == Deploy && one.word(1) != "failing";
        self.line % 3 != 1 || !self.steps.iter().any(is_deploy)
    }

    /// Whether no step gives a deploy a reason to fail: none stops a container, a front end, the store or a call.
    pub(super) fn keeps_good_versions(&self) -> bool {
        self.steps.iter().all(|one| {
            [Deploy, Password, Certificate, Command].contains(&one.kind)
                || (one.kind == Addition && one.variant == "good")
        })
    }

    /// Such as `deploy h1 web/good/start-first + muster h1 kill, line 3, 8 s`.
    pub(super) fn parse(text: &str) -> Self {
        let step = |text: &str| {
            let [kind, host, variant] = Vec::from_iter(text.split_whitespace())[..] else {
                panic!("`{text}` is not a kind, a host and a variant");
            };
            let mut kinds = OPERATIONS.into_iter().chain(FAULTS);
            let kind = kinds.find(|one| format!("{one:?}").eq_ignore_ascii_case(kind));
            let host = HOSTS.into_iter().find(|one| shop::name(*one) == host);
            let Some((kind, host)) = kind.zip(host) else {
                panic!("`{text}` needs one of h1 to h4, after one of {OPERATIONS:?} or {FAULTS:?}");
            };
            let variants = kind.variants(host);
            assert!(
                variants.iter().any(|one| one == variant),
                "`{text}` must end with one of {variants:?}"
            );
            Step {
                kind,
                host,
                variant: variant.to_owned(),
            }
        };
        let [steps, line, seconds] = Vec::from_iter(text.split(','))[..] else {
            panic!("`{text}` is not steps, a line and seconds");
        };
        let number = |text: &str| {
            text.trim_matches(|one: char| !one.is_ascii_digit())
                .to_owned()
        };
        Self {
            steps: steps.split('+').map(step).collect(),
            line: number(line).parse().unwrap(),
            seconds: number(seconds).parse().unwrap(),
        }
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let step = |one: &Step| format!("{:?} {} {}", one.kind, shop::name(one.host), one.variant);
        let steps = Vec::from_iter(self.steps.iter().map(step)).join(" + ");
        write!(
            f,
            "{}, line {}, {} s",
            steps.to_lowercase(),
            self.line,
            self.seconds
        )
    }
}

/// Each operation with each fault that can meet it. The manual forbids a recovery beside a fleet that may still write, and only
/// three commands run long enough to be killed.
pub(super) fn pairs() -> Vec<[Kind; 2]> {
    let all = OPERATIONS
        .into_iter()
        .flat_map(|one| FAULTS.map(|fault| [one, fault]));
    let can_meet = |[one, fault]: &[Kind; 2]| {
        *one != Recover && (*fault != Command || [Deploy, Config, Drain].contains(one))
    };
    all.filter(can_meet).collect()
}

/// The endless rounds of a seed. It deals them like cards, so that no pair waits long: all [`pairs`], those of `deploy` once
/// more, each operation with two others, and a recovery. Lone deploys come in between.
pub(super) fn of_seed(seed: u64) -> impl Iterator<Item = Round> {
    let mut random = StdRng::seed_from_u64(seed);
    let deal = move || {
        let again = FAULTS.map(|fault| [Deploy, fault]);
        let mut deck = Vec::from_iter(pairs().into_iter().chain(again).map(Vec::from));
        let operations = Vec::from_iter(OPERATIONS.into_iter().filter(|one| *one != Recover));
        for &one in &operations {
            let others = Vec::from_iter(operations.iter().filter(|other| **other != one));
            deck.extend((others.sample(&mut random, 2)).map(|other| vec![one, **other]));
        }
        deck.extend([vec![Recover], vec![Recover]]);
        deck.shuffle(&mut random);
        let rounds = Vec::from_iter(
            deck.into_iter()
                .map(|kinds| Round::random(&mut random, kinds)),
        );
        let parts = rounds.chunks(ROUNDS_PER_LONE_DEPLOY);
        Vec::from_iter(parts.flat_map(|part| [part, &[Round::lone_deploy(&mut random)]].concat()))
    };
    std::iter::repeat_with(deal).flatten()
}

pub(super) fn text(rounds: &[Round]) -> String {
    Vec::from_iter(rounds.iter().map(Round::to_string)).join("; ")
}

/// Drops rounds, and then steps, for as long as the rest still `fails`.
pub(super) fn shorten(
    mut rounds: Vec<Round>,
    mut fails: impl FnMut(&[Round]) -> bool,
) -> Vec<Round> {
    // Each round begins with a whole fleet, so the last one often fails alone.
    if rounds.len() > 1 && fails(&rounds[rounds.len() - 1..]) {
        rounds.drain(..rounds.len() - 1);
    }
    for at in (0..rounds.len()).rev() {
        let mut shorter = rounds.clone();
        shorter.remove(at);
        if !shorter.is_empty() && fails(&shorter) {
            rounds = shorter;
            continue;
        }
        for step in (0..rounds[at].steps.len()).rev() {
            let mut shorter = rounds.clone();
            shorter[at].steps.remove(step);
            if !shorter[at].steps.is_empty() && fails(&shorter) {
                rounds = shorter;
            }
        }
    }
    rounds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_rounds_repeats_them() {
        let rounds = Vec::from_iter(of_seed(1).take(300));
        assert_eq!(
            Vec::from_iter(text(&rounds).split(';').map(Round::parse)),
            rounds
        );
    }

    #[test]
    fn good_versions_must_stay_at_each_start_time_with_and_without_clients() {
        let is_good = |one: &Step| one.kind == Deploy && one.word(1) == "good";
        let mut rounds = Vec::from_iter(of_seed(1).take(3000));
        rounds.retain(|one| one.keeps_good_versions() && one.steps.iter().any(is_good));
        assert!((0..=10).all(|seconds| rounds.iter().any(|one| one.start_seconds() == seconds)));
        assert!(rounds.iter().any(Round::has_clients) && !rounds.iter().all(Round::has_clients));
    }

    #[test]
    fn shortening_keeps_only_the_steps_that_a_failure_needs() {
        let needed = ["rejoin h4 worker, line 0, 2 s", "disk h2 full, line 1, 8 s"];
        let all = "swap h1 pub + rejoin h4 worker, line 0, 2 s; drain h1 host, line 0, 2 s; disk h2 full + swap h2 pub, line 1, 8 s";
        let fails =
            |rounds: &[Round]| text(rounds).contains("rejoin") && text(rounds).contains("disk");
        let shortest = shorten(all.split(';').map(Round::parse).collect(), fails);
        assert_eq!(text(&shortest), needed.join("; "));
    }
}

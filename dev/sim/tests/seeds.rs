//! A few worlds without a bug break nothing; each known bug breaks something; a seed is a run.

use sim::{BUGS, Bug, Options, run};

/// Worlds with a bug put back, at most, until it is found. `simulate --hunt` prints the seeds; this is
/// room for the worlds to change.
const SEEDS_TO_FIND: u64 = 100;

fn simulate(flags: &[&str]) {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_simulate"));
    command.args(["--seeds=100", "--threads=1"]).args(flags);
    assert!(command.status().expect("simulate runs").success());
}

#[test]
fn a_hundred_seeds_of_stores_pass() {
    simulate(&[]);
}

#[test]
fn a_hundred_seeds_of_fleets_pass() {
    simulate(&["--fleet"]);
}

#[test]
fn a_hundred_seeds_of_proxies_pass() {
    simulate(&["--proxies"]);
}

#[test]
fn each_invariant_of_a_proxy_finds_its_bug() {
    for (invariant, bug) in [
        (1, Bug::AbsenceIsSuccess),
        (2, Bug::AbsenceIsRejection),
        (3, Bug::FallbackOnlyRemoves),
        (4, Bug::FallbackHasNewServices),
        (5, Bug::StateLostAtRestart),
        (6, Bug::FilesTriedApart),
        (7, Bug::ReloadEndsEarly),
    ] {
        let is_broken = |seed, bug| {
            let options = Options {
                bug,
                proxies: true,
                invariant: Some(invariant),
                ..Options::default()
            };
            run(seed, options).violation.is_some()
        };
        let mut seeds = 1..=SEEDS_TO_FIND;
        let is_found = seeds.any(|seed| is_broken(seed, Some(bug)) && !is_broken(seed, None));
        assert!(is_found, "{bug:?}");
    }
}

#[test]
fn sound_worlds_keep_every_promise() {
    let mut registrations = 0;
    for seed in 1..=10 {
        let outcome = run(seed, Options::default());
        registrations += outcome.registrations;
        assert_eq!(outcome.violation, None, "simulate --seed {seed}");
        assert!(outcome.writes > 0, "seed {seed} does nothing");
    }
    assert!(registrations > 0, "agents do nothing");
}

#[test]
fn sound_fleets_keep_every_promise() {
    let options = Options {
        fleet: true,
        ..Options::default()
    };
    for seed in 1..=10 {
        let outcome = run(seed, options);
        assert_eq!(outcome.violation, None, "simulate --seed {seed} --fleet");
        assert!(outcome.joins > 0 && outcome.changes > 0, "{outcome:?}");
    }
}

/// In the first two worlds, a name of `for_each` returns during an error. In the next four, a fallback meets a restart or an
/// exit. In the next four, the halves of a pair are rejected at different times. In the last, a name returns before the proxy has
/// heard of its removal.
#[test]
fn the_rare_worlds_of_proxies_pass() {
    let options = Options {
        proxies: true,
        ..Options::default()
    };
    for seed in [171, 356, 197, 248, 266, 432, 375, 402, 418, 578, 562] {
        let violation = run(seed, options).violation;
        assert_eq!(violation, None, "simulate --seed {seed} --proxies");
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for (seed, fleet) in [(7, false), (8, false), (9, false), (1, true)] {
        let options = Options {
            fleet,
            ..Options::default()
        };
        let (first, second) = (run(seed, options), run(seed, options));
        assert_eq!(format!("{first:?}"), format!("{second:?}"));
    }
}

#[test]
fn every_known_bug_is_found() {
    std::thread::scope(|scope| {
        for half in [0, 1] {
            scope.spawn(move || {
                BUGS.iter()
                    .skip(half)
                    .step_by(2)
                    .for_each(|bug| found(*bug));
            });
        }
    });
}

fn found(bug: Bug) {
    let options = Options {
        bug: Some(bug),
        ..Options::default()
    };
    let mut worlds = (1..=SEEDS_TO_FIND).map(|seed| run(seed, options));
    let found = worlds.any(|outcome| outcome.violation.is_some());
    assert!(found, "{bug:?} is not found within {SEEDS_TO_FIND} seeds");
}

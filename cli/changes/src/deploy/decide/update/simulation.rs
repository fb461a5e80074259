//! Seeded updates of simulated applications, from the first effect to the outcome. `simulation/world.rs` performs the effects.

mod world;

use std::time::Duration;

use self::world::{App, Flaw, Random, Scenario, World};
use super::effect::{Effect, Outcome};

const SEEDS: u64 = 200;

fn random_scenario(seed: u64, flaws: &[Flaw]) -> Scenario {
    let random = &mut Random(seed);
    let requests_per_minute = random.pick(&[0, 3, 30, 180, 1200]);
    let old = App {
        start_ms: random.pick(&[0, 2_000, 10_000, 25_000]),
        // A single worker process, at up to 75 % load.
        request_ms: if requests_per_minute <= 180 {
            random.pick(&[0, 250])
        } else {
            0
        },
        error_percent: if requests_per_minute >= 180 {
            random.pick(&[0, 2, 10])
        } else {
            0
        },
        flaw: Flaw::None,
    };
    Scenario {
        seed,
        old,
        new: App {
            flaw: random.pick(flaws),
            ..old
        },
        is_stop_first: random.pick(&[false, true]),
        has_data: random.pick(&[false, true]),
        requests_per_minute,
        scans_per_minute: if old.request_ms == 0 {
            random.pick(&[0, 0, 600])
        } else {
            0
        },
        ..Scenario::default()
    }
}

fn busy(flaw: Flaw) -> Scenario {
    let old = App {
        start_ms: 10_000,
        request_ms: 250,
        ..App::default()
    };
    Scenario {
        old,
        new: App { flaw, ..old },
        is_stop_first: true,
        has_data: true,
        requests_per_minute: 180,
        ..Scenario::default()
    }
}

/// Asserts that the outcome names the version that has the clients afterwards, because the outcome decides the exit status.
#[track_caller]
fn assert_consistent(world: &World, outcome: &Outcome) {
    let expected = if matches!(outcome, Outcome::RolledBack(_)) {
        "old"
    } else {
        "new"
    };
    assert_eq!(world.running(), [expected], "{outcome:?}\n{world}");
    let is_left = matches!(outcome, Outcome::Left(_));
    assert_eq!(world.has_restore_point, is_left, "{outcome:?}\n{world}");
}

#[test]
fn a_good_version_stays_and_loses_no_request() {
    for seed in 0..SEEDS {
        let scenario = random_scenario(seed, &[Flaw::None]);
        let (world, outcome) = World::update(scenario);
        assert_eq!((&outcome, world.lost), (&Outcome::Finished, 0), "{world}");
        assert_consistent(&world, &outcome);
        // A scanner on a quiet site extends the monitoring period.
        let limit = Duration::from_millis(scenario.new.start_ms) + Duration::from_secs(20);
        assert!(
            world.elapsed() <= limit || scenario.scans_per_minute > 0,
            "{world}"
        );
    }
}

#[test]
fn a_bad_version_is_rolled_back() {
    let always_visible = [
        Flaw::NeverListens,
        Flaw::ExitsAfterMs(0),
        Flaw::ExitsAfterMs(8_000),
        Flaw::Answers(500),
        Flaw::Answers(400),
    ];
    let visible_to_clients = [
        Flaw::AnswersClients(500),
        Flaw::AnswersClients(404),
        Flaw::HangsForClients,
    ];
    for seed in 0..SEEDS {
        let mut scenario = random_scenario(seed, &always_visible);
        if seed % 3 == 0 && scenario.requests_per_minute >= 180 {
            scenario.new.flaw = Random(seed).pick(&visible_to_clients);
            scenario.scans_per_minute = 0;
        }
        let (world, outcome) = World::update(scenario);
        assert!(
            matches!(outcome, Outcome::RolledBack(_)),
            "{outcome:?}\n{world}"
        );
        assert_consistent(&world, &outcome);
    }
}

#[test]
fn an_interruption_at_any_step_leaves_the_version_that_the_outcome_names() {
    for seed in 0..8 {
        let scenario = random_scenario(seed, &[Flaw::None, Flaw::None, Flaw::ExitsAfterMs(8_000)]);
        let scenario = Scenario {
            requests_per_minute: 30,
            scans_per_minute: 0,
            ..scenario
        };
        for step in 0..World::update(scenario).0.steps {
            let (world, outcome) = World::update(Scenario {
                interrupt_at: Some(step),
                ..scenario
            });
            assert_consistent(&world, &outcome);
            if scenario.new.flaw == Flaw::None {
                assert_eq!(world.lost, 0, "{world}");
                // The old version may be unable to read what the new version has written.
                let must_stay = scenario.is_stop_first && scenario.has_data && world.has_new_served;
                assert!(!must_stay || world.running() == ["new"], "{world}");
            }
        }
    }
}

#[test]
fn a_busy_worker_may_keep_the_commands_requests_waiting() {
    for seed in 0..20 {
        let (world, outcome) = World::update(Scenario {
            seed,
            ..busy(Flaw::None)
        });
        assert_eq!(outcome, Outcome::Finished, "{world}");
    }
    let (world, outcome) = World::update(busy(Flaw::HangsAfterMs(2_000)));
    assert!(matches!(outcome, Outcome::RolledBack(_)), "{world}");
}

#[test]
fn the_error_for_new_4xx_says_how_to_deploy_them() {
    for flaw in [Flaw::AnswersClients(401), Flaw::Answers(400)] {
        let (world, outcome) = World::update(busy(flaw));
        let hint = outcome.into_failure().and_then(|failure| failure.hint);
        assert!(
            hint.is_some_and(|hint| hint.contains("monitor: 1ms")),
            "{world}"
        );
        let (world, outcome) = World::update(Scenario {
            is_unmonitored: true,
            ..busy(flaw)
        });
        assert_eq!(outcome, Outcome::Finished, "{world}");
    }
    let quiet = Scenario {
        requests_per_minute: 0,
        ..busy(Flaw::Answers(403))
    };
    assert_eq!(World::update(quiet).1, Outcome::Finished);
}

#[test]
fn the_old_version_never_starts_on_changed_data_even_after_an_interruption() {
    let scenario = Scenario {
        spoils_data: true,
        ..busy(Flaw::ExitsAfterMs(3_000))
    };
    let (world, outcome) = World::update(scenario);
    assert_consistent(&world, &outcome);
    let hint = outcome.into_failure().unwrap().hint.unwrap();
    assert!(hint.contains("`muster deploy --rollback web`"), "{hint}");
    for step in 0..world.steps {
        let (world, outcome) = World::update(Scenario {
            interrupt_at: Some(step),
            ..scenario
        });
        assert_consistent(&world, &outcome);
        assert!(
            !world.effects.contains(&Effect::Replace) || world.running() == ["new"],
            "{world}"
        );
    }
}

#[test]
fn a_restored_version_that_crashes_is_reported_at_once() {
    let (world, outcome) = World::update(Scenario {
        spoils_data: true,
        always_rolls_back: true,
        ..busy(Flaw::ExitsAfterMs(3_000))
    });
    let failure = outcome.into_failure().unwrap();
    assert!(
        failure
            .message
            .contains("the old version is back, but old exited"),
        "{world}"
    );
    assert!(
        failure
            .hint
            .unwrap()
            .contains("to return to the new version")
    );
    assert!(world.effects.contains(&Effect::ShowOldLogs), "{world}");
    assert!(world.elapsed() < Duration::from_secs(20), "{world}");
}

#[test]
fn a_pending_update_can_be_rolled_back_in_either_order() {
    for is_stop_first in [false, true] {
        let (world, outcome) = World::update(Scenario {
            is_stop_first,
            has_data: false,
            shares_bad_image: true,
            ..busy(Flaw::None)
        });
        assert!(matches!(outcome, Outcome::RolledBack(_)), "{world}");
        assert_consistent(&world, &outcome);
    }
}

#[test]
fn a_paused_update_keeps_a_bad_version_and_nothing_to_restore() {
    let (world, outcome) = World::update(Scenario {
        is_paused: true,
        ..busy(Flaw::AnswersClients(500))
    });
    assert_consistent(&world, &outcome);
    assert!(!world.effects.contains(&Effect::SaveRestorePoint));
    assert!(
        outcome
            .into_failure()
            .unwrap()
            .message
            .ends_with("the new version stays, as failure_action asks")
    );
}

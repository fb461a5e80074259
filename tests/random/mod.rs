//! Seeded operations and faults on a fleet that runs a shop. `README.md` has the invariants and the settings.

mod actions;
mod checks;
mod clients;
mod costs;
mod damage;
mod fleet;
mod shop;
mod steps;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use end_to_end::wait;

use self::actions::Stage;
use self::clients::Clients;
use self::costs::Taken;
use self::fleet::Fleet;
use self::steps::{Kind, Round};

/// Longer than the minute that the figures of failed requests cover.
const QUIET: Duration = Duration::from_secs(90);
/// Beyond this load for each core, the machine has not kept up, and no time is judged.
const LOAD_MAX: f64 = 4.0;
/// Begins a violation that needs no step.
const NEW_FLEET: &str = "the new fleet";

fn setting(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn has_kept_up() -> bool {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap();
    let cores = u32::try_from(std::thread::available_parallelism().unwrap().get()).unwrap();
    let load_max = setting("LOAD_MAX").map_or(LOAD_MAX, |text| text.parse().unwrap());
    text.split(' ').next().unwrap().parse::<f64>().unwrap() <= load_max * f64::from(cores)
}

/// Waits for a check, and returns its last error.
fn settle(mut check: impl FnMut() -> Result<(), String>) -> Result<(), String> {
    let (mut last, start) = (String::new(), Instant::now());
    let waited = wait::try_until("a quiet fleet", QUIET, || {
        check().inspect_err(|text| {
            // Each try starts a dozen programs.
            std::thread::sleep(Duration::from_secs(1));
            last.clone_from(text);
        })
    });
    if waited.is_ok() && start.elapsed() > QUIET / 3 {
        println!("  for {} s: {last:.600}", start.elapsed().as_secs());
    }
    waited.map_err(|_| last)
}

/// Takes the steps, ends the faults, compares the verdicts with the clients, and undoes the operations.
fn play(stage: &Stage<'_>, fleet: &Fleet, round: &Round) -> Vec<Taken> {
    let take = |step: &steps::Step| {
        let start = Instant::now();
        let has_worked = stage.take(step);
        let action = start..Instant::now();
        let mut repair = action.end..action.end;
        if step.is_fault() {
            std::thread::sleep(Duration::from_secs(round.seconds));
            repair.start = Instant::now();
            stage.repair(step, has_worked);
            repair.end = Instant::now();
        }
        (
            Taken {
                step: step.clone(),
                action,
                repair,
            },
            has_worked,
        )
    };
    let mut taken = std::thread::scope(|scope| {
        let first = scope.spawn(|| take(&round.steps[0]));
        match round.steps[0].is_fault() {
            true => std::thread::sleep(Duration::from_secs(1)),
            false => {
                while stage.lines.load(Ordering::Relaxed) < round.line && !first.is_finished() {
                    std::thread::sleep(Duration::from_millis(10));
                }
            }
        }
        let second = round.steps.get(1).map(take);
        Vec::from_iter([first.join().unwrap()].into_iter().chain(second))
    });
    if round.steps.iter().any(|one| {
        [
            Kind::Stop,
            Kind::Kill,
            Kind::Drain,
            Kind::Grant,
            Kind::Rejoin,
        ]
        .contains(&one.kind)
    }) {
        // An operation needs this long to reach the clients.
        std::thread::sleep(Duration::from_secs(3));
        stage
            .violations
            .lock()
            .unwrap()
            .extend(settle(|| checks::verdicts(fleet, false)).err());
    }
    // A removed host runs no command, and a deploy succeeds only in a fleet that is otherwise whole.
    taken.sort_by_key(|(one, _)| (one.step.kind != Kind::Rejoin, one.step.kind == Kind::Deploy));
    for (one, has_worked) in taken.iter_mut().filter(|(one, _)| !one.step.is_fault()) {
        one.repair.start = Instant::now();
        stage.repair(&one.step, *has_worked);
        one.repair.end = Instant::now();
    }
    taken.into_iter().map(|(one, _)| one).collect()
}

/// The violations of one round, and whether the fleet is whole again.
fn judge(
    fleet: &Fleet,
    clients: &Clients,
    round: &Round,
    number: usize,
    resources: &[(u64, usize)],
) -> (Vec<String>, bool) {
    let (stage, start) = (Stage::new(fleet, round, number), Instant::now());
    clients
        .is_paused
        .store(!round.has_clients(), Ordering::Relaxed);
    let taken = play(&stage, fleet, round);
    clients.is_paused.store(false, Ordering::Relaxed);
    let mut kept_up = has_kept_up();
    let mut violations = stage.violations.into_inner().unwrap();
    let whole = settle(|| {
        checks::model(fleet)?;
        // A replaced relay must run for as long as it carries a client's stream or a program's idle connection.
        checks::leftovers(fleet).inspect_err(|_| {
            std::fs::write(
                fleet.journal("reconnects"),
                ".".repeat(clients.reopen_streams()),
            )
            .unwrap();
        })
    });
    kept_up &= has_kept_up();
    violations.extend(whole.clone().err());
    if whole.is_ok() {
        violations.extend(settle(|| checks::verdicts(fleet, true)).err());
        violations.extend(checks::growth(fleet, resources).err());
    }
    let seen = std::mem::take(&mut *clients.seen.lock().unwrap());
    violations.extend(seen.violations.into_iter().take(3));
    if whole.is_ok() {
        violations.extend(checks::orders(fleet, &seen.orders).err());
    }
    let at = |time: Instant| time.saturating_duration_since(start).as_secs_f64();
    let versions = fleet.model().versions.concat();
    let slowest = versions.iter().map(|one| shop::start_time(one)).max();
    let deploys = stage.deploys.into_inner().unwrap();
    let unexplained = costs::unexplained(&taken, &deploys, slowest.unwrap(), &seen.failures);
    let judged = if kept_up {
        ""
    } else {
        "; the machine has not kept up, so they are not judged"
    };
    println!(
        "  {:.0} s; {} of {} requests failed, {} without a cause{judged}",
        at(Instant::now()),
        seen.failures.len(),
        seen.requests,
        unexplained.len()
    );
    for one in taken.iter().filter(|_| !unexplained.is_empty()) {
        let [a, b, c, d] = [
            one.action.start,
            one.action.end,
            one.repair.start,
            one.repair.end,
        ]
        .map(at);
        println!(
            "  {:?} from {a:.1} to {b:.1} s, repaired from {c:.1} to {d:.1} s",
            one.step.kind
        );
    }
    let shown = unexplained
        .iter()
        .step_by(unexplained.len() / 6 + 1)
        .map(|one| {
            format!(
                "{}.test at {}, from {:.1} to {:.1} s, {}",
                one.service,
                shop::name(one.front),
                at(one.time.start),
                at(one.time.end),
                one.text
            )
        });
    for text in shown {
        match kept_up {
            true => violations.push(format!("4: no cause for {text}")),
            false => println!("  {text}"),
        }
    }
    (violations, whole.is_ok())
}

/// Plays rounds on a new fleet until they or the time end. Returns those up to the first violation, and all violations.
fn run(rounds: impl Iterator<Item = Round>, duration: Duration) -> (Vec<Round>, Vec<String>) {
    let program = PathBuf::from(setting("PROGRAM").unwrap_or(crate::hosts::MUSTER.to_owned()));
    assert!(
        program.is_file(),
        "PROGRAM={} is not a file",
        program.display()
    );
    let fleet = Fleet::start(
        &program,
        setting("MUSTER_EARLIER").map(PathBuf::from).as_deref(),
    );
    settle(|| checks::model(&fleet).and_then(|()| checks::leftovers(&fleet))).unwrap();
    let (clients, resources, start) = (
        Clients::default(),
        checks::resources(&fleet),
        Instant::now(),
    );
    let (mut played, mut all, mut missing) = (Vec::new(), Vec::<String>::new(), steps::pairs());
    if let Err(text) = settle(|| checks::verdicts(&fleet, true)) {
        println!("  VIOLATED {text}");
        all.push(format!("{NEW_FLEET}: {text}"));
        // Otherwise this finding would make every later verdict look like a failure's.
        fleet.model().noise = checks::findings(&text);
    }
    std::thread::scope(|scope| {
        clients.start(
            scope,
            &shop::MEMBERS.map(|host| fleet.machines[host].host.front_end()),
        );
        for (number, round) in (1..).zip(rounds.take_while(|_| start.elapsed() < duration)) {
            println!("round {number}: {round}");
            let judged = catch_unwind(AssertUnwindSafe(|| {
                judge(&fleet, &clients, &round, number, &resources)
            }));
            let (violations, is_whole) = judged
                .unwrap_or_else(|_| (vec!["a step or a repair has failed".to_owned()], false));
            missing.retain(|pair| {
                !pair
                    .iter()
                    .all(|kind| round.steps.iter().any(|one| one.kind == *kind))
            });
            if all.iter().all(|text| text.starts_with(NEW_FLEET)) {
                played.push(round.clone());
            }
            for text in violations {
                println!("  VIOLATED {text}");
                all.push(format!("{round}: {text}"));
            }
            if !is_whole {
                fleet.machines.iter().for_each(fleet::Machine::print_state);
                break;
            }
        }
        clients.is_over.store(true, Ordering::Relaxed);
    });
    let count = steps::pairs().len();
    println!(
        "{:.0} s; {} of {count} pairs of operation and fault",
        start.elapsed().as_secs_f64(),
        count - missing.len()
    );
    if missing.len() < count / 2 {
        println!("not played: {missing:?}");
    }
    if all.is_empty() {
        damage::assert_noticed(&fleet);
    }
    (played, all)
}

#[test]
fn the_first_rounds_of_fixed_seeds_keep_the_invariants() {
    // The first round of the third seed has only steps that the others have too.
    let rounds = [(1, 0), (2, 0), (3, 1)]
        .into_iter()
        .flat_map(|(seed, first)| steps::of_seed(seed).take(2).skip(first))
        .chain([Round::parse("deploy h1 web/good/stop-first, line 3, 2 s")]);
    let (rounds, violations) = run(rounds, Duration::MAX);
    assert_eq!(violations, [""; 0], "ROUNDS='{}'", steps::text(&rounds));
}

#[test]
fn a_fleet_keeps_its_invariants() {
    let number = |name: &str, default: u64| {
        let parse = |text: String| {
            text.parse()
                .unwrap_or_else(|_| panic!("{name}={text} is not a whole number"))
        };
        setting(name).map_or(default, parse)
    };
    let seed = number("SEED", 1);
    println!("seed {seed}");
    let (mut rounds, violations) = match setting("ROUNDS") {
        Some(text) => {
            let rounds = Vec::from_iter(text.split(';').map(Round::parse));
            run(rounds.into_iter(), Duration::MAX)
        }
        None => run(
            steps::of_seed(seed),
            Duration::from_secs(60 * number("MINUTES", 10)),
        ),
    };
    if !violations.is_empty() && setting("SHORTEN").is_some() {
        rounds = steps::shorten(rounds, |rounds| {
            println!("shortening: {}", steps::text(rounds));
            let found = run(rounds.iter().cloned(), Duration::MAX).1;
            found.iter().any(|text| !text.starts_with(NEW_FLEET))
        });
    }
    assert!(
        violations.is_empty(),
        "seed {seed}:\n{}\nrepeat the first failing round with: make tier TIER=random ROUNDS='{}'",
        violations.join("\n"),
        steps::text(&rounds)
    );
}

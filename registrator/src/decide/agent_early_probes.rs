//! The probes of a container that has not passed its check yet.

use super::*;

/// What happened in a container's first five minutes, in milliseconds since its start.
#[derive(Debug, Default)]
struct Start {
    probes: Vec<u64>,
    registered: Option<u64>,
    warned: Option<u64>,
}

/// Starts a container with these `muster.check.*` labels, whose check passes from `ready_ms` on.
fn start(labels: &str, ready_ms: u64) -> Start {
    let mut transcript = Transcript::new();
    transcript.agent.rules.scripts = true;
    let found = format!("found a {}", labels.replace('+', "label=muster.check."));
    for line in ["leased granted", "engine-up", "listed a", &found] {
        transcript.run(line);
    }
    let mut start = Start::default();
    while transcript.now_ms < 300_000 && start.registered.is_none() {
        if !transcript.run("wait").contains("probe #") {
            continue;
        }
        let now_ms = transcript.now_ms;
        start.probes.push(now_ms);
        let result = if now_ms >= ready_ms { "ok" } else { "refused" };
        let effects = transcript.run(&format!("probed n-a-80 {result}"));
        start.registered = effects.contains("put /s/web").then_some(now_ms);
        start.warned = (start.warned).or(effects.contains("warn:").then_some(now_ms));
    }
    start
}

fn shortest_pause_ms(probes: &[u64]) -> u64 {
    let pauses = probes.windows(2).map(|pair| pair[1] - pair[0]);
    pauses.min().unwrap()
}

#[test]
fn a_container_is_registered_within_half_a_second_of_being_ready() {
    for labels in ["+http=/", "+tcp=true +interval=1m", "+grpc=a +fall=1"] {
        for ready_ms in [1, 1_000, 5_000, 30_000, 59_000] {
            let delay_ms = start(labels, ready_ms).registered.unwrap() - ready_ms;
            assert!(delay_ms <= 500, "{labels} {ready_ms}: {delay_ms}");
        }
    }
}

#[test]
fn early_failures_do_not_count_and_end_after_a_minute() {
    let Start { probes, warned, .. } = start("+http=/", u64::MAX);
    // The third regular probe, with the jitter of two intervals.
    assert!((19_000..=21_000).contains(&warned.unwrap()), "{warned:?}");
    let later = probes.partition_point(|at_ms| *at_ms <= 60_000);
    assert!(shortest_pause_ms(&probes[later..]) >= 9_500, "{probes:?}");
}

#[test]
fn a_command_runs_only_at_its_interval() {
    for labels in ["+script=true", "+exec=true"] {
        let probes = start(labels, 25_000).probes;
        assert!(shortest_pause_ms(&probes) >= 9_500, "{probes:?}");
    }
}

#[test]
fn the_passes_that_rise_asks_for_are_an_interval_apart() {
    let registered = start("+http=/ +rise=2", 1_000).registered.unwrap();
    assert!((10_500..=11_500).contains(&registered), "{registered}");
}

#[test]
fn the_status_has_the_last_error_before_the_check_counts_as_failing() {
    let mut transcript = Transcript::new();
    let found = "found a label=muster.check.http=/ label=muster.check.rise=2";
    for line in ["leased granted", "engine-up", "listed a", found] {
        transcript.run(line);
    }
    for (result, end) in [
        ("refused", ": refused"),
        ("timeout", ": timeout"),
        ("ok", ""),
    ] {
        while !transcript.run("wait").contains("probe #") {}
        transcript.run(&format!("probed n-a-80 {result}"));
        let withheld = transcript.agent.status().withheld.remove(0);
        let reason = format!("its http check has not passed yet{end}");
        assert_eq!((withheld.state, withheld.reason), (State::Starting, reason));
    }
}

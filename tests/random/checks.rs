//! The invariants of a quiet fleet. Each error begins with the number of its invariant.

use std::collections::BTreeSet;
use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use end_to_end::http::Response;

use super::clients::{ask, makers};
use super::fleet::Fleet;
use super::shop::{self, HOSTS, MEMBERS, PROGRAMS, ROUTED};
use crate::hosts::json;

type Verdict = Result<(), String>;

fn ensure(holds: bool, text: impl FnOnce() -> String) -> Verdict {
    holds.then_some(()).ok_or_else(text)
}

fn login(password: usize) -> String {
    format!(
        "Authorization: Basic {}\r\n",
        STANDARD.encode(format!("ann:p{password}"))
    )
}

/// The last results of the queue's calls.
fn queue(fleet: &Fleet) -> Vec<String> {
    let text = fs::read_to_string(fleet.journal("queue")).unwrap_or_default();
    text.lines().rev().take(3).map(str::to_owned).collect()
}

/// Responses, records, DNS, files and certificates match the model.
pub(super) fn model(fleet: &Fleet) -> Verdict {
    let model = fleet.model().clone();
    let list = json(
        &fleet.machines[0].host,
        "muster ctl get --prefix /services/ -w json",
    )
    .map_err(|text| format!("5: {text}"))?;
    let values = list["kvs"].as_array().into_iter().flatten();
    let records = values.filter_map(|one| {
        catalog::record::Record::from_json(&STANDARD.decode(one["value"].as_str()?).ok()?).ok()
    });
    let mut found =
        Vec::from_iter(records.map(|one| format!("{} {} {:?}", one.name, one.node, one.state)));
    let served = PROGRAMS.iter().filter(|one| one.0 != "queue");
    let mut expected = Vec::from_iter(served.flat_map(|one| {
        one.1
            .iter()
            .map(|host| format!("{} {} Up", one.0, shop::name(*host)))
    }));
    found.sort();
    expected.sort();
    ensure(found == expected, || {
        format!("5: the records are {found:?}")
    })?;

    for front in MEMBERS {
        let host = &fleet.machines[front].host;
        let wrong = |what: &str, found: &dyn std::fmt::Debug| {
            format!("5: {what} at {}: {found:?}", host.name)
        };
        for service in ROUTED.into_iter().cycle().take(3 * ROUTED.len()) {
            let response = ask(host.front_end(), service, "GET /", &login(model.password))
                .map_err(|text| wrong(service, &text))?;
            let is_current = |[role, version, host, setting]: [&str; 4]| {
                let versions = &model.versions[HOSTS
                    .into_iter()
                    .find(|one| shop::name(*one) == host)
                    .unwrap()];
                match role {
                    "web" => version == versions[0],
                    "api" => version == versions[1],
                    "conf" => setting == model.setting,
                    "pub" => response.header("x-addition") == Some(&model.addition.to_string()),
                    _ => true,
                }
            };
            ensure(
                response.status == 200 && makers(&response.body).into_iter().all(is_current),
                || wrong(service, &response),
            )?;
        }
        let file = fs::read_to_string(host.folder().join("apis")).unwrap_or_default();
        ensure(
            BTreeSet::from_iter(file.split_whitespace()) == ["h2", "h3"].into(),
            || wrong("the own template", &file),
        )?;
        let serial = fleet.certificate(front);
        ensure(
            serial
                .as_ref()
                .is_ok_and(|one| !model.renewed.contains(one)),
            || wrong("the certificate", &serial),
        )?;
        let tenant = shop::tenant(front).unwrap();
        let address = host.try_run(
            "docker inspect --format {{.NetworkSettings.Networks.bridge.IPAddress}} tenant",
        );
        let answer = host.try_run(&format!(
            "dig +short +tries=1 @127.0.0.1 {tenant}.muster.internal"
        ));
        ensure(answer.is_ok() && answer == address, || {
            wrong("DNS", &answer)
        })?;
    }
    let socket = fleet.machines[0]
        .disk
        .mount()
        .join("muster/grants/conf/store.sock");
    let read = |key: &str| {
        let line = format!(
            "muster ctl get --prefix {key} --endpoints unix://{}",
            socket.display()
        );
        fleet.machines[0].host.try_run(&line)
    };
    let (own, other) = (read("/shop/"), read("/services/"));
    ensure(own.is_ok() && other.is_err(), || {
        format!("1: the grant of /shop/ reads {own:?} and {other:?}")
    })?;
    ensure(queue(fleet) == ["200"; 3], || {
        format!("5: the queue's calls get {:?}", queue(fleet))
    })
}

/// No drain, lock, container or process is left over.
pub(super) fn leftovers(fleet: &Fleet) -> Verdict {
    let keys = fleet.machines[0]
        .host
        .try_run("muster ctl get --prefix /muster --keys-only")
        .map_err(|text| format!("6: {text}"))?;
    let is_left = |key: &&str| {
        [
            "/muster/overrides/",
            "/muster-config/proposed/",
            "/muster/config/running",
        ]
        .iter()
        .any(|one| key.starts_with(one))
            && !key.starts_with(catalog::single::PREFIX)
            && catalog::names::parse_key(key).is_none()
    };
    let left = Vec::from_iter(keys.lines().filter(is_left));
    ensure(left.is_empty(), || format!("6: keys are left: {left:?}"))?;
    for (host, machine) in fleet.machines.iter().enumerate() {
        let of_service =
            |one: &str| 1 + usize::from(shop::callee(one).is_some()) + usize::from(one == "web");
        let expected = shop::composed(host).map(of_service).sum::<usize>()
            + usize::from(shop::tenant(host).is_some());
        let names = machine
            .host
            .try_run("docker ps --all --format {{.Names}}")
            .map_err(|text| format!("6: {text}"))?;
        ensure(names.lines().count() == expected, || {
            format!("6: {} has the containers {names:?}", machine.host.name)
        })?;
        let relays = machine.host.processes(&["muster-relay"]).len();
        ensure(relays == 1, || {
            format!("6: {} has {relays} relays", machine.host.name)
        })?;
    }
    Ok(())
}

/// For each `muster up`, its KiB of memory and its open files.
pub(super) fn resources(fleet: &Fleet) -> Vec<(u64, usize)> {
    let of = |muster: &end_to_end::process::Process| (muster.anonymous_kib(), muster.open_files());
    fleet
        .machines
        .iter()
        .map(|one| of(one.muster().as_ref().unwrap()))
        .collect()
}

pub(super) fn growth(fleet: &Fleet, first: &[(u64, usize)]) -> Verdict {
    let now = resources(fleet);
    let is_bounded =
        |(now, first): (&(u64, usize), &(u64, usize))| now.0 <= 3 * first.0 && now.1 <= 2 * first.1;
    ensure(now.iter().zip(first).all(is_bounded), || {
        format!("6: KiB and open files have grown from {first:?} to {now:?}")
    })
}

/// `explain` fails for exactly the routes that fail, and `doctor` if anything does. In a `whole` fleet, `doctor` finds nothing.
pub(super) fn verdicts(fleet: &Fleet, is_whole: bool) -> Verdict {
    let host = &fleet.machines[0].host;
    // The containers of a removed host are not the fleet's concern.
    let has_worker = || {
        host.try_run("muster hosts")
            .is_ok_and(|text| text.contains("h4"))
    };
    let queue = queue(fleet)
        .iter()
        .all(|one| one != "200" && has_worker())
        .then(|| "the queue".to_owned());
    let mut fails = Vec::from_iter(queue);
    for service in ROUTED {
        let fronts = MEMBERS
            .iter()
            .cycle()
            .take(9)
            .map(|front| fleet.machines[*front].host.front_end());
        // A failing version answers only GETs.
        let status = |one: Response| match one.body.contains("-failing") {
            true => 500,
            false => one.status,
        };
        let mut statuses = fronts.map(|front| ask(front, service, "GET /", "").map(status));
        let failure = statuses.find(|one| !matches!(one, Ok(200 | 401)));
        let explained = host.try_run(&format!("muster explain {service}.test"));
        ensure(explained.is_err() == failure.is_some(), || {
            format!("7: clients of {service}.test get {failure:?}, but {explained:?}")
        })?;
        fails.extend(failure.map(|_| format!("{service}.test")));
    }
    let noise = fleet.model().noise.clone();
    let doctor = match host.try_run("muster doctor") {
        Err(text) if !noise.is_empty() && findings(&text) == noise => Ok(text),
        other => other,
    };
    if let Ok(text) = &doctor
        && !is_whole
    {
        // A route that the operator has stopped or drained is a note.
        fails.retain(|route| !text.contains(&format!("note: {route} is not served")));
    }
    match (doctor, fails.first()) {
        (Ok(text), Some(what)) => Err(format!(
            "7: {what} fails, and doctor finds nothing new:\n{text}"
        )),
        (Err(text), None) if is_whole => Err(format!("7: nothing fails, but {text}")),
        _ => Ok(()),
    }
}

/// The warnings and failures in the output of `doctor`.
pub(super) fn findings(output: &str) -> Vec<String> {
    let is_finding = |line: &&str| {
        ["warn", "fail"]
            .iter()
            .any(|word| line.to_lowercase().starts_with(word))
    };
    output
        .lines()
        .filter(is_finding)
        .map(|line| line.chars().take(40).collect())
        .collect()
}

/// No POST has arrived twice, and the database has each one that was acknowledged.
pub(super) fn orders(fleet: &Fleet, acknowledged: &[String]) -> Verdict {
    let posts = fs::read_to_string(fleet.journal("posts")).unwrap_or_default();
    let mut seen = BTreeSet::new();
    let twice = Vec::from_iter(posts.lines().filter(|line| !seen.insert(*line)));
    ensure(twice.is_empty(), || {
        format!("2: POSTs have arrived twice: {twice:?}")
    })?;
    let stored = fleet.machines[shop::hosts_of("db")[0]]
        .host
        .run("docker-compose exec -T db cat /data/orders");
    let stored = BTreeSet::from_iter(stored.lines());
    let lost = Vec::from_iter(
        acknowledged
            .iter()
            .filter(|one| !stored.contains(one.as_str())),
    );
    ensure(lost.is_empty(), || {
        format!("2: acknowledged orders are lost: {lost:?}")
    })
}

//! `muster upgrade --check`: checks whether a rolling upgrade to another version is possible, from the same member data
//! as `doctor`, and prints what this binary would change on this host (`upgrade/effects.rs`). It changes nothing.

pub mod effects;

use std::collections::BTreeSet;
use std::process::ExitCode;

use agent::clock::unix_nanos;
use verdict::Finding;
use verdict::hosts::Fleet;

use self::effects::{Check, Line};
use crate::doctor::members::{self, MemberProbe};
use crate::doctor::{self, page};
use crate::overview::fleet::Store;
use crate::printable;
use store_ctl::flags::Globals;

/// This program's version, the default target.
const OWN_VERSION: &str = env!("CARGO_PKG_VERSION");

/// Flags of `muster upgrade`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit statuses:\n  0  possible\n  1  possible, with warnings, such as a service, route, file or mode that \
                  would change\n  2  invalid usage\n  3  not possible at present\n\nRun the new binary's check while the old \
                  one still runs, as root or as its user. It finds this host's `muster up`, registrator and confd with \
                  their settings, and changes nothing. A line that begins with `-` says what was not checked. Members \
                  that are one minor version apart, up or down, can run together. The global flags and their ETCDCTL_… \
                  variables are those of `muster ctl`.\n\nExamples:\n  sudo new/usr/bin/muster upgrade --check\n  muster \
                  upgrade --check --to 0.7.0 --endpoints http://10.0.0.5:2379",
    max_term_width = 100
)]
pub struct Args {
    #[command(flatten)]
    globals: Globals,
    /// Only check; this is the command's only mode
    #[arg(long, required = true)]
    check: bool,
    /// Target version [default: this program]
    #[arg(long, value_name = "VERSION", value_parser = version)]
    to: Option<Version>,
    /// Print JSON: a list of objects with the fields what, kind, subject, ok, severity, detail and advice
    #[arg(long)]
    json: bool,
    /// Also print the lines that would change in each file, with secrets hidden
    #[arg(long, conflicts_with = "json")]
    diff: bool,
    /// For the command itself: print only what would change for the agent with this process id
    #[arg(long, hide = true, value_name = "PID")]
    pub process: Option<i32>,
}

/// Runs the checks, prints the findings and returns the exit status.
/// `build` is this program's build name.
pub(crate) async fn run(mut args: Args, build: &str, check_host: fn() -> Vec<Line>) -> ExitCode {
    let store = match doctor::resolve_endpoints(&mut args.globals).await {
        Ok(()) => doctor::identify(&args.globals).await,
        Err(failure) => Err(Finding::error("store", failure.one_line(), "")),
    };
    let to = args.to.unwrap_or_else(own_version);
    let mut found = match store {
        Ok(Store::Fleet(fleet, _)) => evaluate_fleet(&fleet, to, unix_nanos()),
        Ok(Store::Cluster(list)) => {
            let all = doctor::probe_members(list.members, &args.globals).await;
            let mut found = evaluate(&all, to);
            found.extend(build_findings(&all, build));
            found
        }
        Err(finding) => vec![finding],
    };
    let lines = if to == own_version() {
        check_host()
    } else {
        let text = format!(
            "services, routes, files and modes were not checked, because this is not version {to}"
        );
        vec![Line::skipped(Check::Agents, text)]
    };
    found.extend(lines.iter().map(Line::to_finding));
    let as_json = args.json || args.globals.is_json();
    let status = doctor::print_findings(&found, as_json);
    if args.diff && !as_json {
        for line in lines.iter().flat_map(|line| line.difference.lines()) {
            println!("{}", printable(&line.replace('\t', "    ")));
        }
    }
    status
}

/// Major, minor and patch number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Version(u64, u64, u64);

impl Version {
    /// Whether members with these two versions can run in one cluster.
    fn is_compatible(self, other: Self) -> bool {
        self.0 == other.0 && self.1.abs_diff(other.1) <= 1
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}.{}.{}", self.0, self.1, self.2)
    }
}

/// Ignores a suffix such as `-rc.1`, which does not affect compatibility.
fn version(text: &str) -> Result<Version, String> {
    let numbers = text.split(['-', '+']).next().unwrap_or_default();
    let numbers: Vec<Option<u64>> = numbers.split('.').map(|part| part.parse().ok()).collect();
    match numbers[..] {
        [Some(major), Some(minor), Some(patch)] => Ok(Version(major, minor, patch)),
        _ => Err("expected major.minor.patch, such as 0.2.0".to_owned()),
    }
}

fn own_version() -> Version {
    // cargo accepts only versions of this form.
    version(OWN_VERSION).unwrap_or(Version(0, 0, 0))
}

/// Reads a member's muster version from its metrics.
fn member_version(member: &MemberProbe) -> Option<Version> {
    version(page::label(
        &member.metrics.as_ref()?.text,
        "muster_build_info",
        "version",
    )?)
    .ok()
}

fn evaluate(all: &[MemberProbe], to: Version) -> Vec<Finding> {
    let mut found = members::health_findings(all);
    found.push(quorum_margin(all));
    found.extend(
        all.iter()
            .filter(|member| member.status.is_ok())
            .map(|member| evaluate_member(member, to)),
    );
    found.extend(progress(
        &all.iter().filter_map(member_version).collect(),
        to,
    ));
    found
}

fn evaluate_fleet(fleet: &Fleet, to: Version, now: i64) -> Vec<Finding> {
    let mut found = verdict::hosts::findings::host_findings(fleet, now);
    found.push(match (fleet.is_current, fleet.voters()) {
        (true, (answering, voters)) => margin(answering, voters),
        (false, _) => verdict::hosts::findings::quorum(fleet),
    });
    let mut versions = BTreeSet::new();
    for row in &fleet.rows {
        let host = format!("{} at {}", row.host.name, row.host.address);
        let Ok(has) = version(row.program()) else {
            let detail = format!("{host} has not reported its version");
            found.push(Finding::warning(
                "version",
                detail,
                "check again when it answers",
            ));
            continue;
        };
        versions.insert(has);
        found.push(evaluate_step(&host, has, to));
    }
    found.extend(progress(&versions, to));
    found
}

/// Reports versions that run side by side.
fn progress(versions: &BTreeSet<Version>, to: Version) -> Option<Finding> {
    (versions.len() > 1).then(|| {
        let list: Vec<String> = versions.iter().map(Version::to_string).collect();
        match versions.contains(&to) {
            true => Finding::ok(
                "upgrade",
                format!("under way: {} run side by side", list.join(", ")),
            ),
            false => Finding::warning(
                "upgrade",
                format!("{} run side by side already", list.join(", ")),
                "finish one upgrade before the next",
            ),
        }
    })
}

/// Names the build of each muster member, so that an upgrade within one version can be followed.
fn build_findings(all: &[MemberProbe], own: &str) -> Vec<Finding> {
    const CHECK: &str = "build";
    let mut found = Vec::new();
    let mut builds = BTreeSet::new();
    for member in all.iter().filter(|one| member_version(one).is_some()) {
        let page = member.metrics.as_ref();
        let build = page.and_then(|page| page::label(&page.text, "muster_source_info", "build"));
        let has = match build {
            Some(build) if build == own => format!("{own}, the same as this program"),
            Some(build) => format!("{build}; this program is {own}"),
            None => format!("unknown; this program is {own}"),
        };
        let detail = format!("{} at {}: {has}", member.name, member.endpoint);
        found.push(Finding::ok(CHECK, detail));
        builds.insert(build);
    }
    if builds.len() > 1 {
        let detail = "different builds run side by side; compare `endpoint hashkv` only between members of one build";
        found.push(Finding::ok(CHECK, detail));
    }
    found
}

/// Checks that the cluster keeps its quorum while one member is down.
fn quorum_margin(all: &[MemberProbe]) -> Finding {
    let voters: Vec<&MemberProbe> = all.iter().filter(|member| !member.learner).collect();
    let healthy = voters.iter().filter(|member| member.status.is_ok()).count();
    margin(healthy, voters.len())
}

fn margin(healthy: usize, voters: usize) -> Finding {
    const CHECK: &str = "majority";
    let needed = voters / 2 + 1;
    let verb = if needed == 1 { "is" } else { "are" };
    let detail = format!("{healthy} of {voters} voters answer, {needed} {verb} needed");
    if healthy > needed {
        Finding::ok(CHECK, format!("{detail}: one can be stopped"))
    } else if voters < 3 {
        let advice = "with fewer than three voters, changes and the store's clients wait a few seconds while one restarts; \
                      a proxy that keeps running, as with --proxy-keep, serves all routes meanwhile";
        Finding::warning(CHECK, detail, advice)
    } else {
        let advice = "restore the missing member first";
        Finding::error(CHECK, format!("{detail}: none can be stopped"), advice)
    }
}

fn evaluate_member(member: &MemberProbe, to: Version) -> Finding {
    const CHECK: &str = "version";
    let Some(has) = member_version(member) else {
        let detail = format!(
            "{} at {} does not report a muster version",
            member.name, member.endpoint
        );
        let advice = match member.metrics {
            None => {
                "its /metrics has to be readable from here (--listen-metrics-urls may have moved it)"
            }
            Some(_) => {
                "this member is an etcd, which cannot share a cluster with muster; migrate with a snapshot or \
                 `muster ctl make-mirror`"
            }
        };
        return Finding::error(CHECK, detail, advice);
    };
    evaluate_step(&format!("{} at {}", member.name, member.endpoint), has, to)
}

/// Whether `subject` can change from one version to another.
fn evaluate_step(subject: &str, has: Version, to: Version) -> Finding {
    const CHECK: &str = "version";
    let detail = format!("{subject}: {has} to {to}");
    if !has.is_compatible(to) {
        let advice = "go through the intermediate versions, one minor version at a time";
        Finding::error(CHECK, detail, advice)
    } else if (has.0, has.1) > (to.0, to.1) {
        let advice = "this is a downgrade: take a snapshot first, and make sure that no feature of the newer \
                      version is in use";
        Finding::warning(CHECK, detail, advice)
    } else {
        Finding::ok(CHECK, detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::members::tests::examined;
    use verdict::Severity;

    #[test]
    fn the_command_line_is_well_formed() {
        <Args as clap::Args>::augment_args(clap::Command::new("upgrade")).debug_assert();
    }

    #[test]
    fn versions_are_read_and_compared() {
        assert_eq!(version("1.2.3"), Ok(Version(1, 2, 3)));
        assert_eq!(version("1.2.3-rc.1"), Ok(Version(1, 2, 3)));
        for text in ["", "1", "1.2", "1.2.x", "1.2.3.4", "v1.2.3"] {
            assert!(version(text).is_err(), "{text}");
        }
        for (one, other, near) in [
            ("1.2.3", "1.2.9", true),
            ("1.2.3", "1.3.0", true),
            ("1.3.0", "1.2.3", true),
            ("1.2.3", "1.4.0", false),
            ("1.9.9", "2.0.0", false),
        ] {
            let [one, other] = [one, other].map(|text| version(text).unwrap());
            assert_eq!(one.is_compatible(other), near, "{one} {other}");
        }
    }

    fn member(name: &str, version: &str) -> MemberProbe {
        let mut one = examined(1, "3.7.0");
        one.name = name.to_owned();
        if let Some(page) = one.metrics.as_mut() {
            page.text = format!("muster_build_info{{version=\"{version}\"}} 1\n");
        }
        one
    }

    fn worst(all: &[MemberProbe], to: &str) -> Severity {
        let found = evaluate(all, version(to).unwrap());
        found.iter().map(|one| one.severity).max().unwrap()
    }

    #[test]
    fn three_members_go_up_one_minor_number_and_no_more() {
        let three = |version: &str| ["a", "b", "c"].map(|name| member(name, version));
        assert_eq!(worst(&three("0.1.0"), "0.1.0"), Severity::Ok);
        assert_eq!(worst(&three("0.1.0"), "0.1.7"), Severity::Ok);
        assert_eq!(worst(&three("0.1.0"), "0.2.0"), Severity::Ok);
        assert_eq!(worst(&three("0.2.0"), "0.1.0"), Severity::Warning);
        assert_eq!(worst(&three("0.1.0"), "0.3.0"), Severity::Error);
        assert_eq!(worst(&three("not one"), "0.1.0"), Severity::Error);
        let mut mixed = three("0.1.0");
        mixed[0] = member("a", "0.2.0");
        assert_eq!(worst(&mixed, "0.2.0"), Severity::Ok);
        assert_eq!(worst(&mixed, "0.1.1"), Severity::Warning);
    }

    #[test]
    fn a_fleet_is_judged_by_its_table_of_hosts() {
        let worst = |fleet: &Fleet, to| {
            let found = evaluate_fleet(fleet, version(to).unwrap(), 0);
            found.into_iter().max_by_key(|one| one.severity).unwrap()
        };
        let mut fleet = crate::overview::hosts::tests::three();
        assert_eq!(worst(&fleet, "0.3.0").severity, Severity::Ok);
        assert_eq!(worst(&fleet, "0.4.0").severity, Severity::Error);
        fleet.rows[2].status.as_mut().unwrap().program = "0.3.0".into();
        assert_eq!(
            worst(&fleet, "0.3.0").text,
            "under way: 0.2.0, 0.3.0 run side by side"
        );
        fleet.rows[1].status.as_mut().unwrap().silent_since = Some(String::new());
        assert_eq!(
            worst(&fleet, "0.3.0").text,
            "2 of 3 voters answer, 2 are needed: none can be stopped"
        );
    }

    #[test]
    fn builds_of_one_version_are_distinguished() {
        let built = |name: &str, build: &str| {
            let mut one = member(name, "0.1.0");
            let line = format!("muster_source_info{{build=\"{build}\"}} 1\n");
            one.metrics.as_mut().unwrap().text.push_str(&line);
            one
        };
        let mixed = [built("a", "new"), built("b", "old"), member("c", "0.1.0")];
        let found = build_findings(&mixed, "new");
        let endings = [
            ": new, the same as this program",
            ": old; this program is new",
            ": unknown; this program is new",
            "only between members of one build",
        ];
        assert_eq!(found.len(), endings.len());
        for (finding, ending) in found.iter().zip(endings) {
            assert!(finding.text.ends_with(ending), "{}", finding.text);
            assert_eq!(finding.severity, Severity::Ok);
        }
        let equal = [built("a", "old"), built("b", "old")];
        assert_eq!(build_findings(&equal, "new").len(), 2);
    }

    #[test]
    fn an_upgrade_needs_a_quorum_with_one_member_down() {
        let mut three = ["a", "b", "c"].map(|name| member(name, "0.1.0"));
        three[1].status = Err("it does not answer".to_owned());
        assert_eq!(worst(&three, "0.1.0"), Severity::Error);
        assert_eq!(quorum_margin(&three).severity, Severity::Error);
        assert_eq!(
            quorum_margin(&[member("a", "0.1.0")]).severity,
            Severity::Warning
        );
    }
}

//! A network of this machine's own for the members of a cluster: a namespace for each, joined by a bridge in one
//! more, and a veth pair to it from the tests' namespace. Links can be cut one way or both, unplugged, made lossy or slow.
//!
//! Delays need the kernel's netem, which not every kernel has; every kernel has rules that drop packets by chance and a token
//! bucket (tbf), which delays as a saturated link does. Needs root, as itself or through sudo.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::lock::Lock;
use crate::programs;

/// The prefix of the names of everything made here; the process id of the owner follows.
const PREFIX: &str = "muster";

/// Lets the members and the test use names under `.test`, which answer only private clients.
pub const PRIVATE_NETWORKS: &str = "MUSTER_PRIVATE_NETWORKS=198.18.0.0/15";

/// 198.18.0.0/15 is set aside for trials of networks (RFC 2544, appendix C.2.2): no real host has such an address.
const NETWORK: [u8; 2] = [198, 18];

/// The end of the veth pair in the tests' namespace.
const OUTSIDE: u8 = 254;

/// Removed when dropped; the leftovers of a killed run are removed at the next start.
pub struct Net {
    /// Names of namespaces, the bridge's last.
    spaces: Vec<String>,
    /// Third byte of all addresses.
    third: u8,
    members: usize,
}

impl Net {
    /// A network in which all reach each other.
    ///
    /// # Panics
    /// When it cannot be made: it needs root or sudo without a password.
    #[track_caller]
    #[must_use]
    pub fn new(members: usize) -> Self {
        static MADE: AtomicU32 = AtomicU32::new(0);
        // Held until an address is taken, so that no other test finds it free.
        let making = Lock::take("test-network");
        remove_leftovers();
        let (owner, number) = (std::process::id(), MADE.fetch_add(1, Ordering::Relaxed));
        let name = |part: &str| format!("{PREFIX}-{owner}-{number}-{part}");
        let mut spaces: Vec<String> = (0..members)
            .map(|member| name(&format!("m{member}")))
            .collect();
        spaces.push(name("bridge"));
        // From here on dropping it removes everything created so far.
        let net = Self {
            spaces,
            third: free_network(),
            members,
        };
        for space in &net.spaces {
            ip(&["netns", "add", space]);
            ip(&["-n", space, "link", "set", "lo", "up"]);
        }
        let bridge = net.bridge();
        ip(&["-n", bridge, "link", "add", "bridge", "type", "bridge"]);
        ip(&["-n", bridge, "link", "set", "bridge", "up"]);
        for member in 0..members {
            let (space, port) = (net.space(member), port(member));
            net.add_veth(&port, &["name", "eth0", "netns", space]);
            let address = format!("{}/24", net.address(member));
            ip(&["-n", space, "address", "add", &address, "dev", "eth0"]);
            ip(&["-n", space, "link", "set", "eth0", "up"]);
        }
        // Names of links have at most 15 characters.
        let outside = format!("{PREFIX}{number}.{}", net.third);
        net.add_veth("outside", &["name", &outside, "netns", &owner.to_string()]);
        let address = format!("{}/24", net.outside());
        ip(&["address", "add", &address, "dev", &outside]);
        ip(&["link", "set", &outside, "up"]);
        drop(making);
        net
    }

    /// Adds a veth pair to the bridge. `other` describes its far end in the syntax of `ip link`.
    fn add_veth(&self, port: &str, other: &[&str]) {
        let bridge = self.bridge();
        let make = ["-n", bridge, "link", "add", port, "type", "veth", "peer"];
        ip(&[&make[..], other].concat());
        ip(&[
            "-n", bridge, "link", "set", "dev", port, "master", "bridge", "up",
        ]);
    }

    /// How many members it has room for.
    #[must_use]
    pub fn members(&self) -> usize {
        self.members
    }

    /// Where a member is reached, by the others and from here.
    ///
    /// # Panics
    /// With more than 200 members.
    #[must_use]
    pub fn address(&self, member: usize) -> Ipv4Addr {
        let last = u8::try_from(member + 1).expect("few members");
        Ipv4Addr::new(NETWORK[0], NETWORK[1], self.third, last)
    }

    /// Where the members reach the test itself.
    #[must_use]
    pub fn outside(&self) -> Ipv4Addr {
        Ipv4Addr::new(NETWORK[0], NETWORK[1], self.third, OUTSIDE)
    }

    /// The file of a member's network namespace (ip-netns(8)).
    #[must_use]
    pub fn namespace(&self, member: usize) -> PathBuf {
        Path::new("/run/netns").join(self.space(member))
    }

    /// Gives a member's machine another address in front of its own: it becomes the source address, unless a program binds another one.
    ///
    /// # Panics
    /// When it cannot be given, or with more than 100 members.
    #[track_caller]
    pub fn put_before(&self, member: usize) -> Ipv4Addr {
        let own = self.address(member);
        let [first, second, third, last] = own.octets();
        let other = Ipv4Addr::new(first, second, third, last + 100);
        let space = self.space(member);
        ip(&["-n", space, "address", "flush", "dev", "eth0"]);
        for address in [other, own] {
            let address = format!("{address}/24");
            ip(&["-n", space, "address", "add", &address, "dev", "eth0"]);
        }
        other
    }

    /// Runs a program where a member is, under the id of the user who runs the tests.
    #[must_use]
    pub fn command(&self, member: usize, program: &Path) -> Command {
        let mut command = programs::as_root("ip");
        command.args(["netns", "exec", self.space(member)]);
        let user = rustix::process::geteuid();
        if !user.is_root() {
            let group = rustix::process::getegid();
            command.arg(programs::system("setpriv")).args([
                format!("--reuid={}", user.as_raw()),
                format!("--regid={}", group.as_raw()),
                "--clear-groups".to_owned(),
            ]);
        }
        command.args(["/usr/bin/env", PRIVATE_NETWORKS]);
        command.arg(program);
        command
    }

    /// Runs a program as root beside the link `bridge`, which all packets between members pass.
    #[must_use]
    pub fn at_bridge(&self, program: &str) -> Command {
        let mut command = programs::as_root("ip");
        command.args(["netns", "exec", self.bridge()]);
        command.arg(programs::system(program));
        command
    }

    /// Drops all packets from one member to another.
    ///
    /// # Panics
    /// When the rule cannot be made.
    #[track_caller]
    pub fn cut(&self, from: usize, to: usize) {
        let from = self.address(from).to_string();
        self.filter(
            to,
            &["--append", "INPUT", "--source", &from, "--jump", "DROP"],
        );
    }

    /// Answers each new TCP connection from one member to another with a reset, as a closed port does.
    ///
    /// # Panics
    /// As [`Net::cut`].
    #[track_caller]
    pub fn refuse(&self, from: usize, to: usize) {
        let from = self.address(from);
        let rule = format!(
            "--append INPUT --source {from} --protocol tcp --syn --jump REJECT --reject-with tcp-reset"
        );
        self.filter(to, &rule.split(' ').collect::<Vec<_>>());
    }

    /// Cuts a member off from the other members; clients reach all of them.
    ///
    /// # Panics
    /// As [`Net::cut`].
    #[track_caller]
    pub fn isolate(&self, member: usize) {
        for other in (0..self.members).filter(|other| *other != member) {
            self.cut(member, other);
            self.cut(other, member);
        }
    }

    /// Makes a member unreachable, for clients too.
    ///
    /// # Panics
    /// When the link cannot be taken down.
    #[track_caller]
    pub fn unplug(&self, member: usize) {
        ip(&["-n", self.bridge(), "link", "set", &port(member), "down"]);
    }

    /// Drops this percentage of the packets to a member, from any sender.
    ///
    /// # Panics
    /// As [`Net::cut`].
    #[track_caller]
    pub fn lose(&self, percent: u8) {
        let share = format!("0.{percent:02}");
        for member in 0..self.members {
            self.filter(
                member,
                &[
                    "--append",
                    "INPUT",
                    "--match",
                    "statistic",
                    "--mode",
                    "random",
                    "--probability",
                    &share,
                    "--jump",
                    "DROP",
                ],
            );
        }
    }

    /// A member sends no more than so many kilobits in a second; packets that wait longer than 400 ms are lost.
    ///
    /// # Panics
    /// When the bucket cannot be made.
    #[track_caller]
    pub fn slow(&self, member: usize, kilobits: u32) {
        let rate = format!("{kilobits}kbit");
        let bucket = ["tbf", "rate", &rate, "burst", "8kb", "latency", "400ms"];
        let place = [
            "-n",
            self.space(member),
            "qdisc",
            "add",
            "dev",
            "eth0",
            "root",
        ];
        root("tc", &[&place[..], &bucket].concat());
    }

    /// Removes all network faults.
    ///
    /// # Panics
    /// When a rule cannot be taken away.
    #[track_caller]
    pub fn heal(&self) {
        for member in 0..self.members {
            self.filter(member, &["--flush", "INPUT"]);
            ip(&["-n", self.bridge(), "link", "set", &port(member), "up"]);
            let place = [
                "-n",
                self.space(member),
                "qdisc",
                "delete",
                "dev",
                "eth0",
                "root",
            ];
            // Most have none.
            let _ = try_root("tc", &place);
        }
    }

    #[track_caller]
    fn filter(&self, member: usize, rule: &[&str]) {
        // --wait: another run may be making rules.
        let place = ["netns", "exec", self.space(member), "iptables", "--wait"];
        ip(&[&place[..], rule].concat());
    }

    fn space(&self, member: usize) -> &str {
        &self.spaces[member]
    }

    fn bridge(&self) -> &str {
        &self.spaces[self.members]
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        // Cables go with either end.
        for space in &self.spaces {
            let _ = try_root("ip", &["netns", "delete", space]);
        }
    }
}

/// The bridge's end of a member's veth pair.
fn port(member: usize) -> String {
    format!("m{member}")
}

/// An unused third byte for the network address.
#[track_caller]
fn free_network() -> u8 {
    let taken = root("ip", &["-oneline", "-4", "address", "show"]);
    let [first, second] = NETWORK;
    // Runs side by side begin at different places.
    let start = (std::process::id() % 256).to_le_bytes()[0];
    let free = (0..=u8::MAX)
        .map(|offset| start.wrapping_add(offset))
        .find(|third| !taken.contains(&format!("{first}.{second}.{third}.")));
    free.expect("one of 256 networks is free")
}

/// Removes the leftovers of runs whose process has exited.
#[track_caller]
fn remove_leftovers() {
    for line in root("ip", &["netns", "list"]).lines() {
        let space = line.split(' ').next().unwrap_or_default();
        let owner = space
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.split('-').nth(1));
        if owner.is_some_and(|owner| !Path::new("/proc").join(owner).exists()) {
            let _ = try_root("ip", &["netns", "delete", space]);
        }
    }
}

#[track_caller]
fn ip(arguments: &[&str]) {
    root("ip", arguments);
}

#[track_caller]
fn root(program: &str, arguments: &[&str]) -> String {
    match try_root(program, arguments) {
        Ok(text) => text,
        Err(reason) => panic!(
            "{reason}\nhint: namespaces and their links are root's; run as root, or allow sudo"
        ),
    }
}

fn try_root(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output = programs::as_root(program).args(arguments).output();
    let output = output.map_err(|cause| format!("run {program} {arguments:?}: {cause}"))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        let stderr = String::from_utf8_lossy(&output.stderr);
        Err(format!("{program} {arguments:?}: {}", stderr.trim()))
    }
}

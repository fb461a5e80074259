//! [pure] Decides what a client of a grant's socket may read and write. Each refusal names the command that would allow
//! the call. A record that it registers is also held to the rules for a worker's, in `fleet::worker`.

use std::net::IpAddr;

use bytes::Bytes;
use catalog::agent::{self, Agent, Proxy};
use catalog::change::{ORDER_KEY, PROPOSED_PREFIX, VALUES_PREFIX};
use catalog::fleet::{Host, Role};
use catalog::grant::{Grant, OWN_KEYS, instance_prefix, lists};
use catalog::overrides;
use catalog::record::Record;
use catalog::route::{Route, lock};
use catalog::usage::status_prefix;
use store_machine::request::{Compare, KeyRange, PutRequest, RangeEnd, TxnOp};
use store_machine::revision::LeaseId;

use fleet::worker::keys::{self, LOCKS, RECORDS, Stored, below, is_inside, narrow_into, shown};
use fleet::worker::leases::Leases;
use fleet::worker::records::parse;
use fleet::worker::rights::Rights;

/// Records, and statuses, of one grant on one host. Every front end or command reads them all.
const KEYS_MAX: usize = 256;
/// The largest status of confd.
const VALUE_BYTES_MAX: usize = 256 << 10;
/// etcd's clients read this key to test a connection, and know only etcd's own words for a denial.
const HEALTH_KEY: &str = "health";

/// The built-in grant of the DNS server that runs beside `muster up`. No stored grant can have this name.
pub(crate) const DNS_GRANT: &str = "muster-dns.service";

/// The rights of [`DNS_GRANT`] on a host: the keys that DNS answers from.
pub(crate) fn dns_grant(host: &Host) -> Grant {
    Grant {
        read: [RECORDS.to_owned(), agent::registrator_key("")].into(),
        hosts: [host.name.clone()].into(),
        ..Grant::default()
    }
}

/// The rights of one connection.
pub(crate) struct Granted {
    pub(crate) name: String,
    /// Empty if the host does not have the grant.
    pub(crate) grant: Grant,
    pub(crate) leases: Leases,
    host: Host,
    /// The client's own addresses.
    addresses: Vec<IpAddr>,
    /// The prefixes of its agents' statuses, and of the records that it may register.
    leased: Vec<String>,
    /// muster's keys that agents need for the granted rights.
    implied: Vec<String>,
}

impl Granted {
    /// `found` is the stored grant with its create revision.
    pub(crate) fn new(
        name: &str,
        found: Option<(Grant, i64)>,
        mut host: Host,
        addresses: Vec<IpAddr>,
    ) -> Self {
        let found = found.filter(|(grant, _)| grant.is_on(&host.name, host.role));
        let agents = ["confd", "dns"].into_iter().filter(|_| found.is_some());
        let mut leased = Vec::from_iter(agents.map(|kind| status_prefix(kind, &host.name, name)));
        if name == DNS_GRANT {
            leased = vec![agent::dns_key(&host.name, "")];
        }
        let (grant, created) = found.unwrap_or_default();
        leased.extend(
            grant
                .register
                .iter()
                .map(|service| format!("{RECORDS}{service}/")),
        );
        let mut implied = Vec::from_iter(
            grant
                .readable()
                .map(|prefix| format!("{PROPOSED_PREFIX}{prefix}")),
        );
        for area in &leased {
            match area.starts_with(RECORDS) {
                // The records of other containers hold password hashes and headers.
                true => implied.extend(
                    addresses
                        .iter()
                        .map(|address| format!("{area}{}", instance_prefix(&host.name, *address))),
                ),
                false => implied.push(area.clone()),
            }
        }
        if reads_registry(&grant) {
            implied.push(lock::PREFIX.to_owned());
        }
        if reads_registry(&grant) || !grant.register.is_empty() {
            implied.push(overrides::PREFIX.to_owned());
        }
        if host.role == Role::Member {
            host.limits.services = grant.register.iter().cloned().collect();
        }
        let leases = Leases::of_grant(name, created, &host.name);
        Self {
            name: name.to_owned(),
            grant,
            leases,
            host,
            addresses,
            leased,
            implied,
        }
    }

    pub(crate) fn check_exists(&self) -> Result<(), String> {
        match self.leased.is_empty() {
            true => Err(format!(
                "host {} has no grant {}; `muster grant list` shows the grants",
                self.host.name, self.name
            )),
            false => Ok(()),
        }
    }

    /// Whether open watches may go on after a change from `earlier`.
    pub(crate) fn continues(&self, earlier: &Self) -> bool {
        self.leases == earlier.leases && self.grant.reads_all_of(&earlier.grant)
    }

    /// The prefixes whose size counts against the grant. None begins with another.
    pub(crate) fn areas(&self) -> Vec<KeyRange> {
        let all = || self.grant.write.iter().chain(&self.leased);
        let widest =
            all().filter(|one| !all().any(|other| other != *one && one.starts_with(other)));
        widest.map(|prefix| below(prefix)).collect()
    }

    pub(crate) fn check_read(&self, keys: &mut KeyRange) -> Result<(), String> {
        if keys.end == RangeEnd::Single && keys.start == HEALTH_KEY {
            keys.end = RangeEnd::Before(keys.start.clone());
            return Ok(());
        }
        self.check_exists()?;
        if keys.end == RangeEnd::Single && keys.start == ORDER_KEY {
            return Ok(());
        }
        let is_granted = self
            .grant
            .readable()
            .any(|prefix| narrow_into(keys, prefix));
        let is_private = overlaps(keys, OWN_KEYS) && keys::check_read(keys).is_err();
        if (is_granted && !is_private)
            || self.implied.iter().any(|prefix| narrow_into(keys, prefix))
        {
            return Ok(());
        }
        let reason = match is_private {
            true => format!(
                "no grant includes muster's own keys below {OWN_KEYS}; read a narrower prefix"
            ),
            false => self.prefix_remedy("read", keys),
        };
        Err(self.denial("read", &keys.start, &reason))
    }

    /// The ranges that [`Granted::check`] needs.
    pub(crate) fn ranges(&self, writes: &[&TxnOp]) -> Vec<KeyRange> {
        let is_written = |prefix: &&String| {
            writes
                .iter()
                .any(|write| is_inside(&keys_of(write), prefix))
        };
        let (records, statuses): (Vec<_>, Vec<_>) = self
            .leased
            .iter()
            .filter(is_written)
            .partition(|one| one.starts_with(RECORDS));
        let registry = [RECORDS, LOCKS].into_iter().filter(|_| !records.is_empty());
        // A put that keeps its value adds that to the history again.
        let kept = writes
            .iter()
            .filter(|write| matches!(write, TxnOp::Put(put) if put.ignore_value));
        let areas = statuses
            .into_iter()
            .map(String::as_str)
            .chain(registry)
            .map(below);
        areas.chain(kept.map(|write| keys_of(write))).collect()
    }

    /// Returns the conditions under which the decision holds.
    pub(crate) fn check(
        &self,
        writes: &[&TxnOp],
        hosts: &[Host],
        stored: &Stored,
    ) -> Result<Vec<Compare>, String> {
        self.check_exists()?;
        let mut decisive = Vec::new();
        for write in writes {
            let keys = keys_of(write);
            let checked = match self.leased.iter().find(|prefix| is_inside(&keys, prefix)) {
                Some(area) => self.check_leased(write, area, hosts, stored),
                None => self.check_plain(write, &keys).map(|()| Vec::new()),
            };
            decisive.extend(checked.map_err(|reason| self.denial("write", &keys.start, &reason))?);
        }
        Ok(decisive
            .into_iter()
            .map(|key| stored.unchanged(key))
            .collect())
    }

    fn check_plain(&self, write: &TxnOp, keys: &KeyRange) -> Result<(), String> {
        if overlaps(keys, OWN_KEYS) || overlaps(keys, VALUES_PREFIX) {
            return Err(format!(
                "the keys below {OWN_KEYS} are muster's own; a container registers itself with `muster ctl service register`"
            ));
        }
        if overlaps(keys, RECORDS) {
            let service = keys
                .start
                .split(|byte| *byte == b'/')
                .nth(2)
                .unwrap_or(b"SERVICE");
            return Err(self.remedy("register", service));
        }
        if !self
            .grant
            .write
            .iter()
            .any(|prefix| is_inside(keys, prefix))
        {
            return Err(self.prefix_remedy("write", keys));
        }
        match write {
            TxnOp::Put(put) if put.lease != LeaseId::NONE && !self.leases.contains(put.lease) => {
                Err("the lease was not granted through this socket".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Checks a status or a record, which belongs to the holder of its lease. Returns the keys that decided.
    fn check_leased(
        &self,
        write: &TxnOp,
        area: &str,
        hosts: &[Host],
        stored: &Stored,
    ) -> Result<Vec<Bytes>, String> {
        let KeyRange {
            start: key,
            end: RangeEnd::Single,
        } = keys_of(write)
        else {
            return Err("such keys are deleted one at a time".to_owned());
        };
        let (is_record, old) = (area.starts_with(RECORDS), stored.get(&key));
        if is_record && old.is_some_and(|old| !self.leases.contains(old.lease)) {
            return Err("it is the record of another writer".to_owned());
        }
        let TxnOp::Put(put) = write else {
            return Ok(vec![key]);
        };
        if !self.leases.contains(put.lease) || put.ignore_lease || put.ignore_value {
            return Err(
                "it needs a value, and a lease that was granted through this socket".to_owned(),
            );
        }
        let own = stored
            .range(below(area))
            .filter(|pair| self.leases.contains(pair.lease));
        if (old.is_none() && own.count() >= KEYS_MAX) || put.value.len() > VALUE_BYTES_MAX {
            return Err(format!(
                "a grant has at most {KEYS_MAX} such keys on a host, of {} KiB each",
                VALUE_BYTES_MAX >> 10
            ));
        }
        match is_record {
            true => Ok([self.check_record(put, hosts, stored)?, vec![key]].concat()),
            false => self.check_status(&put.value).map(|()| Vec::new()),
        }
    }

    /// Relays and proxies connect to a record's address, so another address than the client's own would give it a way to
    /// any container, and to the store's open port on loopback.
    fn check_record(
        &self,
        put: &PutRequest,
        hosts: &[Host],
        stored: &Stored,
    ) -> Result<Vec<Bytes>, String> {
        let record = parse(put)?;
        let rights = Rights {
            host: &self.host,
            hosts,
            leases: self.leases,
        };
        rights.check_node(&record.node)?;
        rights.check_instance(&record.instance)?;
        if record.container.is_some() {
            return Err("only the host's registrator describes containers".to_owned());
        }
        if self.addresses.is_empty() {
            return Err("muster does not see the caller's addresses; if muster runs in a container, give that `pid: host`".to_owned());
        }
        for address in record
            .addresses
            .iter()
            .map(|one| one.address)
            .chain([record.address])
        {
            if !self.addresses.contains(&address) {
                return Err(format!(
                    "{address} is not an address at which others reach the caller; a container registers only itself"
                ));
            }
            rights.check_address(address)?;
        }
        for route in &record.routes {
            if !lists(&self.grant.routes, &route.host, &route.path) {
                return Err(self.remedy("route", route.to_string().as_bytes()));
            }
            if Route::new(&route.host, &route.path)
                .is_ok_and(|plain| plain.options != route.options)
            {
                return Err(format!(
                    "route {route} has options, which only labels can set"
                ));
            }
        }
        let is_own =
            |other: &Record| other.name == record.name && other.instance == record.instance;
        rights.check_claims(put, &record, stored, is_own)
    }

    /// Commands trust the certificates of a front end and connect to its addresses, and drains wait for its proxies.
    fn check_status(&self, value: &[u8]) -> Result<(), String> {
        let is_plain = |proxy: &Proxy| {
            reads_registry(&self.grant)
                && proxy.authority.is_none()
                && proxy.files.is_empty()
                && proxy.http.or(proxy.https).is_none()
        };
        let node = match Agent::from_json(value) {
            Some(Agent::Confd(status)) => {
                let mut proxies = status.resources.iter().filter_map(|one| one.proxy.as_ref());
                if !status.drains.is_empty() || !proxies.all(is_plain) {
                    return Err("a container with a grant may not run a proxy".to_owned());
                }
                let mut prefixes = status
                    .listings
                    .values()
                    .flat_map(|one| &one.drains.prefixes);
                let is_readable = |prefix: &String| {
                    let mut readable = self.grant.readable().chain(&self.implied);
                    readable.any(|one| prefix.starts_with(one.as_str()))
                };
                if !prefixes.all(is_readable) {
                    return Err("it may delay only the drains of records that it reads".to_owned());
                }
                status.node
            }
            Some(Agent::Dns(status)) => status.node,
            _ => return Err("the value is not the status of confd or of a DNS server".to_owned()),
        };
        (node == self.host.name)
            .then_some(())
            .ok_or_else(|| format!("its node must be {}", self.host.name))
    }

    fn denial(&self, verb: &str, key: &[u8], reason: &str) -> String {
        format!(
            "the grant {} may not {verb} {}: {reason}",
            self.name,
            shown(key)
        )
    }

    /// Names the narrowest prefix that holds the keys.
    fn prefix_remedy(&self, flag: &str, keys: &KeyRange) -> String {
        let start = format!("{}/", shown(&keys.start));
        let mut prefixes = start.rmatch_indices('/').map(|(at, _)| &start[..=at]);
        match prefixes.find(|prefix| narrow_into(&mut keys.clone(), prefix)) {
            Some(prefix) if prefix != "/" => {
                self.remedy(flag, prefix.as_bytes())
            }
            _ => "a grant covers the keys inside a folder, such as /shop/ with --prefix, and this call reaches outside one".to_owned(),
        }
    }

    /// An operator may paste the command, so a client's text appears in it only if it is plain.
    fn remedy(&self, flag: &str, value: &[u8]) -> String {
        let is_plain = value
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || b"/-_.:".contains(byte));
        let value = if is_plain { &shown(value) } else { "…" };
        format!(
            "allow it with `muster grant add {} --{flag} {value}`",
            self.name
        )
    }
}

fn reads_registry(grant: &Grant) -> bool {
    grant.readable().any(|prefix| RECORDS.starts_with(prefix))
}

/// Any other operation counts as one on all keys, which no grant allows.
fn keys_of(write: &TxnOp) -> KeyRange {
    match write {
        TxnOp::Put(put) => KeyRange::single(put.key.clone()),
        TxnOp::Delete(delete) => delete.keys.clone(),
        TxnOp::Range(_) | TxnOp::Txn(_) => KeyRange {
            start: Bytes::new(),
            end: RangeEnd::Open,
        },
    }
}

fn overlaps(keys: &KeyRange, prefix: &str) -> bool {
    keys.start.starts_with(prefix.as_bytes()) || keys.contains(prefix.as_bytes())
}

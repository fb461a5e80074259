//! [pure] Answers a query from the name table. A name under a domain is parsed from right to left:
//!
//! ```text
//! shop                      addresses of the service's instances; SRV: one record for each of their ports
//! v2.shop                   only instances with this tag, or the one instance of this name; tags can be chained
//! _http._tcp.shop           SRV records of one port; `_http._tcp.v2.shop` as above
//! _shop._tcp                SRV records of a service's ports (RFC 2782 with the service's own name)
//! _shop._v2                 the same for a tag, as in Consul
//! host-1.node               addresses of a host
//! (the domain itself)       SOA, NS, and the address of this server
//! ```
//!
//! Answers contain only instances that take traffic; A and AAAA only those with the best priority. A name whose
//! instances are all unhealthy gets NODATA. A name with no registration gets NXDOMAIN.

use std::net::IpAddr;

use catalog::record::Proto;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{A, AAAA, HINFO, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use rand::rngs::SmallRng;

use crate::selection::{Filter, Selection};
use crate::spelling::dns_labels;
use crate::table::{Owner, Service, Table};

/// The parent label of host names.
const HOSTS: &str = "node";
/// What Consul allows between a name and the domain `consul`, from left to right. `dc1` is its default datacenter.
const CONSUL_SUFFIXES: [&[&str]; 5] = [
    &["service"],
    &["service", "dc1"],
    &["service", "dc1", "dc"],
    &["dc1"],
    &["dc1", "dc"],
];
/// 500 records with names of typical length fit into one TCP message (64 KiB).
pub const RECORDS_MAX: usize = 500;
/// TXT data is split into strings of this size (RFC 1035 3.3.14).
const TEXT_BYTES_MAX: usize = 255;
/// Refresh 3 hours, retry 1 hour, expire 2 weeks, as RFC 1912 2.2 recommends. Only secondary servers would use them.
const SOA_TIMES: (i32, i32, i32) = (10_800, 3_600, 1_209_600);

#[derive(Clone, Copy, Debug)]
pub struct Question<'q> {
    /// The name, in the client's letter case.
    pub name: &'q Name,
    pub kind: RecordType,
    /// The local address that received the query.
    pub server: IpAddr,
    /// Upper bound on the records that fit into the response.
    pub records_max: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Whether the name exists.
    pub code: ResponseCode,
    /// Records of the queried name and type.
    pub answers: Vec<Record>,
    /// The SOA record of a negative answer, which sets how long it may be cached.
    pub authorities: Vec<Record>,
    /// Addresses of the names in `answers`.
    pub additionals: Vec<Record>,
}

impl Table {
    /// Returns `None` if the table is not authoritative for the name.
    #[must_use]
    pub fn answer(&self, question: Question<'_>, rng: &mut SmallRng) -> Option<Answer> {
        let domains = self.settings.domains.iter();
        let matching = domains.filter(|domain| domain.zone_of(question.name));
        let Some(domain) = matching.max_by_key(|domain| domain.iter().len()) else {
            return self.reverse(question);
        };
        let depth = domain.iter().len();
        let lookup = Lookup {
            table: self,
            question,
            apex: question.name.trim_to(depth),
            depth,
        };
        let below = question.name.iter().len() - depth;
        let labels = question.name.iter().take(below);
        // A label that is not UTF-8 matches nothing.
        let labels: Option<Vec<String>> = labels
            .map(|label| String::from_utf8(label.to_ascii_lowercase()).ok())
            .collect();
        let found = labels.and_then(|labels| {
            let found = lookup.records(&labels, rng);
            found.or_else(|| lookup.consul_records(&labels, rng))
        });
        Some(lookup.build_answer(found))
    }

    /// Answers a reverse lookup; `None` for addresses outside the registry.
    fn reverse(&self, question: Question<'_>) -> Option<Answer> {
        let end = question.name.iter().next_back()?;
        if !end.eq_ignore_ascii_case(b"arpa") {
            return None;
        }
        let network = question.name.parse_arpa_name().ok()?;
        if network.prefix_len() != network.max_prefix_len() {
            return None;
        }
        let owners = self.owners(&network.addr())?;
        let domain = self.settings.domains.first()?;
        let is_host = matches!(owners.first(), Some(Owner::Host(_)));
        let names = owners.iter().filter_map(|owner| match owner {
            Owner::Host(host) => prepend_labels(&[host, HOSTS], domain),
            // Instances with published ports share the host's address. Return only the host.
            Owner::Instance(..) if is_host => None,
            Owner::Instance(service, instance) => {
                let member = self.services.get(service)?.members.get(instance)?;
                member.instance.is_served_at(network.addr()).then_some(())?;
                prepend_labels(&[instance, &self.label_of(service)?], domain)
            }
        });
        let names: Vec<RData> = names
            .take(question.records_max.min(RECORDS_MAX))
            .map(|name| RData::PTR(PTR(name)))
            .collect();
        let lookup = Lookup {
            table: self,
            question,
            apex: question.name.clone(),
            depth: question.name.iter().len(),
        };
        let wants_ptr = matches!(question.kind, RecordType::PTR | RecordType::ANY);
        Some(lookup.build_answer(Some(match wants_ptr {
            true => Records::new(names),
            false => Records::default(),
        })))
    }
}

/// Records of a name that exists.
#[derive(Default)]
struct Records {
    answers: Vec<RData>,
    additionals: Vec<Record>,
}

impl Records {
    fn new(answers: Vec<RData>) -> Self {
        Self {
            answers,
            additionals: Vec::new(),
        }
    }
}

/// A query and the domain it falls under.
struct Lookup<'t> {
    table: &'t Table,
    question: Question<'t>,
    /// The domain, in the question's case.
    apex: Name,
    /// Number of labels after that of the service.
    depth: usize,
}

impl Lookup<'_> {
    /// Builds the answer; `None` yields NXDOMAIN.
    fn build_answer(&self, found: Option<Records>) -> Answer {
        let code = match found {
            Some(_) => ResponseCode::NoError,
            None => ResponseCode::NXDomain,
        };
        let found = found.unwrap_or_default();
        let ttl = self.table.settings.ttl;
        let name = self.question.name;
        let record = |data| Record::from_rdata(name.clone(), ttl, data);
        let answers: Vec<Record> = found.answers.into_iter().map(record).collect();
        let authorities = match answers.is_empty() {
            // RFC 2308, section 3.
            true => vec![Record::from_rdata(self.apex.clone(), ttl, self.soa())],
            false => Vec::new(),
        };
        Answer {
            code,
            answers,
            authorities,
            additionals: found.additionals,
        }
    }

    /// Looks up a name under the domain `consul` without one of [`CONSUL_SUFFIXES`].
    fn consul_records(&self, labels: &[String], rng: &mut SmallRng) -> Option<Records> {
        if !self
            .apex
            .iter()
            .map(<[u8]>::to_ascii_lowercase)
            .eq([b"consul"])
        {
            return None;
        }
        CONSUL_SUFFIXES.iter().find_map(|suffix| {
            let (name, end) = labels.split_at(labels.len().checked_sub(suffix.len())?);
            let below = Lookup {
                apex: self.apex.clone(),
                depth: self.depth + suffix.len(),
                ..*self
            };
            match name {
                _ if end != *suffix => None,
                [] => Some(Records::default()),
                _ => below.records(name, rng),
            }
        })
    }

    /// Looks up a name by its labels under the domain, left to right.
    fn records(&self, labels: &[String], rng: &mut SmallRng) -> Option<Records> {
        let Some((last, rest)) = labels.split_last() else {
            return Some(self.apex_records());
        };
        if last == HOSTS
            && let [host] = rest
            && let Some(addresses) = self.table.hosts.get(host)
        {
            let found = addresses
                .iter()
                .filter_map(|address| self.address(*address));
            return Some(Records::new(found.collect()));
        }
        if last.starts_with('_') {
            return self.rfc_2782_records(last, rest, rng);
        }
        let Some(service) = self.table.service(last) else {
            let hosts_are_below = last == HOSTS && rest.is_empty() && !self.table.hosts.is_empty();
            return hosts_are_below.then(Records::default);
        };
        let base = self.question.name.trim_to(self.depth + 1).to_lowercase();
        // Labels with an underscore come first: `_http._tcp.v2.shop`.
        let marked = rest
            .iter()
            .take_while(|label| label.starts_with('_'))
            .count();
        let (marked, tags) = rest.split_at(marked);
        let (port, proto) = match marked {
            [] => (None, None),
            [proto] => (None, Some(protocol(proto)?)),
            [port, proto] => (Some(port[1..].to_owned()), Some(protocol(proto)?)),
            _ => return None,
        };
        let select = |tags| {
            service.select(Filter {
                port: port.clone(),
                proto,
                tags,
            })
        };
        // Several labels are several tags, or else one tag with dots.
        let selection = select(tags.to_vec()).or_else(|| {
            let (_, tag) = dns_labels(&tags.join("."))
                .into_iter()
                .next()
                .filter(|_| tags.len() > 1)?;
            select(vec![tag])
        })?;
        let has_records = marked.len() != 1;
        let is_port = !marked.is_empty();
        Some(match self.question.kind {
            _ if !has_records => Records::default(),
            RecordType::SRV => self.srv(service, &selection, &base, rng),
            _ if is_port => Records::default(),
            RecordType::A | RecordType::AAAA => self.addresses(service, &selection, rng),
            RecordType::TXT => self.txt(service, &selection),
            RecordType::ANY => Records::new(vec![minimal_any()]),
            _ => Records::default(),
        })
    }

    /// Answers `_shop._tcp` and `_shop._v2` directly under the domain.
    fn rfc_2782_records(&self, last: &str, rest: &[String], rng: &mut SmallRng) -> Option<Records> {
        let proto = protocol(last);
        let [service] = rest else {
            // `_tcp` exists if it has children. Resolvers query it on their way down (RFC 9156).
            let is_end = proto.is_some() && rest.is_empty() && !self.table.services.is_empty();
            return is_end.then(Records::default);
        };
        let label = service.strip_prefix('_')?;
        let service = self.table.service(label)?;
        let tags = proto.is_none().then(|| last[1..].to_owned());
        let selection = service.select(Filter {
            port: None,
            proto,
            tags: tags.into_iter().collect(),
        })?;
        let parent = self.question.name.trim_to(self.depth).to_lowercase();
        let base = parent.prepend_label(label.as_bytes()).ok()?;
        Some(match self.question.kind {
            RecordType::SRV => self.srv(service, &selection, &base, rng),
            RecordType::A | RecordType::AAAA if proto.is_none() => {
                self.addresses(service, &selection, rng)
            }
            _ => Records::default(),
        })
    }

    fn apex_records(&self) -> Records {
        Records::new(match self.question.kind {
            RecordType::SOA => vec![self.soa()],
            RecordType::NS => vec![RData::NS(NS(self.apex.clone()))],
            RecordType::A | RecordType::AAAA => {
                self.address(self.question.server).into_iter().collect()
            }
            RecordType::ANY => vec![minimal_any()],
            _ => Vec::new(),
        })
    }

    fn soa(&self) -> RData {
        let mailbox = self.apex.prepend_label(b"hostmaster".as_slice());
        let (refresh, retry, expire) = SOA_TIMES;
        // Serial numbers wrap around (RFC 1982).
        let serial = u32::try_from(self.table.revision & i64::from(u32::MAX)).unwrap_or(0);
        RData::SOA(SOA::new(
            self.apex.clone(),
            mailbox.unwrap_or_else(|_| self.apex.clone()),
            serial,
            refresh,
            retry,
            expire,
            self.table.settings.ttl,
        ))
    }

    /// The address as a record, if its family matches the query type.
    fn address(&self, address: IpAddr) -> Option<RData> {
        match (self.question.kind, address) {
            (RecordType::A, IpAddr::V4(v4)) => Some(RData::A(A(v4))),
            (RecordType::AAAA, IpAddr::V6(v6)) => Some(RData::AAAA(AAAA(v6))),
            _ => None,
        }
    }

    /// One record per address, even if several instances share it.
    fn addresses(&self, service: &Service, selection: &Selection, rng: &mut SmallRng) -> Records {
        let pool = selection.addresses(service, self.question.kind == RecordType::A);
        let drawn = pool.draw(self.records_max(), rng).into_iter();
        Records::new(drawn.filter_map(|ip| self.address(*ip)).collect())
    }

    /// One SRV record per instance, with the targets' addresses as additional records.
    fn srv(
        &self,
        service: &Service,
        selection: &Selection,
        base: &Name,
        rng: &mut SmallRng,
    ) -> Records {
        let drawn = selection.instances(service).draw(self.records_max(), rng);
        let mut found = Records::default();
        let ttl = self.table.settings.ttl;
        for member in drawn
            .into_iter()
            .filter_map(|label| service.members.get(label))
        {
            let instance = &member.instance;
            let Ok(target) = base.prepend_label(instance.label.as_bytes()) else {
                continue;
            };
            let short = |number: u32| u16::try_from(number).unwrap_or(u16::MAX);
            let (priority, weight) = (short(instance.priority), short(member.weight));
            let v4 = instance.v4.map(|ip| RData::A(A(ip)));
            let v6 = instance.v6.map(|ip| RData::AAAA(AAAA(ip)));
            let addresses = v4.into_iter().chain(v6);
            found
                .additionals
                .extend(addresses.map(|data| Record::from_rdata(target.clone(), ttl, data)));
            let data = SRV::new(priority, weight, instance.port, target);
            found.answers.push(RData::SRV(data));
        }
        found
    }

    /// The distinct values of the instances' `txt` attribute.
    fn txt(&self, service: &Service, selection: &Selection) -> Records {
        let texts = selection.texts(service).iter().take(self.records_max());
        // A text of over 64 KiB fits into no DNS message.
        let pieces = |text: &String| TXT::try_new(text.as_bytes().chunks(TEXT_BYTES_MAX)).ok();
        Records::new(texts.filter_map(pieces).map(RData::TXT).collect())
    }

    fn records_max(&self) -> usize {
        self.question.records_max.min(RECORDS_MAX)
    }
}

fn protocol(label: &str) -> Option<Proto> {
    match label {
        "_tcp" => Some(Proto::Tcp),
        "_udp" => Some(Proto::Udp),
        "_sctp" => Some(Proto::Sctp),
        _ => None,
    }
}

/// The minimal response to an ANY query (RFC 8482, section 4.2).
fn minimal_any() -> RData {
    RData::HINFO(HINFO::new("RFC8482".to_owned(), String::new()))
}

/// Prepends labels to a domain.
fn prepend_labels(labels: &[&str], domain: &Name) -> Option<Name> {
    let prepend = |name: Name, label: &&str| name.prepend_label(label.as_bytes()).ok();
    labels.iter().rev().try_fold(domain.clone(), prepend)
}

#[cfg(test)]
#[path = "lookup_tests.rs"]
mod tests;

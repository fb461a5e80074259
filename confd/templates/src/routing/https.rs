//! Pure: Gives each host its certificates and its answer to HTTP-01. In order of precedence, a host gets a certificate from
//! the template's variables, one from the folder or the store, a leaf of the local CA, or the stand-in. Templates see
//! only the names of files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::certificate::{self, CHALLENGE_KEY, Challenge, is_managed, is_private};
use catalog::hash::fnv_1a;
use catalog::route::{ANY_HOST, Tls, covers};
use catalog::table::Table;
use certs::choice::Index;
use certs::supply::Signed;
use certs::{Bundle, Supply};
use serde::Serialize;

use super::hosts::{self, Certificate, is_pattern};
use super::listing::{self, Choice, Format};
use super::{FixedRoute, Output, Route, SideFileKind};

/// The certificates that a template wants besides those of its variables.
#[derive(Debug, Clone, Copy)]
pub struct Setup<'a> {
    /// The folder for their files, next to the destination.
    pub folder: &'a str,
    /// `None` for a proxy without an HTTPS port, which only answers challenges.
    pub format: Option<Format>,
    pub supply: &'a Supply,
}

/// The files for the HTTPS port as a whole.
#[derive(Debug, Clone, Serialize)]
pub struct PortCertificates {
    /// For unknown names.
    pub(super) default: Vec<String>,
    /// See [`Format`].
    list: Option<String>,
}

/// What the supply and the status need to know of a render.
#[derive(Debug)]
pub struct Served {
    /// The certificates in use.
    pub ids: BTreeSet<String>,
    /// When the choice of certificates changes by itself, in Unix seconds.
    pub next_change: Option<i64>,
    pub summary: HttpsRead,
}

/// What a proxy serves over HTTPS.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpsRead {
    /// Whether it has the local CA.
    pub signs: bool,
    /// The hosts that have a certificate: true if the operator provided it, false for a local leaf or the stand-in.
    pub hosts: BTreeMap<String, bool>,
    /// One for each certificate from the folder or the store.
    pub expiries: Vec<Expiry>,
    /// The leaves that come from the folder, in PEM.
    pub files: Vec<String>,
}

/// The validity of a served certificate, in Unix seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiry {
    /// The first host that it serves.
    pub host: String,
    /// The kind of its key.
    pub key: &'static str,
    pub not_before: i64,
    pub not_after: i64,
}

pub struct Https<'a> {
    given: &'a [Certificate],
    setup: Option<Setup<'a>>,
    /// The certificates that some host may get.
    bundles: Vec<Arc<Bundle>>,
    /// The hosts that answer HTTP-01, and the account's thumbprint.
    challenge: Option<(BTreeSet<String>, String)>,
}

impl PortCertificates {
    pub(super) fn is_on(&self) -> bool {
        !self.default.is_empty() || self.list.is_some()
    }
}

impl<'a> Https<'a> {
    pub fn new(given: &'a [Certificate], setup: Option<Setup<'a>>) -> Self {
        Self {
            given,
            setup,
            bundles: Vec::new(),
            challenge: None,
        }
    }

    /// Takes the challenge and the certificates that the routes may need from the supply and from the store's `entries`.
    /// `admits` gets the name and fingerprint of each certificate, and refuses one that the proxy rejects.
    pub fn load(
        &mut self,
        entries: Option<Vec<(&str, &[u8])>>,
        table: &Table<'_>,
        fixed: &[FixedRoute],
        mut admits: impl FnMut(&str, u64) -> bool,
        output: &mut Output,
    ) {
        let Some(setup) = self.setup else { return };
        output.folder(setup.folder);
        let entries = entries.map(|all| {
            let all = all.into_iter();
            all.partition::<Vec<_>, _>(|(key, _)| *key == CHALLENGE_KEY)
        });
        let routes = table.routes.iter().map(|served| served.route);
        if let Some((_, value)) = entries.as_ref().and_then(|(found, _)| found.first()) {
            let further = setup.supply.private_domains();
            self.challenge = Challenge::from_json(value).map(|one| {
                let managed = routes
                    .clone()
                    .filter(|route| is_managed(route, further, &one.domains));
                // A CA validates a wildcard only through DNS.
                let hosts = managed.map(|route| route.host.clone());
                (
                    hosts.filter(|host| !is_pattern(host)).collect(),
                    one.thumbprint,
                )
            });
            if self.challenge.is_none() {
                output.note(format!("{CHALLENGE_KEY} left out: its value is damaged"));
            }
        }
        if setup.format.is_none() {
            return;
        }
        let stored = entries.as_ref().map(|(_, stored)| &stored[..]);
        let stock = setup.supply.stock(stored);
        for fault in stock.faults {
            output.note(fault);
        }
        let fixed = fixed.iter().map(|route| &*route.host);
        let hosts = BTreeSet::from_iter(routes.map(|route| &*route.host).chain(fixed));
        let is_wanted = name_filter(&hosts);
        for slot in stock.slots {
            if slot.current.leaf.names.iter().any(|name| is_wanted(name)) {
                let bundle = match admits(&slot.name, fnv_1a(slot.current.id.bytes())) {
                    true => Some(slot.current),
                    false => slot.previous,
                };
                self.bundles.extend(bundle);
            }
        }
    }

    /// Sets the routes' fields, and has the files written.
    pub(super) fn apply(
        &self,
        all: &mut Vec<Route>,
        per_host: bool,
        output: &mut Output,
    ) -> (PortCertificates, Option<Served>) {
        let port = self.setup.and_then(|setup| Some((setup, setup.format?)));
        let now = port.map_or(0, |(setup, _)| setup.supply.now());
        let index = Index::new(self.bundles.iter().map(|bundle| &**bundle));
        let choose = |host: &str| match hosts::certificate_for(host, self.given) {
            Some(file) => Choice::Given(file),
            None => Choice::Issued(index.choose(host, now)),
        };
        let mut names = BTreeSet::from_iter(all.iter().map(|route| route.host.clone()));
        let further = self.names_below_patterns(&names, port.is_some());
        if per_host {
            hosts::add_certified_hosts(all, &further, |host| choose(host).is_real());
        }
        names.extend(further);
        let mut choices = BTreeMap::from_iter(names.iter().map(|host| (&**host, choose(host))));
        let signed = port.and_then(|(setup, _)| sign(output, setup.supply, &choices, now));
        if let Some(signed) = &signed {
            add_own(&mut choices, signed, all);
        }
        let folder = self.setup.map_or("", |setup| setup.folder);
        self.set_fields(all, &choices, folder);
        if let Some(setup) = self.setup {
            note_uncertified(output, all, setup);
        }
        let default = match self.given.first() {
            Some(first) => Some(Choice::Given(&first.file)),
            None => most_used(&choices),
        };
        let default_files = default.as_ref().map(|one| one.real_files(folder));
        let (mut list, mut served) = (None, None);
        if let Some((_, format)) = port {
            if signed.is_none() && default.is_none() {
                output.note("HTTPS is off: there is no certificate, and no --sealing-key".into());
            }
            let stand_in = signed.as_ref().map(|signed| &*signed.stand_in);
            let files = listing::files(format, folder, &choices, default.as_ref(), stand_in);
            output.folder(folder).extend(files.bundles);
            for route in all {
                route.own_certificate_file = files.leaves.get(&route.host).cloned();
            }
            let kind = SideFileKind::CertificateList;
            list = files.list.map(|text| output.add_file(folder, kind, text));
            let bundles = choices.values().flat_map(Choice::bundles);
            served = Some(Served {
                ids: bundles.map(|one| one.id.clone()).collect(),
                next_change: index.next_change(now),
                summary: summary(&choices, signed.is_some()),
            });
        }
        let default = default_files.unwrap_or_default();
        (PortCertificates { default, list }, served)
    }

    /// The names that have a certificate of their own, and that only a wildcard route serves.
    fn names_below_patterns(&self, hosts: &BTreeSet<String>, has_port: bool) -> BTreeSet<String> {
        let patterns = Vec::from_iter(hosts.iter().filter(|host| is_pattern(host)));
        let given = self.given.iter().flat_map(|one| &one.names);
        let issued = self.bundles.iter().flat_map(|one| &one.leaf.names);
        let names = given.chain(issued).map(String::as_str);
        let names = names.chain(has_port.then_some("localhost"));
        names
            .filter(|name| patterns.iter().any(|pattern| covers(pattern, name)))
            .filter(|name| listing::is_plain(name) && !hosts.contains(*name))
            .map(str::to_owned)
            .collect()
    }

    fn set_fields(&self, all: &mut [Route], choices: &BTreeMap<&str, Choice<'_>>, folder: &str) {
        for route in all {
            let Some((&host, choice)) = choices.get_key_value(route.host.as_str()) else {
                continue;
            };
            route.certificates = choice.real_files(folder);
            route.certificate = route.certificates.first().cloned();
            route.own_certificate = matches!(choice, Choice::Own(_));
            if is_pattern(host) && choice.is_real() {
                let deeper = choices.iter().filter(|(name, choice)| {
                    covers(host, name) && !certificate::covers(host, name) && choice.is_real()
                });
                let names = deeper.map(|(name, _)| *name);
                route.certified = names.chain([host]).map(str::to_owned).collect();
            }
            if let Some((hosts, thumbprint)) = &self.challenge
                && hosts.contains(host)
            {
                route.thumbprint = Some(thumbprint.clone());
            }
        }
    }
}

/// Names the hosts that require TLS, and that neither have a certificate nor get one by ACME.
fn note_uncertified(output: &mut Output, all: &[Route], setup: Setup<'_>) {
    let is_local =
        |host| setup.format.is_some() && is_private(host, setup.supply.private_domains());
    let bare = all.iter().filter(|route| {
        route.tls == Tls::Required
            && route.certificate.is_none()
            && route.thumbprint.is_none()
            && !is_local(route.host.as_str())
    });
    for host in BTreeSet::from_iter(bare.map(|route| route.host.as_str())) {
        output.note(format!(
            "{host} requires TLS and has no certificate; {}",
            certificate::NO_CERTIFICATE_HINT
        ));
    }
}

/// Whether a certificate with a name may serve one of the hosts, or a name below one of their patterns.
fn name_filter<'a>(hosts: &'a BTreeSet<&'a str>) -> impl Fn(&str) -> bool + 'a {
    let parents = hosts.iter().filter_map(|host| host.split_once('.'));
    let parents = BTreeSet::from_iter(parents.map(|(_, parent)| parent));
    let patterns = Vec::from_iter(hosts.iter().filter(|host| is_pattern(host)));
    move |name| {
        hosts.contains(name)
            || name
                .strip_prefix("*.")
                .is_some_and(|parent| parents.contains(parent))
            || patterns.iter().any(|pattern| covers(pattern, name))
    }
}

/// Signs leaves for the private hosts that have no certificate.
fn sign(
    output: &mut Output,
    supply: &Supply,
    choices: &BTreeMap<&str, Choice<'_>>,
    now: i64,
) -> Option<Signed> {
    let bare = choices.iter().filter(|(_, choice)| !choice.is_real());
    let names = bare
        .map(|(host, _)| *host)
        .filter(|host| listing::is_plain(host) && is_private(host, supply.private_domains()));
    let signed = supply.sign(&Vec::from_iter(names), now)?;
    signed.map_err(|error| output.note(error.to_string())).ok()
}

/// Gives private hosts their leaves, and the other hosts that require TLS the stand-in.
fn add_own<'a>(choices: &mut BTreeMap<&str, Choice<'a>>, signed: &'a Signed, all: &[Route]) {
    let required = all.iter().filter(|route| route.tls == Tls::Required);
    let required = required.map(|route| (route.host.as_str(), &*signed.stand_in));
    let leaves = signed.leaves.iter().flat_map(|leaf| {
        let names = leaf.leaf.names.iter();
        names.map(move |name| (name.as_str(), &**leaf))
    });
    for (host, bundle) in required.chain(leaves).filter(|(host, _)| *host != ANY_HOST) {
        if let Some(choice) = choices.get_mut(host).filter(|choice| !choice.is_real()) {
            *choice = Choice::Own(bundle);
        }
    }
}

/// The certificates that most hosts have. As the default, nginx loads them once instead of once for each host.
fn most_used<'a>(choices: &BTreeMap<&str, Choice<'a>>) -> Option<Choice<'a>> {
    let mut counts = BTreeMap::new();
    for choice in choices.values().filter(|choice| choice.is_real()) {
        let ids = Vec::from_iter(choice.bundles().iter().map(|one| &one.id));
        counts.entry(ids).or_insert((0, choice)).0 += 1;
    }
    let most = counts.into_values().max_by_key(|(count, _)| *count);
    most.map(|(_, choice)| choice.clone())
}

fn summary(choices: &BTreeMap<&str, Choice<'_>>, signs: bool) -> HttpsRead {
    let mut read = HttpsRead {
        signs,
        ..HttpsRead::default()
    };
    let mut seen = BTreeSet::new();
    for (host, choice) in choices {
        if choice.is_real() || matches!(choice, Choice::Own(_)) {
            read.hosts.insert((*host).to_owned(), choice.is_real());
        }
        for bundle in choice.bundles().iter().filter(|_| choice.is_real()) {
            if seen.insert(&bundle.id) {
                if !bundle.origin.starts_with(certificate::PREFIX) {
                    read.files.push(bundle.leaf.to_pem());
                }
                read.expiries.push(Expiry {
                    host: (*host).to_owned(),
                    key: bundle.leaf.key_kind.name(),
                    not_before: bundle.leaf.not_before,
                    not_after: bundle.leaf.not_after,
                });
            }
        }
    }
    read
}

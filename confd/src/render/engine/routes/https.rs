//! Pure: Gives each host its certificates and its answer to HTTP-01. In order of precedence, a host gets a certificate from
//! the template's variables, one from the folder or the store, a leaf of the local CA, or the stand-in. Templates see
//! only the names of files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::certificate::{self, CHALLENGE_KEY, Challenge, is_managed, is_private};
use catalog::hash::fnv_1a;
use catalog::route::{ANY_HOST, Table, covers};
use certs::choice::Index;
use certs::supply::Signed;
use certs::{Bundle, Supply};
use serde_json::{Value, json};

use super::hosts::{self, Certificate, is_pattern};
use super::listing::{self, Choice, Format};
use super::{Selection, TemplateRoute, add_side_file};
use crate::render::left_out;
use crate::render::reads::{Expiry, HttpsRead, SideFileKind};
use crate::render::tree::Reader;

/// The certificates that a template wants besides those of its variables.
#[derive(Debug, Clone, Copy)]
pub(in super::super) struct Setup<'a> {
    /// The folder for their files, next to the destination.
    pub(in super::super) folder: &'a str,
    /// `None` for a proxy without an HTTPS port, which only answers challenges.
    pub(in super::super) format: Option<Format>,
    pub(in super::super) supply: &'a Supply,
}

#[derive(Default)]
pub(super) struct Https<'a> {
    given: &'a [Certificate],
    setup: Option<Setup<'a>>,
    /// The certificates that some host may get.
    bundles: Vec<Arc<Bundle>>,
    /// The hosts that answer HTTP-01, and the account's thumbprint.
    challenge: Option<(BTreeSet<String>, String)>,
}

impl<'a> Https<'a> {
    /// `table` must still have the routes that are left out, so that every render of a search suspects the same
    /// certificates.
    pub(super) fn read(reader: &mut Reader, selection: Selection<'a>, table: &Table<'_>) -> Self {
        let mut https = Self {
            given: selection.certificates,
            setup: selection.https,
            ..Self::default()
        };
        let Some(setup) = selection.https else {
            return https;
        };
        reader.side_files(setup.folder);
        let entries = reader.served_certificates(setup.format.is_some());
        let entries = entries.as_ref().map(|all| {
            let all = all.iter().map(|one| (&*one.key, &*one.value));
            all.partition::<Vec<_>, _>(|(key, _)| *key == CHALLENGE_KEY)
        });
        let routes = table.routes.iter().map(|served| served.route);
        if let Some((_, value)) = entries.as_ref().and_then(|(found, _)| found.first()) {
            let further = setup.supply.private_domains();
            https.challenge = Challenge::from_json(value).map(|one| {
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
            if https.challenge.is_none() {
                reader.note(format!("{CHALLENGE_KEY} left out: its value is damaged"));
            }
        }
        if setup.format.is_none() {
            return https;
        }
        let stored = entries.as_ref().map(|(_, stored)| &stored[..]);
        let stock = setup.supply.stock(stored);
        for fault in stock.faults {
            reader.note(fault);
        }
        let fixed = selection.fixed.iter().map(|route| &*route.host);
        let hosts = BTreeSet::from_iter(routes.map(|route| &*route.host).chain(fixed));
        let is_wanted = name_filter(&hosts);
        for slot in stock.slots {
            if slot.current.leaf.names.iter().any(|name| is_wanted(name)) {
                let name = format!("{}{}", left_out::CERTIFICATE, slot.name);
                let bundle = match reader.admits(name, fnv_1a(slot.current.id.bytes())) {
                    true => Some(slot.current),
                    false => slot.previous,
                };
                https.bundles.extend(bundle);
            }
        }
        https
    }

    /// Sets the routes' fields, and has the files written. Returns the value of `route_certificates()`.
    pub(super) fn apply(
        &self,
        reader: &mut Reader,
        all: &mut Vec<TemplateRoute>,
        per_host: bool,
    ) -> Value {
        let port = self.setup.and_then(|setup| Some((setup, setup.format?)));
        let now = port.map_or(0, |(setup, _)| setup.supply.now());
        let index = Index::new(self.bundles.iter().map(|bundle| &**bundle));
        let choose = |host: &str| match hosts::certificate_for(host, self.given) {
            Some(file) => Choice::Given(file),
            None => Choice::Issued(index.choose(host, now)),
        };
        let mut names = BTreeSet::from_iter(all.iter().map(|route| route.text("host").to_owned()));
        let further = self.names_below_patterns(&names, port.is_some());
        if per_host {
            hosts::add_certified_hosts(all, &further, |host| choose(host).is_real());
        }
        names.extend(further);
        let mut choices = BTreeMap::from_iter(names.iter().map(|host| (&**host, choose(host))));
        let signed = port.and_then(|(setup, _)| sign(reader, setup.supply, &choices, now));
        if let Some(signed) = &signed {
            add_own(&mut choices, signed, all);
        }
        let folder = self.setup.map_or("", |setup| setup.folder);
        self.set_fields(all, &choices, folder);
        if let Some(setup) = self.setup {
            note_uncertified(reader, all, setup);
        }
        let default = match self.given.first() {
            Some(first) => Some(Choice::Given(&first.file)),
            None => most_used(&choices),
        };
        let default_files = default.as_ref().map(|one| one.real_files(folder));
        let mut list = None;
        if let Some((setup, format)) = port {
            if signed.is_none() && default.is_none() {
                reader.note("HTTPS is off: there is no certificate, and no --sealing-key".into());
            }
            let stand_in = signed.as_ref().map(|signed| &*signed.stand_in);
            let files = listing::files(format, folder, &choices, default.as_ref(), stand_in);
            reader.side_files(folder).extend(files.bundles);
            let kind = SideFileKind::CertificateList;
            list = files
                .list
                .map(|text| add_side_file(reader, folder, kind, text));
            let served = choices.values().flat_map(Choice::bundles);
            setup
                .supply
                .set_served(served.map(|one| one.id.clone()).collect());
            if let Some(time) = index.next_change(now) {
                setup.supply.expect_change(time);
            }
            reader.record_https(summary(&choices, signed.is_some()));
        }
        json!({"default": default_files.unwrap_or_default(), "list": list})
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

    fn set_fields(
        &self,
        all: &mut [TemplateRoute],
        choices: &BTreeMap<&str, Choice<'_>>,
        folder: &str,
    ) {
        for route in all {
            let Some((&host, choice)) = choices.get_key_value(route.text("host")) else {
                continue;
            };
            let files = choice.real_files(folder);
            route.fields["certificate"] = json!(files.first());
            route.fields["certificates"] = json!(files);
            route.fields["own_certificate"] = matches!(choice, Choice::Own(_)).into();
            if is_pattern(host) && choice.is_real() {
                let deeper = choices.iter().filter(|(name, choice)| {
                    covers(host, name) && !certificate::covers(host, name) && choice.is_real()
                });
                let names = deeper.map(|(name, _)| *name);
                route.fields["certified"] = json!(Vec::from_iter(names.chain([host])));
            }
            if let Some((hosts, thumbprint)) = &self.challenge
                && hosts.contains(host)
            {
                route.fields["thumbprint"] = thumbprint.as_str().into();
            }
        }
    }
}

/// Names the hosts that require TLS, and that neither have a certificate nor get one by ACME.
fn note_uncertified(reader: &mut Reader, all: &[TemplateRoute], setup: Setup<'_>) {
    let is_local =
        |host| setup.format.is_some() && is_private(host, setup.supply.private_domains());
    let bare = all.iter().filter(|route| {
        let fields = &route.fields;
        fields["tls"] == "required"
            && fields["certificate"].is_null()
            && fields["thumbprint"].is_null()
            && !is_local(route.text("host"))
    });
    for host in BTreeSet::from_iter(bare.map(|route| route.text("host"))) {
        reader.note(format!(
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
    reader: &mut Reader,
    supply: &Supply,
    choices: &BTreeMap<&str, Choice<'_>>,
    now: i64,
) -> Option<Signed> {
    let bare = choices.iter().filter(|(_, choice)| !choice.is_real());
    let names = bare
        .map(|(host, _)| *host)
        .filter(|host| listing::is_plain(host) && is_private(host, supply.private_domains()));
    let signed = supply.sign(&Vec::from_iter(names), now)?;
    signed.map_err(|error| reader.note(error.to_string())).ok()
}

/// Gives private hosts their leaves, and the other hosts that require TLS the stand-in.
fn add_own<'a>(
    choices: &mut BTreeMap<&str, Choice<'a>>,
    signed: &'a Signed,
    all: &[TemplateRoute],
) {
    let required = all.iter().filter(|route| route.fields["tls"] == "required");
    let required = required.map(|route| (route.text("host"), &*signed.stand_in));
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

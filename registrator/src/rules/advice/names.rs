//! Warnings about names: a setting that is misspelt or in the wrong place,
//! and a service that gets another name than its owner expects.

use std::collections::BTreeSet;

use catalog::merged;
use catalog::record::{Record, WEIGHT_DEFAULT};

use super::{Subject, listed};
use crate::rules::scheme::spelling::is_typo;
use crate::rules::scheme::{CONTAINER_LABELS, PORT_LABELS, PREFIX};

const QUOTES: [char; 2] = ['"', '\''];

pub(super) fn warnings(subject: &Subject<'_>) -> Vec<String> {
    let container = subject.container;
    let labels = container.labels.keys().map(|key| ("label", key.as_str()));
    let variables = container.env.iter().filter_map(|pair| pair.split_once('='));
    // muster reads MUSTER_* variables of its own.
    let variables = variables.filter(|_| !container.setup.is_muster);
    let settings = labels.chain(variables.map(|(name, _)| ("variable", name)));
    let mut found: Vec<String> = settings
        .filter_map(|(kind, key)| unread(subject, kind, key))
        .collect();
    found.extend(service_port(subject));
    found.extend(port_suffix(subject));
    for (_, record) in subject.registered() {
        found.extend(stray_characters(record));
        found.extend(similar_service(subject, record));
        found.extend(shared_service(subject, record));
    }
    found
}

/// A label or variable that resembles a setting which the container lacks.
fn unread(subject: &Subject<'_>, kind: &str, key: &str) -> Option<String> {
    let container = subject.container;
    let bare = key.trim_matches(|c: char| QUOTES.contains(&c) || c.is_whitespace());
    let (prefix, rest) = bare.split_once(['.', '_', '-'])?;
    // Nearly all settings end here, without an allocation.
    if !(5..=8).contains(&prefix.len()) || (kind == "label" && key.starts_with(PREFIX)) {
        return None;
    }
    let (prefix, rest) = (prefix.to_ascii_lowercase(), rest.to_ascii_lowercase());
    // `Scheme` reports the labels.
    if prefix == "muster" && kind == "variable" {
        let rest = rest.replace('_', ".");
        let is_known = CONTAINER_LABELS
            .iter()
            .chain(&PORT_LABELS)
            .any(|known| *known == rest)
            || ["check.", "route.", "ports.", "meta."]
                .iter()
                .any(|group| rest.starts_with(group));
        let wanted = format!("{PREFIX}{rest}");
        return (is_known && !container.labels.contains_key(&wanted))
            .then(|| format!("the {kind} {key} is not read; set the label {wanted} instead"));
    }
    let is_named = container.labels.contains_key("muster.name")
        || subject.labels.named_ports().next().is_some()
        || subject.general_settings().name.is_some();
    let has_prefix = key.starts_with("SERVICE_");
    let wanted = match rest.split_once('_') {
        Some(("name", port)) if has_prefix && port.parse::<u16>().is_ok() => {
            format!("SERVICE_{port}_NAME")
        }
        _ if is_named => return None,
        Some((port, word))
            if has_prefix && port.parse::<u16>().is_ok() && is_typo(word, "name") =>
        {
            format!("SERVICE_{port}_NAME")
        }
        None if has_prefix && rest.starts_with('n') && is_typo(&rest, "name") => {
            "SERVICE_NAME".to_owned()
        }
        None if rest == "name"
            && !has_prefix
            && (prefix == "service" || is_typo(&prefix, "service")) =>
        {
            "SERVICE_NAME".to_owned()
        }
        _ => return None,
    };
    Some(format!(
        "the {kind} {key} does not name the service; did you mean {wanted}?"
    ))
}

/// `SERVICE_PORT` is an attribute like any other.
fn service_port(subject: &Subject<'_>) -> Option<String> {
    let wanted: u16 = subject
        .general_settings()
        .attributes
        .get("port")?
        .parse()
        .ok()?;
    let mut registered = subject.registered();
    let is_honoured = subject.scheme.ports().next().is_some()
        || registered.any(|(port, record)| port.number == wanted || record.port == wanted);
    (!is_honoured && subject.general_settings().name.is_some()).then(|| {
        format!("SERVICE_PORT={wanted} does not select a port; set the label muster.port={wanted}")
    })
}

/// With several ports, no service has the name in `SERVICE_NAME`. A route needs no name.
fn port_suffix(subject: &Subject<'_>) -> Option<String> {
    let name = subject.general_settings().name?;
    let mut suffixed = BTreeSet::new();
    for (port, record) in subject.registered() {
        if record.name.ends_with(&name) || !record.routes.is_empty() {
            return None;
        }
        if record.name.ends_with(&format!("{name}-{}", port.number)) {
            suffixed.insert(&record.name);
        }
    }
    (!suffixed.is_empty()).then(|| {
        format!(
            "it has several ports, so SERVICE_NAME registers {} and no service {name}; name a port with \
             SERVICE_<port>_NAME={name}, or select it with the label muster.port",
            listed(suffixed)
        )
    })
}

/// Compose's list form and `--env-file` keep the quotes around a value.
fn stray_characters(record: &Record) -> Option<String> {
    let name = &record.name;
    if name.contains(QUOTES) {
        return Some(format!(
            "the quotes are part of its service's name, {name}; remove them from muster.name or SERVICE_NAME"
        ));
    }
    if let Some(stray) = name
        .chars()
        .find(|c| c.is_whitespace() || "$,:=".contains(*c))
    {
        return Some(format!(
            "the name of its service, {name:?}, contains {stray:?}; give muster.name or SERVICE_NAME one name of letters, \
             digits and dashes"
        ));
    }
    let tag = record.tags.iter().find(|tag| tag.starts_with(QUOTES))?;
    Some(format!(
        "the quote is part of its tag {tag}; remove the quotes from muster.tags or SERVICE_TAGS"
    ))
}

fn container_name(record: &Record) -> &str {
    (record.container.as_ref()).map_or(&record.id, |container| &container.name)
}

/// `Web` beside `web`, or `my_web` beside `my-web`.
fn similar_service(subject: &Subject<'_>, record: &Record) -> Option<String> {
    let mut others = subject.surroundings.namesakes(record).iter();
    let other = others.find(|other| other.name != record.name)?;
    Some(format!(
        "its service {} and the service {} of container {} are two services; if you meant one, spell muster.name or \
         SERVICE_NAME alike",
        record.name,
        other.name,
        container_name(other)
    ))
}

/// The image without its registry, tag and digest.
fn image_name(record: &Record) -> Option<&str> {
    let image = &record.container.as_ref()?.image;
    let name = image
        .split('@')
        .next()?
        .rsplit('/')
        .next()?
        .split(':')
        .next()?;
    // An image that is given by its id has no name.
    (name != "sha256" && !name.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(name)
}

/// Unrelated containers in one service, because a label was copied. A name that only an image gives has one owner.
fn shared_service(subject: &Subject<'_>, record: &Record) -> Option<String> {
    let records = subject.surroundings.namesakes(record).iter();
    let mut same = records.filter(|other| other.name == record.name);
    if merged::unnamed_in(record).is_some() {
        return None;
    }
    // A weight or a priority shows that the instances are meant to differ.
    let is_ranked = |other: &Record| {
        other.weight != WEIGHT_DEFAULT
            || record.weight != WEIGHT_DEFAULT
            || other.priority != record.priority
    };
    let own = image_name(record)?;
    let other = same
        .find(|other| !is_ranked(other) && image_name(other).is_some_and(|image| image != own))?;
    Some(format!(
        "container {} runs another image, {}, in the same service {}, so both get its requests; if they are different \
         programs, give each its own muster.name or SERVICE_NAME",
        container_name(other),
        image_name(other)?,
        record.name
    ))
}

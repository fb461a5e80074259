//! The kinds of values that settings about secrets have: switches, quantities, addresses, paths and well-known words.
//! `names.rs` decides under which names each kind is harmless.

use std::net::{IpAddr, SocketAddr};

const SWITCHES: &str = "true false yes no on off none null nil enabled disabled enable disable";
/// Each could be a poor password, so they count only under other names.
const MODES: &str = "all always any auto bearer default empty generate generated include never omit optional random required same-origin \
                     unlimited unset";
/// The beginnings of the names of algorithms and of ways to log in.
const METHODS: &str = "aes anonymous argon2 authelia authentik bcrypt caching_sha2 certificate cram-md5 ecdsa ed25519 es256 external \
                       forward hs256 hs384 hs512 htpasswd internal kerberos keycloak md5 mysql_native negotiate oauth pbkdf2 rbac \
                       rs256 rs384 rs512 rsa scram-sha scrypt sha-256 sha-512 sha1 sha256 sha512 yescrypt";
const UNITS: &str = "% ns us ms s sec second m min minute h hr hour d day w week month y year b byte bit k kb kib ki mb mib mi g gb gib gi t tb";
/// The first words of licences' names.
const LICENCES: &str = "agpl apache artistic bsd bsl busl cc cddl elastic epl eupl gfdl gnu gpl lgpl mit mozilla mpl ofl python sspl \
                        zlib";
const FOLDERS: &str =
    "app certs config data etc home keys mnt opt root run secrets srv ssl tls tmp usr var vault";
/// With one of these, `NAME:NUMBER` is an address and not a login.
const PORTS: [u16; 12] = [
    80, 389, 443, 636, 3000, 4180, 5000, 8000, 8080, 8443, 9000, 9091,
];
/// The beginnings of certificates, public keys, and the keys that Stripe and Mapbox issue for web pages.
const PUBLIC_FORMS: &[&str] = &[
    "-----BEGIN CERTIFICATE",
    "-----BEGIN PUBLIC KEY",
    "ssh-ed25519 ",
    "ssh-rsa ",
    "ecdsa-sha2-",
    "pk_live_",
    "pk_test_",
    "pk.eyJ",
];
/// Nine digits hold the milliseconds of a week. A longer number may be a key.
const DIGITS_MAX: usize = 9;

/// Whether a list of words with spaces between them has this one.
pub(super) fn lists(list: &str, word: &str) -> bool {
    list.split(' ')
        .any(|listed| listed.eq_ignore_ascii_case(word))
}

/// Whether the value is no secret under any name.
pub(super) fn is_never_secret(value: &str) -> bool {
    value.is_empty()
        || lists(SWITCHES, value)
        || is_placeholder(value)
        || is_file(value)
        || has_public_form(value)
        || value.split([',', ' ']).all(is_ip_address_or_empty)
}

/// `${DB_PASSWORD}`, which the reader of the file replaces.
pub(super) fn is_placeholder(value: &str) -> bool {
    let name = value
        .strip_prefix("${")
        .and_then(|rest| rest.strip_suffix('}'));
    name.is_some_and(|name| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'))
}

pub(super) fn has_public_form(value: &str) -> bool {
    PUBLIC_FORMS.iter().any(|form| value.starts_with(form))
}

pub(super) fn is_mode(value: &str) -> bool {
    lists(MODES, value)
}

/// `bcrypt`, `argon2id` or `scram-sha-256`, but not `password123`.
pub(super) fn is_method(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    let mut rests = METHODS.split(' ').filter_map(|one| value.strip_prefix(one));
    rests.any(|rest| {
        let is_variant = |word: &str| {
            lists(
                "1 2 128 256 512 2048 4096 i d id auth cbc gcm password proxy sha256",
                word,
            )
        };
        (rest.split(['-', '_'])).all(|word| word.is_empty() || is_variant(word))
    })
}

/// The length of a number that has nothing but digits.
pub(super) fn digits(value: &str) -> Option<usize> {
    let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then_some(value.len())
}

/// `4096`, `-1`, `0.5`, `256mb`, `1h30m` or `7 days`.
pub(super) fn is_quantity(value: &str) -> bool {
    let value = value.strip_prefix('-').unwrap_or(value);
    let is_unit = |unit: &str| {
        ["", ".", "_", ","].contains(&unit)
            || lists(UNITS, unit)
            || unit.strip_suffix('s').is_some_and(|one| lists(UNITS, one))
    };
    let units = value.split(|char: char| char.is_ascii_digit());
    value.starts_with(|char: char| char.is_ascii_digit())
        && value.bytes().filter(u8::is_ascii_digit).count() <= DIGITS_MAX
        && units.map(str::trim).all(is_unit)
}

pub(super) fn has_digit(value: &str) -> bool {
    value.bytes().any(|byte| byte.is_ascii_digit())
}

fn is_ip_address_or_empty(value: &str) -> bool {
    let address = match value.split_once('/') {
        Some((address, bits)) if bits.parse::<u8>().is_ok() => address,
        _ => value,
    };
    value.is_empty() || address.parse::<IpAddr>().is_ok() || value.parse::<SocketAddr>().is_ok()
}

/// `forms.rs` finds the credentials in a URL.
pub(super) fn is_url(value: &str) -> bool {
    value.split_once("://").is_some_and(|(scheme, _)| {
        let is_part = |char: char| char.is_ascii_lowercase() || "+3".contains(char);
        !scheme.is_empty() && scheme.chars().all(is_part)
    })
}

/// `auth.example.com:7000` or `sso:8080`, but not `ann:1234`.
pub(super) fn is_host_and_port(value: &str) -> bool {
    value.split_once(':').is_some_and(|(host, port)| {
        let is_domain = host == "localhost" || (host.contains('.') && !host.contains('@'));
        (port.parse()).is_ok_and(|port| is_domain || PORTS.contains(&port))
    })
}

/// A path on a disk or in a URL. Base64 may begin with a slash too, but has capitals.
pub(super) fn is_path(value: &str) -> bool {
    let is_part = |char| matches!(char, 'a'..='z' | '0'..='9' | '/' | '.' | '_' | '-' | '~');
    value.trim_start_matches(['.', '~']).starts_with('/') && value.chars().all(is_part)
}

fn is_file(value: &str) -> bool {
    let folder = value
        .strip_prefix('/')
        .and_then(|rest| rest.split_once('/'));
    (value.contains('/') && has_extension(value))
        || folder.is_some_and(|(folder, _)| lists(FOLDERS, folder))
}

/// `server.key`, but not `my.secret.key`.
pub(super) fn is_file_name(value: &str) -> bool {
    has_extension(value) && value.matches('.').count() == 1
}

fn has_extension(value: &str) -> bool {
    (value.rsplit_once('.')).is_some_and(|(_, extension)| lists("json key pem", extension))
}

/// `id`, `tenant_id` or nginx's `$binary_remote_addr`: the key by which a program sorts or finds things.
pub(super) fn is_field(value: &str) -> bool {
    let is_part = |char| matches!(char, 'a'..='z' | '_' | '.' | '$');
    let last = value.rsplit(['_', '.']).next().unwrap_or_default();
    value.chars().all(is_part)
        && (lists("id uuid name email slug at timestamp", last)
            || (value.starts_with('$') && value.contains('_')))
}

/// `MIT`, `Apache-2.0` or `All rights reserved`, but not `AB-12` or `ABCD-EFGH-IJKL`.
pub(super) fn is_licence(value: &str) -> bool {
    let mut words = value.split(|char: char| !char.is_ascii_alphabetic());
    let first = words.find(|word| !word.is_empty()).unwrap_or_default();
    let is_known = lists(LICENCES, first.strip_suffix('v').unwrap_or(first));
    is_known || (!has_digit(value) && value.matches('-').count() < 2)
}

//! The `--acme` flags, and the orderer's configuration.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::Duration;

use agent::Failure;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use catalog::certificate::is_public;
use catalog::route::{ANY_HOST, Route};
use certs::SealingKey;
use instant_acme::{ExternalAccountKey, LetsEncrypt};
use store_client::connect;

use crate::cloudflare::Cloudflare;
use crate::dns::Provider;
use crate::https::Https;

/// The usual providers reach all their name servers in a few seconds.
const DNS_WAIT_DEFAULT: Duration = Duration::from_secs(30);
/// Let's Encrypt refuses contact addresses in these domains, and in those that are not public.
const EXAMPLE_DOMAINS: [&str; 3] = ["example.com", "example.net", "example.org"];

/// Flags for certificates from a public CA.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(skip)]
pub struct Args {
    /// Order and renew certificates for the routes' public names, with this contact address; agrees to the CA's terms
    #[arg(long, value_name = "EMAIL", env = "MUSTER_ACME")]
    acme: Option<String>,
    /// The CA's directory URL, or staging for Let's Encrypt's test CA [default: Let's Encrypt]
    #[arg(long, value_name = "URL", env = "MUSTER_ACME_DIRECTORY")]
    acme_directory: Option<String>,
    /// CA certificates that verify the ACME server [default: the system's]
    #[arg(long, value_name = "FILE", env = "MUSTER_ACME_CA")]
    acme_ca: Option<PathBuf>,
    /// Also order the names in these domains, such as corp,lan,internal; for a CA of your own
    #[arg(long, value_name = "DOMAINS", env = "MUSTER_ACME_DOMAINS")]
    acme_domains: Option<String>,
    /// External account binding, for CAs that require it
    #[arg(
        long,
        value_name = "KEY_ID:HMAC_KEY",
        env = "MUSTER_ACME_EAB",
        hide_env_values = true
    )]
    acme_eab: Option<String>,
    /// The CA's certificate profile, such as shortlived
    #[arg(long, value_name = "NAME", env = "MUSTER_ACME_PROFILE")]
    acme_profile: Option<String>,
    /// Validate by DNS, which wildcards need: cloudflare, or the path of a command that takes present or cleanup, a
    /// record's name and its value
    #[arg(long, value_name = "PROVIDER", env = "MUSTER_ACME_DNS")]
    acme_dns: Option<String>,
    /// How long a TXT record takes to reach all name servers [default: 30s]
    #[arg(long, value_name = "TIME", env = "MUSTER_ACME_DNS_WAIT")]
    acme_dns_wait: Option<String>,
}

/// The validated flags.
pub struct Options {
    pub(crate) email: String,
    pub(crate) directory: String,
    pub(crate) ca_file: Option<PathBuf>,
    /// Domains that the CA serves although they are not public.
    pub(crate) domains: Vec<String>,
    pub(crate) binding: Option<ExternalAccountKey>,
    pub(crate) profile: Option<String>,
    pub(crate) dns: Option<Provider>,
    pub(crate) dns_wait: Duration,
}

pub struct Config {
    pub options: Options,
    pub store: connect::Options,
    /// The prefix of the records, with a slash at its end.
    pub registry: String,
    pub key: SealingKey,
    pub private_domains: Vec<String>,
    /// A folder whose certificates make orders needless.
    pub folder: Option<PathBuf>,
}

impl Args {
    /// Validates the flags. Returns `None` without `--acme`.
    pub fn options(&self) -> Result<Option<Options>, Failure> {
        let ca_file = self
            .acme_ca
            .clone()
            .filter(|file| !file.as_os_str().is_empty());
        let Some(email) = given(self.acme.as_deref()) else {
            let others = [
                &self.acme_directory,
                &self.acme_domains,
                &self.acme_eab,
                &self.acme_profile,
                &self.acme_dns,
                &self.acme_dns_wait,
            ];
            if ca_file.is_some() || others.iter().any(|flag| given(flag.as_deref()).is_some()) {
                return Err(
                    Failure::usage("the --acme-… flags have no effect without --acme")
                        .hint("add --acme EMAIL"),
                );
            }
            return Ok(None);
        };
        let is_address = email
            .split_once('@')
            .is_some_and(|(user, domain)| !user.is_empty() && domain.contains('.'));
        if !is_address || email.contains([' ', ',']) {
            return Err(
                Failure::usage(format!("--acme {email:?} is not an email address"))
                    .hint("give your own, as NAME@DOMAIN"),
            );
        }
        let dns_wait = given(self.acme_dns_wait.as_deref()).map(|text| {
            let invalid = || {
                Failure::usage(format!("--acme-dns-wait {text:?} is not a time"))
                    .hint("write it like 90s")
            };
            syntax::duration::parse_setting(text).ok_or_else(invalid)
        });
        let directory = directory(given(self.acme_directory.as_deref()), ca_file.clone())?;
        let domains = domains(self.acme_domains.as_deref().unwrap_or_default())?;
        if is_of_lets_encrypt(&directory) {
            check_for_lets_encrypt(&domains)?;
        }
        Ok(Some(Options {
            email: email.to_owned(),
            directory,
            ca_file,
            domains,
            binding: given(self.acme_eab.as_deref()).map(binding).transpose()?,
            profile: given(self.acme_profile.as_deref()).map(str::to_owned),
            dns: given(self.acme_dns.as_deref()).map(provider).transpose()?,
            dns_wait: dns_wait.transpose()?.unwrap_or(DNS_WAIT_DEFAULT),
        }))
    }
}

impl Options {
    /// Whether the CA's limits are known.
    pub(crate) fn is_lets_encrypt(&self) -> bool {
        self.directory == LetsEncrypt::Production.url()
    }

    /// The contact's domain, if the CA would refuse it. An existing account does not need the contact.
    pub(crate) fn refused_contact(&self) -> Option<String> {
        let domain = self.email.rsplit('@').next()?.to_lowercase();
        let is_refused = EXAMPLE_DOMAINS.contains(&domain.as_str()) || !is_public(&domain, &[]);
        (is_refused && is_of_lets_encrypt(&self.directory)).then_some(domain)
    }
}

fn is_of_lets_encrypt(directory: &str) -> bool {
    [LetsEncrypt::Production.url(), LetsEncrypt::Staging.url()].contains(&directory)
}

fn given(value: Option<&str>) -> Option<&str> {
    value.map(str::trim).filter(|value| !value.is_empty())
}

/// Also checks that the CA certificates can be loaded.
fn directory(given: Option<&str>, ca_file: Option<PathBuf>) -> Result<String, Failure> {
    let text = match given {
        None => LetsEncrypt::Production.url(),
        Some(word) if word.eq_ignore_ascii_case("staging") => LetsEncrypt::Staging.url(),
        Some(url) => url,
    };
    let url = text
        .parse::<http::Uri>()
        .ok()
        .filter(|url| url.scheme_str() == Some("https"));
    let url = url.ok_or_else(|| {
        Failure::usage(format!("--acme-directory {text:?} is not an https URL"))
            .hint("give the CA's directory URL, or staging")
    })?;
    Https::new(ca_file).client(&url).map_err(|error| {
        Failure::usage(format!("--acme: {error}"))
            .hint("install the system's CA certificates, or name a PEM file with --acme-ca")
    })?;
    Ok(text.to_owned())
}

fn domains(text: &str) -> Result<Vec<String>, Failure> {
    let words = text.split(|char: char| char == ',' || char.is_whitespace());
    let domain = |word: &str| {
        let name = word.trim_start_matches("*.").trim_start_matches('.');
        let host = Route::new(name, "/").ok().map(|route| route.host);
        let is_address = |host: &str| host.chars().all(|one| one == '.' || one.is_numeric());
        host.filter(|host| host != ANY_HOST && !is_address(host))
            .ok_or_else(|| {
                Failure::usage(format!("--acme-domains {word:?} is not a domain"))
                    .hint("write it like lan,corp.example.com")
            })
    };
    words.filter(|word| !word.is_empty()).map(domain).collect()
}

/// Refuses what Let's Encrypt would refuse later.
fn check_for_lets_encrypt(domains: &[String]) -> Result<(), Failure> {
    match domains
        .iter()
        .find(|domain| !is_public(&format!("any.{domain}"), &[]))
    {
        Some(domain) => Err(Failure::usage(format!(
            "--acme-domains: Let's Encrypt issues no certificates below {domain}"
        ))
        .hint("name your own CA with --acme-directory, or use --private-domains")),
        None => Ok(()),
    }
}

fn binding(text: &str) -> Result<ExternalAccountKey, Failure> {
    let parsed = text.rsplit_once(':').and_then(|(id, key)| {
        // CAs show the key in either alphabet of base64.
        let key = key
            .trim_end_matches('=')
            .replace('+', "-")
            .replace('/', "_");
        let key = URL_SAFE_NO_PAD
            .decode(key)
            .ok()
            .filter(|key| !key.is_empty() && !id.is_empty())?;
        Some(ExternalAccountKey::new(id.to_owned(), &key))
    });
    parsed.ok_or_else(|| {
        Failure::usage("--acme-eab must be a key id, a colon and a base64 key")
            .hint("copy both from the CA's account page")
    })
}

fn provider(text: &str) -> Result<Provider, Failure> {
    if text.eq_ignore_ascii_case("cloudflare") {
        let api = Cloudflare::new(|name| std::env::var(name).ok()).map_err(|error| {
            Failure::usage(format!("--acme-dns cloudflare: {error}")).hint(
                "set CF_DNS_API_TOKEN to a token that may read zones and edit their DNS records",
            )
        })?;
        return Ok(Provider::Cloudflare(Box::new(api)));
    }
    let is_program = |path: &PathBuf| {
        path.metadata()
            .is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
    };
    let program = std::path::absolute(text).ok().filter(is_program);
    program.map(Provider::Command).ok_or_else(|| {
        Failure::usage(format!(
            "--acme-dns {text:?} is neither cloudflare nor an executable file"
        ))
        .hint("for another provider, give the path of a command that sets its records")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_contact_that_lets_encrypt_refuses_is_named_and_stops_no_start() {
        for (email, directory, expected) in [
            ("you@Example.com", "", Some("example.com")),
            ("root@nas.lan", "staging", Some("nas.lan")),
            ("a@mail.example.com", "", None),
            ("a@example.com", "https://127.0.0.1:9/dir", None),
        ] {
            let args = Args {
                acme: Some(email.to_owned()),
                acme_directory: Some(directory.to_owned()),
                ..Args::default()
            };
            let options = args.options().ok().flatten().expect(email);
            assert_eq!(options.refused_contact().as_deref(), expected, "{email}");
        }
    }
}

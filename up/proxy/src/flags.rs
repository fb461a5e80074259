//! Flags of the built-in proxy: which program to run, its listen addresses and its certificates.

use std::net::IpAddr;
use std::path::PathBuf;

use confd::ConfigError;
use ipnet::IpNet;

use crate::ports::Wanted;
use crate::proxy::{Proxy, ProxyOptions};
use crate::requests::{self, RequestOptions};

const INCLUDE_DEFAULT: &str = "/etc/muster/proxy";

/// Flags of the built-in proxy.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct FrontArgs {
    /// Run and supervise a proxy for the routes that containers claim with labels: nginx or haproxy [with no name: the
    /// one that is installed]
    #[arg(long, value_name = "NAME", env = "CONFD_PROXY", num_args = 0..=1, default_missing_value = "any",
          conflicts_with = "exec")]
    pub proxy: Option<String>,
    /// The proxy's HTTP address, and after a comma its HTTPS address [default: ports 80 and 443, or the first free ones
    /// from 8080 and 8443]
    #[arg(long, value_name = "HOST:PORT", env = "CONFD_PROXY_LISTEN")]
    pub proxy_listen: Option<String>,
    /// Folder with certificates and their keys; HTTP redirects to HTTPS for the hosts that have one
    #[arg(long, value_name = "FOLDER", env = "CONFD_PROXY_CERTS")]
    pub proxy_certs: Option<PathBuf>,
    /// Leave the proxy running when muster stops; the next start adopts it
    #[arg(long, env = "CONFD_PROXY_KEEP", value_parser = clap::builder::FalseyValueParser::new())]
    pub proxy_keep: bool,
    /// Stop the proxy that --proxy-keep or a crash left running for this --state-dir, and exit
    #[arg(long)]
    pub proxy_stop: bool,
    /// Addresses or networks of proxies in front of this one, comma-separated; their X-Forwarded-… headers are passed
    /// on [default: none]
    #[arg(long, value_name = "NETWORKS", env = "MUSTER_TRUSTED_PROXIES")]
    pub trusted_proxies: Option<String>,
    #[command(flatten)]
    pub requests: RequestArgs,
}

/// Flags for how the built-in proxy treats requests. `muster up` has them too.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct RequestArgs {
    /// Further addresses of the proxy, for HTTP and after a comma HTTPS, at which the load balancers of
    /// --trusted-proxies connect with the PROXY protocol
    #[arg(long, value_name = "HOST:PORT", env = "MUSTER_PROXY_PROTOCOL")]
    pub proxy_protocol: Option<String>,
    /// File to which the proxy appends a line for each request, with its route, service and instance [default: none]
    #[arg(long, value_name = "FILE", env = "MUSTER_PROXY_ACCESS_LOG")]
    pub proxy_access_log: Option<PathBuf>,
    /// HTML page for routes that have no instance, up to 32 KiB
    #[arg(
        long = "proxy-503-page",
        value_name = "FILE",
        env = "MUSTER_PROXY_503_PAGE"
    )]
    pub proxy_503_page: Option<PathBuf>,
    /// Folder with your own directives for the proxy, such as nginx/HOST.location.conf; it is watched [default:
    /// /etc/muster/proxy]
    #[arg(long, value_name = "FOLDER", env = "MUSTER_PROXY_INCLUDE")]
    pub proxy_include: Option<PathBuf>,
    /// Memory for the workers that reloads leave with open connections; beyond it the oldest end [default: 128m for each core]
    #[arg(long, value_name = "SIZE", env = "MUSTER_PROXY_RELOAD_MEMORY")]
    pub proxy_reload_memory: Option<String>,
    /// Compress text on every route, for clients that accept gzip
    #[arg(long, env = "MUSTER_PROXY_COMPRESS", value_parser = clap::builder::BoolishValueParser::new())]
    pub proxy_compress: bool,
    /// Open a new connection to the service for each request, so that none waits for an instance that has vanished
    #[arg(long, env = "MUSTER_PROXY_NO_REUSE", value_parser = clap::builder::BoolishValueParser::new())]
    pub proxy_no_reuse: bool,
    /// Do not count requests for `muster traffic` and the metrics
    #[arg(long, env = "MUSTER_PROXY_NO_COUNT", value_parser = clap::builder::BoolishValueParser::new())]
    pub proxy_no_count: bool,
}

impl FrontArgs {
    /// Validates the flags. Returns `None` without `--proxy`.
    pub fn proxy_options(&self, onetime: bool) -> Result<Option<ProxyOptions>, ConfigError> {
        let bad = |option, value: &str, problem| {
            Err(ConfigError::Value {
                option,
                value: value.to_owned(),
                problem,
            })
        };
        let given = self.proxy_listen.as_deref().unwrap_or_default();
        let [listen, listen_tls] = addresses("--proxy-listen", given)?;
        let proxy = match self.proxy.as_deref() {
            None | Some("") => return Ok(None),
            Some(name) if onetime => {
                return bad("--proxy", name, "cannot be combined with --onetime");
            }
            Some(token) if token.starts_with(syntax::secret::INVITATION_PREFIX) => {
                return bad("--proxy", token, "is an invitation; write --join before it");
            }
            Some("any") => None,
            Some(name) => match Proxy::named(name) {
                Some(proxy) => Some(proxy),
                None => return bad("--proxy", name, "is neither nginx nor haproxy"),
            },
        };
        let trusted = self.trusted_proxies.as_deref().unwrap_or_default();
        let networks = trusted
            .split([',', ' ', '\n'])
            .map(str::trim)
            .filter(|text| !text.is_empty());
        let Some(trusted_proxies) = networks.map(network).collect::<Option<Vec<_>>>() else {
            return bad(
                "--trusted-proxies",
                trusted,
                "must be addresses or networks like 10.0.0.5,192.168.0.0/16",
            );
        };
        let requests = self.requests.options(&trusted_proxies)?;
        let certificates = self.proxy_certs.clone();
        Ok(Some(ProxyOptions {
            proxy,
            listen,
            listen_tls,
            keep: self.proxy_keep,
            certificates: certificates.filter(|folder| !folder.as_os_str().is_empty()),
            wants_https: false,
            trusted_proxies,
            requests,
        }))
    }
}

impl RequestArgs {
    fn options(&self, trusted_proxies: &[IpNet]) -> Result<RequestOptions, ConfigError> {
        let bad = |option, value: &str, problem| ConfigError::Value {
            option,
            value: value.to_owned(),
            problem,
        };
        let given = self.proxy_protocol.as_deref().unwrap_or_default();
        let proxy_protocol = addresses("--proxy-protocol", given)?;
        if proxy_protocol.iter().any(Option::is_some) && trusted_proxies.is_empty() {
            let problem = "needs --trusted-proxies, the addresses of the load balancers";
            return Err(bad("--proxy-protocol", given, problem));
        }
        let file = |path: &Option<PathBuf>| std::path::absolute(path.as_ref()?).ok();
        let access_log = file(&self.proxy_access_log);
        if let Some(path) = &access_log
            && let Err(problem) = requests::create_log(path)
        {
            return Err(bad("--proxy-access-log", &path.to_string_lossy(), problem));
        }
        let page = file(&self.proxy_503_page).map(|path| {
            let page = requests::read_page(&path);
            page.map_err(|problem| bad("--proxy-503-page", &path.to_string_lossy(), problem))
        });
        let include = file(&self.proxy_include);
        if let Some(path) = include
            .as_ref()
            .filter(|path| path.is_file() || path.try_exists().is_err())
        {
            return Err(bad(
                "--proxy-include",
                &path.to_string_lossy(),
                "must be a folder that muster may read",
            ));
        }
        let memory = self
            .proxy_reload_memory
            .as_deref()
            .map(str::trim)
            .filter(|text| !text.is_empty());
        let old_bytes_max = memory.map(|text| {
            let bytes = catalog::route::parse_size(text).filter(|bytes| *bytes >= 1 << 20);
            bytes.ok_or_else(|| {
                bad(
                    "--proxy-reload-memory",
                    text,
                    "must be a size from 1m, such as 512m or 2g",
                )
            })
        });
        Ok(RequestOptions {
            old_bytes_max: old_bytes_max.transpose()?,
            include: include.unwrap_or_else(|| INCLUDE_DEFAULT.into()),
            proxy_protocol,
            access_log,
            unavailable_page: page.transpose()?,
            compress: self.proxy_compress,
            no_reuse: self.proxy_no_reuse,
            no_count: self.proxy_no_count,
        })
    }
}

/// `10.0.0.0/8`, `10.0.0.5`.
fn network(text: &str) -> Option<IpNet> {
    let address = text.parse::<IpAddr>().map(IpNet::from);
    address
        .ok()
        .or_else(|| text.parse().ok())
        .map(|network| network.trunc())
}

/// An HTTP address, and after a comma an HTTPS address. Each may be empty.
fn addresses(option: &'static str, given: &str) -> Result<[Option<Wanted>; 2], ConfigError> {
    let mut found = [None, None];
    for (at, text) in given.split(',').map(str::trim).enumerate() {
        match (found.get_mut(at), address(text)) {
            _ if text.is_empty() => {}
            (Some(slot), Some(address)) => *slot = Some(address),
            _ => {
                return Err(ConfigError::Value {
                    option,
                    value: given.to_owned(),
                    problem: "must be one or two addresses like :80,:443",
                });
            }
        }
    }
    Ok(found)
}

/// `10.0.0.5:80`, `:8080`, `8080`.
fn address(text: &str) -> Option<Wanted> {
    match text.strip_prefix(':').unwrap_or(text) {
        port if port.bytes().all(|byte| byte.is_ascii_digit()) => {
            port.parse().ok().map(Wanted::Port)
        }
        _ => text.parse().ok().map(Wanted::Address),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxy_options_are_parsed_and_invalid_ones_refused() {
        let parse = |proxy: &str, listen: &str, onetime| {
            let args = FrontArgs {
                proxy: Some(proxy.to_owned()),
                proxy_listen: Some(listen.to_owned()),
                ..FrontArgs::default()
            };
            args.proxy_options(onetime)
        };
        assert_eq!(parse("", "", false).unwrap(), None);
        let any = parse("any", ":8080", false).unwrap().unwrap();
        assert_eq!(any.proxy, None);
        assert_eq!(any.listen, Some(Wanted::Port(8080)));
        let one = parse("haproxy", "127.0.0.1:81, :444", false)
            .unwrap()
            .unwrap();
        assert_eq!(one.listen, "127.0.0.1:81".parse().ok().map(Wanted::Address));
        assert_eq!(one.listen_tls, Some(Wanted::Port(444)));
        assert_eq!(one.proxy, Some(Proxy::Haproxy));
        for (proxy, listen, onetime) in [
            ("apache", "", false),
            ("nginx", "here", false),
            ("nginx", ":1,:2,:3", false),
            ("nginx", "", true),
        ] {
            assert!(parse(proxy, listen, onetime).is_err(), "{proxy} {listen}");
        }
    }
}

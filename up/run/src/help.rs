//! The help of `muster up`. Its flags come from several parts, so their headings are assigned here.
//! clap prints the flags without a heading first.

use clap::Arg;

/// The flags that most hosts need.
const FIRST: [&str; 4] = ["proxy", "acme", "join", "help"];

/// A flag gets the first heading that has a part of its name.
const HEADINGS: [(&str, &[&str]); 5] = [
    (
        "Certificates",
        &["acme", "proxy-certs", "sealing-key", "private-domains"],
    ),
    ("Proxy", &["prox"]),
    (
        "Routes",
        &["route", "labels", "traefik", "private-networks"],
    ),
    (
        "Store",
        &[
            "client-urls",
            "cors",
            "whitelist",
            "compaction",
            "quota",
            "max-request",
            "max-client",
            "endpoints",
            "user",
            "password",
            "cert",
            "key",
        ],
    ),
    (
        "Registration",
        &[
            "docker",
            "internal",
            "ip",
            "layout",
            "ttl",
            "on-stop",
            "service",
            "explicit",
            "opt-in",
            "filter",
            "gate",
            "scripts",
            "network",
            "prefer",
            "interface",
            "family",
        ],
    ),
];

pub(super) const EXAMPLES: &str = "\
Examples:
  muster up                          store, registrator and confd
  muster up --proxy                  also serve the label muster.route=NAME
  muster up --proxy --acme EMAIL     with certificates from Let's Encrypt
  muster up --proxy --join TOKEN     as a further host; see `muster invite`

Other set-ups:
  muster up --dns                    also resolve shop.muster.internal
  muster up --internal               register the containers' own addresses
  muster up --without confd          store and registrator only
  muster up --endpoints HOST:2379    the agents alone, on an external store

Once it runs:
  docker run -d -p 8000:80 nginx     appears under /services/nginx/
  muster services                    lists it
  muster ui                          prints the address of the web UI
  /etc/confd/conf.d/*.yaml, *.toml   say which files to render from it

SIGTERM or Ctrl-C stops confd, then the registrator, then the store. Records
stay for their time to live, and the proxy stops unless --proxy-keep is set.
To run one part: muster store, muster registrator, muster confd.";

pub(super) fn under_heading(flag: Arg) -> Arg {
    let name = flag.get_long().unwrap_or_default();
    if let Some(place) = FIRST.iter().position(|first| *first == name) {
        return flag.display_order(place);
    }
    let found = HEADINGS
        .iter()
        .find(|(_, parts)| parts.iter().any(|part| name.contains(part)));
    flag.help_heading(found.map_or("This host", |(heading, _)| heading))
}

#[cfg(test)]
mod tests {
    use clap::Args as _;

    #[test]
    fn the_common_flags_come_first_and_the_examples_fit_80_columns() {
        let help = crate::Args::augment_args(clap::Command::new("up"))
            .render_help()
            .to_string();
        let parts = [
            "  --proxy [",
            "  --acme <",
            "  --join <",
            "This host:",
            "  --data-dir <",
            "Proxy:",
            "  --proxy-keep",
        ];
        assert!(
            parts.map(|part| help.find(part).unwrap()).is_sorted(),
            "{help}"
        );
        assert!(super::EXAMPLES.lines().all(|line| line.len() <= 80));
    }
}

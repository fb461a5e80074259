//! Publishes the server's status key, which `muster agents` shows.
//! `store_client::announce` decides when to write.

use ::agent::clock::unix_millis;
use catalog::agent::{self, Agent, Dns};
use catalog::timestamp::format_millis;
use store_client::announce::{Announcer, Options, StatusValue};
use tokio::sync::watch;

use crate::config::Config;
use crate::status::Status;

#[derive(Debug)]
pub(crate) struct Announcement {
    /// The fields that never change.
    fixed: Dns,
    value: watch::Sender<StatusValue>,
}

impl Announcement {
    pub(crate) fn start(config: &Config) -> (Self, Announcer) {
        let node = &config.settings.node;
        let listen = config.listen.first().map(ToString::to_string);
        let options = Options {
            connect: config.store.clone(),
            key: agent::dns_key(node, &listen.unwrap_or_default()),
            seed: unix_millis(),
        };
        let fixed = Dns {
            version: agent::VERSION,
            node: node.clone(),
            program: env!("CARGO_PKG_VERSION").to_owned(),
            since: format_millis(unix_millis()),
            ..Dns::default()
        };
        let (value, values) = watch::channel(StatusValue::default());
        let announcement = Self { fixed, value };
        announcement.update(&Status::default(), 0);
        (announcement, Announcer::start(options, values))
    }

    pub(crate) fn update(&self, status: &Status, revision: i64) {
        let json = |revision| {
            let dns = Dns {
                revision,
                domains: status.domains.clone(),
                services: status.services,
                error: status.store.error.as_deref().map(agent::line),
                ..self.fixed.clone()
            };
            Agent::Dns(dns).to_json()
        };
        self.value.send_replace(StatusValue {
            value: json(revision),
            stable_part: json(0),
            ..StatusValue::default()
        });
    }
}

//! Derives the SRV record names from `--srv-domain` and `--srv-record`, which replace `--node`.

use std::sync::Arc;

use confd_backends::Discovered;
use store_discovery::srv::SrvEndpoint;

use super::access::WITH_SERVERS;
use super::{Args, ConfigError, File, flag_or_file};

impl Args {
    /// Returns a discovering backend if SRV discovery is configured.
    pub(super) fn discovered(
        &self,
        file: &File,
        backend: &str,
    ) -> Result<Option<Discovered>, ConfigError> {
        let setting = |given: &Option<String>, key| {
            Ok::<_, ConfigError>(
                flag_or_file(given, file.text(key)?).filter(|text| !text.is_empty()),
            )
        };
        let record = setting(&self.access.srv_record, "srv_record")?;
        let domain = setting(&self.access.srv_domain, "srv_domain")?;
        let scheme = flag_or_file(&self.scheme, file.text("scheme")?);
        let is_tls = scheme.as_deref() == Some("https");
        let is_store = matches!(backend, "store" | "etcd" | "etcdv3");
        let Some(own) = WITH_SERVERS.iter().find(|name| **name == backend) else {
            return Ok(None);
        };
        let own = if *own == "store" { "etcd" } else { own };
        let records = match (record, domain) {
            (None, None) => return Ok(None),
            (Some(record), _) => {
                let is_tls = is_tls || record.starts_with("_etcd-client-ssl.");
                vec![(record, is_tls)]
            }
            (None, Some(domain)) => {
                let etcds = [("_etcd-client-ssl", true), ("_etcd-client", false)];
                let etcds = etcds.iter().filter(|_| is_store);
                let etcds = etcds.map(|(name, is_tls)| (format!("{name}._tcp.{domain}"), *is_tls));
                etcds
                    .chain([(format!("_{own}._tcp.{domain}"), is_tls)])
                    .collect()
            }
        };
        // Validate the other settings now instead of after the first lookup.
        self.with_servers(file, backend)?;
        let (args, file, backend) = (self.clone(), file.clone(), backend.to_owned());
        let make = move |found: &[SrvEndpoint]| {
            let node = |found: &SrvEndpoint| match is_store {
                true => found.url(),
                false => found.address(),
            };
            let nodes: Vec<String> = found.iter().map(node).collect();
            let mut args = args.clone();
            args.connection.endpoints = nodes;
            args.with_servers(&file, &backend)
                .map_err(|error| agent::chain(&error))
        };
        Ok(Some(Discovered {
            kind: if is_store { "etcd" } else { own },
            records,
            server: self.access.srv_server,
            factory: Arc::new(make),
        }))
    }
}

//! Joins `--acme` with the settings of the confd that it runs beside, for `muster up` and `muster confd`.

use std::path::PathBuf;
use std::sync::Arc;

use agent::Failure;
use confd_backends::BackendKind;

/// `folder` is that of `--proxy-certs`. `is_store_shared` says that other hosts may use the store, so that a sealing key which this host made will not do.
pub(crate) fn config(
    options: acme::Options,
    confd: &confd::Config,
    folder: Option<PathBuf>,
    is_store_shared: bool,
) -> Result<Arc<acme::Config>, Failure> {
    let BackendKind::Store(store) = &confd.backend else {
        return Err(Failure::usage("--acme needs muster's store or etcd")
            .hint("remove --backend, or set it to etcdv3"));
    };
    if confd.onetime || confd.noop {
        return Err(
            Failure::usage("--acme cannot be combined with --onetime or --noop")
                .hint("leave one of them out"),
        );
    }
    let key = confd
        .sealing_key
        .clone()
        .filter(|_| confd.is_sealing_key_given || !is_store_shared);
    let key = key.ok_or_else(|| {
        Failure::usage("--acme needs --sealing-key, with the same key on all proxies")
            .hint("make one with `openssl rand -hex 32 > sealing.key`; `muster up` keeps its own in its data folder")
    })?;
    Ok(Arc::new(acme::Config {
        options,
        store: store.clone(),
        registry: format!("{}/services/", confd.defaults.prefix.trim_end_matches('/')),
        key,
        private_domains: confd.private_domains.clone(),
        folder: folder.filter(|folder| !folder.as_os_str().is_empty()),
    }))
}

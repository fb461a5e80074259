//! The counts of a host's own proxy, on etcd.

use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;

use super::site::Site;
use crate::grants::store::await_text;

#[test]
fn on_etcd_the_5xx_of_real_clients_roll_a_version_back_and_show_in_traffic_and_doctor() {
    let (etcd, mut site) = (Store::start(StoreKind::Etcd), Site::new());
    site.add_host(&["--proxy", "nginx", "--endpoints", &etcd.endpoint()], &[]);
    site.hosts[0].endpoint = etcd.endpoint();
    site.begin();
    let host = site.host();
    host.put(
        "/muster/traffic/hosts/far",
        "muster-traffic-elsewhere secret",
    );
    await_text(
        host,
        "traffic",
        "at h0\nnot included: far: with an external store",
    );

    site.under(&["GET /"], || {
        let parts = ["with 5xx", "the old version stays"];
        site.deploy("INSTANCE=bad STATUS=500 MONITOR=60s", 1, &parts);
        site.compose("INSTANCE=bad STATUS=500 up --detach");
        await_text(host, "traffic", "failed with 5xx");
        wait::until("the warning", wait::LONG, || {
            let text = host.try_run(&["doctor"]).unwrap_or_else(|text| text);
            let is_warning = |line: &str| line.starts_with("WARN") && line.contains("with 5xx");
            text.lines()
                .any(is_warning)
                .then_some(())
                .ok_or(text.clone())
        });
    });
}

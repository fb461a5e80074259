//! What a change does to the mode of a file, and what `muster config` and `muster doctor` say about it.

use std::os::unix::fs::PermissionsExt as _;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::wait;

use super::{MUSTER, Shop};

const VALUES: &str = "{{ getvs(pattern='/shop/*') | join(sep=' ') }}\n";

fn mode(folder: &Confdir, name: &str) -> u32 {
    let file = std::fs::metadata(folder.output(name)).expect("a rendered file");
    file.permissions().mode() & 0o777
}

fn start(shop: &Shop, folder: &Confdir) -> Agent {
    let agent = Agent::confd(MUSTER, folder.path(), &shop.store.endpoint()).started();
    wait::until("the agent's status", wait::LONG, || {
        let found = shop.ok("ctl get --prefix /muster/status/confd/");
        let is_current = found.contains("current") && !found.contains("waiting");
        is_current.then_some(()).ok_or(found)
    });
    agent
}

#[test]
fn only_a_secret_closes_a_file_after_a_notice_and_a_rollback_opens_it() {
    let (shop, folder) = (Shop::new(0), Confdir::new());
    folder.add("app", "/shop/", VALUES, "");
    // Its text stays the same.
    let tested = "{{ getv(key='/shop/password', default='') == 'x' }}\n";
    folder.add("tested", "/shop/", tested, "");
    folder.add("public", "/shop/", VALUES, "mode: \"0644\"");
    let _agent = start(&shop, &folder);
    let modes = || ["app", "tested", "public"].map(|name| mode(&folder, name));

    let harmless = "/shop/password_min_length=8 /shop/max_tokens=4096 /shop/license=MIT";
    let printed = shop.ok(&format!("config set {harmless} --watch 100ms"));
    assert!(
        !printed.contains("[redacted]") && !printed.contains("mode 0"),
        "{printed}"
    );
    assert_eq!(modes(), [0o644; 3]);

    let notice = |name: &str| {
        format!(
            "note: the change puts a secret in {} (key /shop/password), so the file gets mode 0600; to keep it readable for \
             another user, set `owner`, `group` or `mode: \"0644\"` in the resource {name}\n",
            folder.output(name).display()
        )
    };
    let notices = [notice("app"), notice("tested")];
    let set = "config set /shop/password=1234 --watch 100ms";
    let printed = shop.expect(0, &format!("{set} --dry-run"), &[&notices[0], &notices[1]]);
    assert_eq!(printed.matches("note: ").count(), 2, "{printed}");
    assert_eq!(modes(), [0o644; 3]);
    let printed = shop.expect(0, set, &[&notices[0]]);
    assert!(
        printed.find(&notices[0]) < printed.find("applied"),
        "{printed}"
    );
    assert_eq!(modes(), [0o600, 0o600, 0o644]);

    let printed = shop.ok("config rollback 2 --watch 100ms");
    assert!(!printed.contains("mode 0"), "{printed}");
    assert_eq!(modes(), [0o644; 3]);
    let untried = "a file that reads /shop/password may get mode 0600";
    shop.expect(0, "config set /shop/password=1234 --now", &[untried]);
}

#[test]
fn a_service_that_cannot_read_its_closed_file_gets_the_open_one_back() {
    let (shop, folder) = (Shop::new(0), Confdir::new());
    let dest = folder.output("app");
    let reload = format!("reload_cmd: stat -c %a {} | grep 644", dest.display());
    folder.add("app", "/shop/", VALUES, &reload);
    let _agent = start(&shop, &folder);
    let set = "config set /shop/password=1234 --watch 100ms";
    shop.expect(1, set, &["gets mode 0600", "returned"]);
    assert_eq!(folder.rendered("app").as_deref(), Some("4\n"));
    assert_eq!(mode(&folder, "app"), 0o644);
}

#[test]
fn weak_evidence_closes_a_new_file_and_doctor_warns_of_an_existing_one() {
    let (shop, folder) = (Shop::new(0), Confdir::new());
    folder.add("app", "/shop/", VALUES, "");
    let _agent = start(&shop, &folder);
    let secret = format!(
        "a secret in {} (key /shop/stripe)",
        folder.output("app").display()
    );
    shop.expect(
        0,
        "config set /shop/stripe=sk_live_abc --watch 100ms",
        &[
            "stripe=[redacted]",
            &format!("{secret}, and everybody can read that file"),
        ],
    );
    folder.add("new", "/shop/", VALUES, "");
    folder.becomes("new", "4 sk_live_abc\n");
    assert_eq!([mode(&folder, "app"), mode(&folder, "new")], [0o644, 0o600]);

    let await_warnings = |count: usize| {
        wait::until("the warnings of doctor", wait::LONG, || {
            let output = shop.command("doctor").output().expect("muster runs");
            let printed = String::from_utf8_lossy(&output.stdout).into_owned();
            let is_right = printed.matches("everybody can read").count() == count;
            is_right.then(|| printed.clone()).ok_or(printed)
        })
    };
    let printed = await_warnings(1);
    let is_warning = |line: &str| line.starts_with("WARN") && line.contains(&secret);
    assert!(printed.lines().any(is_warning), "{printed}");
    folder.add("app", "/shop/", VALUES, "mode: \"0644\"");
    await_warnings(0);
}

//! The manual's recipes: several hosts from CI, and migrations.

use std::process::Command;

use end_to_end::process::Process;
use end_to_end::programs;

use super::site::{Site, ends};
use crate::guides::script::{document, fences};

pub(super) fn recipe(info: &str) -> String {
    let text = document("guides/deploy.md");
    let found = fences(&text).into_iter().find(|(other, ..)| *other == info);
    found.expect("a recipe in the manual").2
}

#[test]
fn the_recipes_migrate_and_update_one_host_after_another_and_take_all_back_after_a_failure() {
    let sites = [Site::with_stand_ins(), Site::with_stand_ins()];
    let file = recipe("yml migrations").replace(
        "image: app:${VERSION}",
        "<<: *app\n    environment: [VERSION, NEEDS]",
    );
    let file = file.replace(
        "[./manage, migrate]",
        "[job, migrate]\n    volumes: ['./journal:/journal']",
    );
    let file = file.replace("[muster.route=shop.example.com]", "*routed");
    let [first, second] = &sites;
    // `ssh NUMBER COMMAND` runs the command for that site, on the second with a version v3 that fails.
    let mut ssh = "#!/bin/sh\ncase $1 in\n".to_owned();
    for (number, site) in sites.iter().enumerate() {
        site.write_project(&file);
        std::os::unix::fs::symlink(".", site.path("shop")).unwrap();
        ssh += &format!(
            "{number}) cd {}; export ETCDCTL_ENDPOINTS={} ;;\n",
            site.path("").display(),
            site.host().endpoint
        );
    }
    ssh += "esac\ncase $1$2 in 1*v3*) export NEEDS=127.0.0.1 ;; esac\n";
    ssh += &format!(
        "muster() {{ PATH={} {} \"$@\" --node h0; }}\n",
        programs::compose().parent().unwrap().display(),
        env!("CARGO_BIN_EXE_muster")
    );
    first.write_program("ssh", &(ssh + "eval \"$2\"\n"));
    first.write("deploy.sh", &recipe("sh fleet"));
    let run = |old: &str, new: &str, status| {
        let mut command = Command::new("sh");
        let path = format!(
            "{}:{}",
            first.path("").display(),
            std::env::var("PATH").unwrap()
        );
        command
            .arg(first.path("deploy.sh"))
            .args([old, new, "0", "1"])
            .env("PATH", path);
        ends(Process::spawn("deploy.sh", &mut command), status, &[]);
    };
    run("v1", "v2", 0);
    sites.iter().for_each(|site| site.await_only("v2"));
    run("v2", "v3", 1);
    sites.iter().for_each(|site| site.await_only("v2"));
    assert_eq!(first.journal(), ["migrate v2", "migrate v3", "migrate v2"]);
    second.assert_tidy(2);
}

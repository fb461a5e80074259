//! Which images a run pulls, from a real registry on loopback.

use std::net::SocketAddr;
use std::process::Command;

use end_to_end::process::Process;
use end_to_end::{http, port, programs, wait};

use super::site::{Site, docker};

const FILE: &str = "
services:
  web: {<<: *app, image: '$REGISTRY/web', labels: *routed}
  db: {<<: *app, image: '$REGISTRY/db', volumes: [/data]}
  ordered: {image: '$REGISTRY/ordered', volumes: [/data], deploy: {update_config: {order: stop-first, monitor: 1s}}}
  migrate: {image: '$REGISTRY/db', command: [job, migrate], volumes: ['./journal:/journal']}
  api: {<<: *app, depends_on: {migrate: {condition: service_completed_successfully}}}";

struct Registry<'a> {
    site: &'a Site,
    address: SocketAddr,
    _process: Process,
}

impl<'a> Registry<'a> {
    fn start(site: &'a Site) -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let folder = site.path("registry");
        let settings = format!(
            "{{version: 0.1, http: {{addr: '{address}'}}, storage: {{filesystem: {{rootdirectory: {}}}}}}}",
            folder.display()
        );
        site.write("registry.yaml", &settings);
        let mut command = Command::new(programs::system("docker-registry"));
        let process = Process::spawn(
            "registry",
            command.arg("serve").arg(site.path("registry.yaml")),
        );
        wait::until("the registry", wait::LONG, || http::get(address, "/v2/"));
        Self {
            site,
            address,
            _process: process,
        }
    }

    /// Gives the name to a new image of this host, which has no trace of a build.
    fn make(&self, name: &str, version: &str) -> String {
        let image = format!("{}/{name}", self.address);
        let (site, tar) = (self.site, self.site.path("root.tar").display().to_string());
        let id = docker(&["create", &format!("{}-app", site.name)]);
        docker(&["export", "--output", &tar, id.trim()]);
        docker(&["rm", id.trim()]);
        let version = format!("--change=ENV VERSION={version}");
        docker(&[
            "import",
            &version,
            "--change=EXPOSE 8080",
            r#"--change=CMD ["app"]"#,
            &tar,
            &image,
        ]);
        image
    }

    /// Pushes a new image, and leaves this host's names as they were.
    fn publish(&self, name: &str, version: &str) {
        let image = format!("{}/{name}", self.address);
        let kept = format!("{image}:kept");
        docker(&["tag", &image, &kept]);
        docker(&["push", &self.make(name, version)]);
        docker(&["rmi", &image]);
        docker(&["tag", &kept, &image]);
        docker(&["rmi", &kept]);
    }
}

impl Drop for Registry<'_> {
    fn drop(&mut self) {
        for name in ["web", "db", "ordered", "web:before-deploy"] {
            let image = format!("{}/{name}", self.address);
            let _ = end_to_end::docker::Engine::of_machine().run(&["rmi", "--force", &image]);
        }
    }
}

#[test]
fn a_moved_tag_is_pulled_unless_it_is_a_databases_or_older_than_this_hosts_image() {
    let site = Site::with_stand_ins();
    let registry = Registry::start(&site);
    site.write_project(&FILE.replace("$REGISTRY", &registry.address.to_string()));
    for name in ["web", "db", "ordered"] {
        let image = registry.make(name, "v1");
        docker(&["push", &image]);
        docker(&["rmi", &image]);
    }
    site.deploy("", 0, &[]);
    site.await_only("v1");

    // The registry forgets the images that run.
    std::fs::remove_dir_all(site.path("registry/docker")).expect("removed");
    for name in ["web", "db", "ordered"] {
        registry.publish(name, "v2");
    }
    site.deploy("", 0, &["db: unchanged", "ordered: unchanged"]);
    site.await_only("v2");
    assert_eq!(site.journal(), ["migrate v1", "migrate v1"]);

    registry.make("web", "local");
    for _ in 0..2 {
        site.deploy("", 0, &[]);
        site.await_only("local");
    }
    site.deploy("--pull=always ordered", 0, &["ordered: replacing"]);
}

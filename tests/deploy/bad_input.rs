//! What the command refuses: it changes no container, and says what to do.

use end_to_end::port;

use super::site::{Site, docker};

#[test]
fn a_refusal_changes_nothing_and_names_the_remedy() {
    let site = Site::serving("nginx", "services: {}");
    let (before, closed) = (site.containers(), format!("127.0.0.1:{}", port::free()));
    site.without_loss(|| {
        for (line, remedy) in [
            ("PATH=/absent", "install Docker's Compose plugin"),
            (&format!("--endpoints={closed}"), "muster up"),
            (
                &format!("IMAGE={closed}/absent"),
                "cannot be pulled; the service is left as it is",
            ),
            ("IMAGE=absent --pull=never", "docker compose pull web"),
            ("wbe", "no such service"),
            ("-f absent.yaml", "pass --file"),
        ] {
            site.deploy(line, 1, &[remedy]);
        }
        for (more, remedy) in [
            (
                "services: {web: {container_name: $NAME-single}}",
                "order: stop-first",
            ),
            (
                "services: {web: {volumes: ['.:/data']}}",
                "start-first if two copies may write",
            ),
            ("networks: {default: {labels: {a: b}}}", "undo that change"),
            ("services: [", "docker compose config"),
        ] {
            site.write("more.yaml", more);
            site.deploy("-f compose.yaml -f more.yaml", 1, &[remedy]);
        }
    });
    assert_eq!(site.containers(), before);
    site.assert_tidy(1);
}

#[test]
fn a_service_without_a_route_needs_consent_and_no_volume_goes() {
    let more = "{services: {queue: {image: $NAME, environment: [INSTANCE]},
        web: {volumes: ['data:/data'], deploy: {update_config: {order: start-first}}}}, volumes: {data: {labels: {of: '${INSTANCE:-}'}}}}";
    let site = Site::serving("nginx", more);
    let queue = site.compose("ps --quiet queue");
    let before = site.containers();
    site.deploy("INSTANCE=v2", 1, &["queue: not updated: it has no route"]);
    assert_eq!(site.containers(), before);
    site.deploy("INSTANCE=v2 web", 0, &["web: up to date"]);
    site.await_only("v2");
    assert_eq!(site.compose("ps --quiet queue"), queue);
    // Compose offers to recreate a volume whose definition has changed.
    assert_eq!(
        docker(&[
            "volume",
            "inspect",
            "--format={{.Labels.of}}",
            &format!("{}_data", site.name)
        ]),
        "v1"
    );
}

//! Forward auth to a service outside the registry, on hosts with other system files. No request reaches that service.

use std::fs;

use end_to_end::wait;

use super::site::{Shape, Site, read};

const RESOLV_CONF: (&str, &str) = ("resolv.conf", "nameserver 127.0.0.1\n");

/// Starts nginx with the route `app.test`, on a host whose `/etc` has only the users and these files.
fn site_with_etc(files: &[(&str, &str)]) -> Site {
    let mut site = Site::new(Shape::Up, "nginx");
    let etc = site.state().with_file_name("etc");
    for (name, text) in files {
        fs::create_dir_all(etc.join(name).parent().unwrap()).unwrap();
        fs::write(etc.join(name), text).unwrap();
    }
    for name in ["passwd", "group"] {
        fs::copy(format!("/etc/{name}"), etc.join(name)).unwrap();
    }
    site.mount(&format!("--bind {} /etc", etc.display()));
    site.start(&[]);
    let url = "https://auth.example.com/".to_owned();
    site.labels = vec![("muster.route.forward-auth", url)];
    site.run_container("app");
    site
}

#[test]
fn nginx_verifies_an_auth_service_with_the_ca_bundle_of_fedora() {
    let name = "pki/ca-trust/extracted/pem/tls-ca-bundle.pem";
    let bundle = fs::read_to_string("/etc/ssl/certs/ca-certificates.crt").unwrap();
    let site = site_with_etc(&[RESOLV_CONF, (name, &bundle)]);
    let directive = format!("proxy_ssl_trusted_certificate /etc/{name};");
    wait::until("the route with that bundle", wait::LONG, || {
        let text = read(&site.folder().ok_or("no folder")?.join("nginx.cfg"));
        text.contains(&directive).then_some(()).ok_or(text)
    });
}

#[test]
fn explain_and_doctor_name_a_missing_ca_bundle_or_name_server() {
    for (file, cause) in [
        (RESOLV_CONF, "no CA bundle to verify auth.example.com"),
        (
            ("resolv.conf", ""),
            "no name server to resolve auth.example.com",
        ),
    ] {
        let site = site_with_etc(&[file]);
        site.answers("app.test", 503);
        for words in [&["explain", "app.test"][..], &["doctor"]] {
            wait::until(cause, wait::LONG, || {
                let output = site.output(&[words, &["--docker-host", &site.docker_host]].concat());
                let text = String::from_utf8_lossy(&output.stdout).into_owned();
                let is_named = text.contains(cause) && !output.status.success();
                is_named.then_some(()).ok_or(text)
            });
        }
    }
}

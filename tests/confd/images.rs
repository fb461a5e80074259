//! Stand-ins for the official images of nginx and haproxy, from this machine's programs, with `deploy/sidecar/` on top.
//! They have the originals' users, folders, entry points and stop signals. The program under test is mounted into them.

use end_to_end::docker::{Engine, Spec};
use end_to_end::programs;

use super::MUSTER;

const BASE: &str = r#"FROM scratch AS muster
COPY entry /usr/bin/muster
FROM scratch AS official
COPY root/ /
COPY entry /docker-entrypoint.sh
COPY nginx.conf /etc/nginx/
RUN ["/bin/busybox", "sh", "-c", "/bin/busybox --install -s /bin && \
    mkdir -p /run /etc/haproxy /etc/nginx/conf.d /var/log/nginx /var/lib/nginx /var/lib/haproxy && \
    echo nginx:x:101:101::/:/bin/false > /etc/passwd && echo nginx:x:101: > /etc/group && chown 99:99 /var/lib/haproxy"]
ENTRYPOINT ["/docker-entrypoint.sh"]
"#;
const ENTRY: &str = "#!/bin/sh\ncase $1 in haproxy) exec \"$@\" -W -db;; *) exec \"$@\";; esac\n";
const NGINX_CONF: &str = "user nginx; pid /run/nginx.pid; error_log stderr; events {} http { include /etc/nginx/conf.d/*.conf; }\n";

/// A container of the image that the manual calls `my-nginx` or `my-haproxy`.
pub(super) fn spec(engine: &Engine, proxy: &str) -> Spec {
    let (official, settings) = match proxy {
        "nginx" => ("nginx:stable", "STOPSIGNAL SIGQUIT"),
        _ => (
            "haproxy:lts",
            "STOPSIGNAL SIGUSR1\nUSER 99:99\nWORKDIR /var/lib/haproxy",
        ),
    };
    let shipped = programs::source().join(format!("deploy/sidecar/{proxy}.Dockerfile"));
    let shipped = std::fs::read_to_string(shipped).expect("the Dockerfile");
    let dockerfile = format!(
        "{BASE}{settings}\n{}",
        shipped.replace(official, "official")
    );
    let files = [
        ("Dockerfile", &*dockerfile),
        ("entry", ENTRY),
        ("nginx.conf", NGINX_CONF),
    ];
    let contents = [
        (&*programs::system("nginx"), "usr/sbin/nginx"),
        (&*programs::system("haproxy"), "usr/sbin/haproxy"),
        (&*programs::busybox(), "bin/busybox"),
        // It brings the libraries of a Rust program.
        (&*programs::demo_web(), "demo-web"),
    ];
    let tag = format!("muster-test-sidecar-{proxy}");
    let image = engine
        .shared_image(&tag, &files, &contents)
        .expect("the image");
    Spec::of(&image)
        .option(&format!("--volume={MUSTER}:/usr/bin/muster:ro"))
        // haproxy sizes its tables by this limit.
        .option("--ulimit=nofile=4096")
}

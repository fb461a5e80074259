//! An image that stands in for the parts of an application. Its services call each other, and keep data in volumes.

use end_to_end::docker::Engine;
use end_to_end::programs;

use super::site::Site;

const DOCKERFILE: &str = r#"FROM scratch
COPY root/ /
RUN ["/bin/busybox", "--install", "-s", "/bin"]
COPY app job /bin/
COPY index.cgi /www/cgi-bin/
EXPOSE 8080
"#;
const BASE_IMAGE: &str = "muster-stand-in";

/// It calls the names in `CALLS`. With `CACHE` it looks them up only at its start, and with `NEEDS` it exits unless that
/// service answers. It listens after `START_SECONDS`.
const APP: &str = r#"#!/bin/sh
[ -z "$NEEDS" ] || wget -q -O /dev/null "http://$NEEDS:8080/" || exit 1
! grep -qs rejected /note || exit 1
[ -z "$CACHE" ] || CALLS=$(wget -O /dev/null "http://$CALLS:8080/" 2>&1 | sed -n 's/.*(\(.*\):8080).*/\1/p')
[ ! -d /data ] || [ -e /data/first ] || echo "$VERSION" >/data/first
trap 'exit 0' TERM
[ -z "$START_SECONDS" ] || { sleep "$START_SECONDS" & wait; }
httpd -f -p 8080 -h /www &
wait
"#;

/// It answers with its version, followed by the answers of those that it calls. A caller must have its `KEY`.
const CGI: &str = r#"#!/bin/sh
fail() { printf 'Status: %s\r\n\r\n' "$1"; exit; }
[ -z "$BAD" ] && [ "${KEY:-$QUERY_STRING}" = "$QUERY_STRING" ] || fail '500 Bad'
text=$VERSION$(cat /built 2>/dev/null)
for name in $CALLS; do
    answer=$(wget -q -O - "http://$name:8080/?$CALL_KEY") || fail '502 Bad Gateway'
    text="$text($answer)"
done
printf 'X-Instance: %s\r\nContent-Length: %s\r\n\r\n%s' "$text" "${#text}" "$text"
"#;

/// It adds a line to the journal. It waits while the file `hold` exists, and fails if the file `fail` does.
const JOB: &str = r#"#!/bin/sh
while [ -e /journal/hold ]; do sleep 0.2; done
echo "$1 $VERSION" >>/journal/log
[ ! -e /journal/fail ]
"#;

/// Files may use `*app` for the image, and `*routed` for the site's route.
const HEAD: &str = "
x-app: &app {image: $NAME-app, deploy: {update_config: {monitor: 1s}}}
x-routed: &routed {muster.name: $NAME, muster.route: $NAME.test}
";

impl Site {
    /// One host with nginx, and no container yet. The stand-in image is `$NAME-app`, and `./journal` is for jobs.
    pub(super) fn with_stand_ins() -> Self {
        let mut site = Self::new();
        let context = site.path("image");
        for folder in [&context, &site.path("journal")] {
            std::fs::create_dir(folder).expect("a folder");
        }
        let files = [
            ("Dockerfile", DOCKERFILE),
            ("app", APP),
            ("index.cgi", CGI),
            ("job", JOB),
        ];
        let (engine, busybox) = (Engine::of_machine(), programs::busybox());
        let base = engine.shared_image(BASE_IMAGE, &files, &[(&busybox, "bin/busybox")]);
        base.expect("the base image");
        let own = format!("FROM {BASE_IMAGE}\nCMD [\"app\"]\n");
        site.write("image/Dockerfile", &own);
        let built = engine.build(&context, &[], &format!("{}-app", site.name), &[]);
        built.expect("the site's image");
        let [labels, enable] = crate::routes::ALL_LABELS;
        site.add_host(&["--proxy", "nginx", labels, enable], &[]);
        site
    }

    pub(super) fn write_project(&self, text: &str) {
        let lines = text
            .lines()
            .filter(|line| !line.contains("pre_start:") || self.has_pre_start());
        let text = Vec::from_iter(lines).join("\n");
        self.write("compose.yaml", &format!("{HEAD}{text}\n"));
    }

    /// Whether this Compose knows the hook `pre_start`. Earlier ones refuse a file that has it.
    pub(super) fn has_pre_start(&self) -> bool {
        self.write(
            "hook.yaml",
            "{name: a, services: {a: {image: a, pre_start: [{command: [a]}]}}}",
        );
        let mut compose = std::process::Command::new(programs::compose());
        let output = compose
            .arg("--file")
            .arg(self.path("hook.yaml"))
            .arg("config")
            .output();
        !String::from_utf8_lossy(&output.expect("Compose runs").stderr).contains("not allowed")
    }

    /// The lines that jobs and hooks have written.
    pub(super) fn journal(&self) -> Vec<String> {
        let text = std::fs::read_to_string(self.path("journal/log")).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }
}

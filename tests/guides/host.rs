//! One host as the guides assume it: `muster up --proxy` on the usual ports, and the image `nginx`. Shell functions put free
//! ports and an image that needs no network in their place, so that the guides can show the plain commands.

use end_to_end::docker::{Engine, OWNER_LABEL, WEB_IMAGE};
use end_to_end::{port, programs};

use crate::guides::script::{Block, Shell, blocks};
use crate::guides::{TIMEOUT, path_with};

/// `START` stands for the command that starts muster.
const BEGIN: &str = r#"
```sh run
docker() { if [ "$1" = run ]; then command docker "${@:1:$#-1}" "$IMAGE"; else command docker "$@"; fi; }
curl() { command curl --noproxy '*' --connect-to ":80:127.0.0.1:$HTTP" --connect-to ":443:127.0.0.1:$HTTPS" "$@"; }
cp() { command cp "${@/#\/usr\/share\/muster/$SOURCE}"; }
dig() { command dig -p "$DNS" "$@"; }
mkdir -p "$DATA/confd/conf.d" "$DATA/confd/templates"
START --data-dir "$DATA/data" --confdir "$DATA/confd" --listen-client-urls "$MUSTER_ENDPOINTS" --routes '*.localhost' \
  --proxy-listen "127.0.0.1:$HTTP,127.0.0.1:$HTTPS" --dns="127.0.0.1:$DNS" > "$DATA/up.log" 2>&1 &
up=$!
```
```sh ask
cat "$DATA/up.log"
muster agents
```
```text
… confd …
… registrator …
```"#;

const END: &str = r#"
```sh run
kill "$up"
wait "$up"
tail -n 1 "$DATA/up.log"
```
```text
stopped
```"#;

/// Starts muster with the command `start`, runs the blocks of a guide, and stops muster. Returns the number of files that
/// the guide leaves behind.
pub(crate) fn walk(name: &str, start: &str, guide: Vec<Block>) -> usize {
    assert!(!guide.is_empty(), "{name}: nothing to run");
    let image = Image::build();
    let data = tempfile::tempdir().expect("temporary folder");
    let store = format!("http://127.0.0.1:{}", port::free());
    let mut variables = vec![
        ("PATH", path_with(&[])),
        ("IMAGE", image.tag.clone()),
        ("DATA", data.path().display().to_string()),
        ("SOURCE", programs::source().display().to_string()),
        ("MUSTER_ENDPOINTS", store),
        ("MUSTER_DNS_FORWARD", "off".to_owned()),
    ];
    variables.extend(["HTTP", "HTTPS", "DNS"].map(|name| (name, port::free().to_string())));
    let begin = blocks(&BEGIN.replace("START", start), None);
    let mut shell = Shell::start(&variables);
    shell.run_all(name, &[begin, guide, blocks(END, None)].concat(), TIMEOUT);
    std::fs::read_dir(shell.work()).expect("the folder").count()
}

/// The demo's web server as an image whose containers are known to be this process's.
pub(crate) struct Image {
    engine: Engine,
    pub(crate) tag: String,
}

impl Image {
    pub(crate) fn build() -> Self {
        let engine = Engine::of_machine();
        let built = engine.build_web_image();
        built.unwrap_or_else(|reason| panic!("{reason}"));
        let context = tempfile::tempdir().expect("temporary folder");
        let owner = std::process::id();
        // The port makes the name differ from that of another test in this process.
        let own = port::free();
        let text = format!("FROM {WEB_IMAGE}\nLABEL {OWNER_LABEL}={owner} guide={own}\n");
        std::fs::write(context.path().join("Dockerfile"), text).expect("write the Dockerfile");
        let tag = format!("muster-guide-{owner}-{own}");
        let built = engine.build(context.path(), &[], &tag, &[]);
        built.unwrap_or_else(|reason| panic!("{reason}"));
        Self { engine, tag }
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        let filter = format!("ancestor={}", self.tag);
        let left = self.engine.run(&["ps", "-aq", "--filter", &filter]);
        for id in left.unwrap_or_default().lines() {
            let _ = self.engine.run(&["rm", "--force", id]);
        }
        let _ = self.engine.run(&["rmi", "--force", &self.tag]);
    }
}

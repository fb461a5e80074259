//! The guide's Compose file and update script, through three versions and one that crashes, under requests.

use crate::guides::host;
use crate::guides::script::{blocks, document, fences};

const DOCUMENT: &str = "guides/drain.md";

/// `COMPOSE_YAML` and `UPDATE_SH` stand for the guide's files. Each version answers with its name.
const STEPS: &str = r#"
```sh run
cat > compose.yaml <<'END'
COMPOSE_YAML
END
cat > update.sh <<'END'
UPDATE_SH
END
sed -i "s/image: app:/image: $IMAGE:/" compose.yaml
for version in 1 2 3 4 broken; do
    port=8080; [ "$version" != broken ] || port=none
    printf 'FROM %s\nENV INSTANCE=v%s PORT=%s DRAIN_MS=0\n' "$IMAGE" "$version" "$port" |
        docker build --quiet --tag "$IMAGE:$version" -
done
docker() { if [ "$1" = compose ]; then shift; docker-compose "$@"; else command docker "$@"; fi; }
muster() { if [ "$1" = drain ] && [ "$VERSION" = broken ]; then command muster "$@" --timeout 8s; else command muster "$@"; fi; }
export -f docker muster
export COMPOSE_PROJECT_NAME="$IMAGE" VERSION=1
versions() { echo versions $(docker inspect --format '{{.Config.Image}}' $(docker compose ps --all --quiet web) | cut -d: -f2 | sort); }
bash update.sh web 1
```
```sh ask
curl --silent http://app.localhost/
```
```text
v1 answers /
```
```sh run
while [ ! -e finished ]; do curl --silent --show-error http://app.localhost/ || true; echo; sleep 0.1; done > answers 2>&1 &
requests=$!
VERSION=2 bash update.sh web 1
versions
```
```text
versions 2
```
```sh run
VERSION=3 bash update.sh web 1
versions
```
```text
versions 3
```
```sh run
VERSION=broken bash update.sh web 1 || echo "status $?"
versions
```
```text
… no other instance of app is up …
status 1
versions 3 broken
```
```sh run
VERSION=4 bash update.sh web 2
versions
touch finished
wait "$requests"
echo answered by $(grep . answers | sed 's| answers /$||' | sort --unique)
docker compose down
for version in 1 2 3 4 broken; do docker rmi "$IMAGE:$version"; done
```
```text
versions 4 4
answered by v1 v2 v3 v4
```"#;

#[test]
fn the_compose_script_leaves_only_the_new_version_and_keeps_the_old_one_if_that_crashes() {
    let text = document(DOCUMENT);
    let fences = fences(&text);
    let file = |wanted: &str| {
        let found = fences.iter().find(|(info, ..)| *info == wanted);
        found.expect("a file in the guide").2.trim_end()
    };
    let steps = STEPS
        .replace("COMPOSE_YAML", file("yaml"))
        .replace("UPDATE_SH", file("sh script"));
    host::walk(DOCUMENT, "muster up --proxy", blocks(&steps, None));
}

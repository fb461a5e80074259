#!/usr/bin/env bash
# Takes the manual's pictures of the web page: starts a store, its agents and some containers on loopback, and writes docs/images/.
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH="$HOME/.cargo/bin:$PATH:/usr/local/sbin:/usr/sbin:/sbin"
if [ "${1-}" != --built ]; then
    dev/scripts/deps.sh demo docker chromium curl
    cargo build -p muster -p demo-web
    exec dev/scripts/with-docker.sh dev/scripts/screenshots.sh --built
fi
muster=$PWD/target/debug/muster web=$PWD/target/debug/demo-web

# Marks this run's image and containers.
readonly RUN="screenshots-$$"
work=$(mktemp -d)
pids=() session=

finish() {
    [ -z "$session" ] || curl -s -o /dev/null -X DELETE "$session" || true
    docker ps -aq --filter "label=run=$RUN" | xargs -r docker rm -f >/dev/null
    docker image rm "muster-demo-web:$RUN" >/dev/null 2>&1 || true
    # The agents first, then the store.
    for ((at = ${#pids[@]} - 1; at >= 0; at--)); do
        kill "${pids[at]}" 2>/dev/null && wait "${pids[at]}" || true
    done
    rm -rf "$work"
}
trap finish EXIT

# Prints the first port from $1 on which nothing listens.
free_port() {
    local port=$1
    while (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do port=$((port + 1)); done
    echo "$port"
}

start() {
    "$@" >>"$work/log" 2>&1 &
    pids+=($!)
}

# Repeats a command for up to a minute.
await() {
    for _ in $(seq 120); do
        "$@" >/dev/null 2>&1 && return
        sleep 0.5
    done
    tail -n 30 "$work/log" >&2
    echo "error: timed out: $*" >&2
    exit 1
}

# container NAME SERVICE ROUTE [OPTIONS…]
container() {
    docker run -d --name "$1" --label "run=$RUN" --label "muster.name=$2" --label "muster.route=$3" "${@:4}" \
        "muster-demo-web:$RUN" >/dev/null
}

# Sends a WebDriver command.
browser() { curl -sf "$session/$1" -d "$2"; }
shows() { browser execute/sync '{"script": "return document.body.innerText", "args": []}' | grep -q "$1"; }

# Chromium aborts a load when any container's interface appears, so this may have to be repeated.
load() {
    browser url '{"url": "about:blank"}' && browser url "{\"url\": \"$store/ui/#/$1\"}" && sleep 2 && shows live
}

# picture NAME VIEW SCALE TEXT…: waits for each text, and saves the whole view.
picture() {
    await load "$2"
    for text in "${@:4}"; do await shows "$text"; done
    local height
    height=$(browser execute/sync '{"script": "return document.body.offsetHeight - 24", "args": []}' | tr -dc 0-9)
    browser goog/cdp/execute '{"cmd": "Page.captureScreenshot", "params": {"captureBeyondViewport": true,
        "clip": {"x": 0, "y": 0, "width": 1200, "height": '"$height"', "scale": '"$3"'}}}' |
        sed 's/.*"data":"\([^"]*\)".*/\1/' | base64 -d >"docs/images/$1.png"
    echo "docs/images/$1.png"
}

# The server and the libraries that it loads.
mkdir "$work/root"
cp "$web" "$work/root/demo-web"
dev/scripts/libraries.sh "$web" | xargs cp --parents -L -t "$work/root"
docker build -q -t "muster-demo-web:$RUN" -f dev/demo/Dockerfile "$work" >/dev/null

store=http://127.0.0.1:$(free_port 23790)
driver=$(free_port 23890)
start "$muster" store --data-dir "$work/store" --listen-client-urls "$store" --advertise-client-urls "$store" \
    --listen-peer-urls "http://127.0.0.1:$(free_port 23990)"
await curl -sf "$store/health"
start "$muster" registrator --endpoints "$store" --node web-1 --internal --filter "labels.run == \"$RUN\""
start "$muster" confd --endpoints "$store" --status-name web-1 --proxy --state-dir "$work/confd" \
    --proxy-listen "127.0.0.1:$(free_port 8080),127.0.0.1:$(free_port 8443)" --private-domains example.com
start chromedriver "--port=$driver"

check=(--label muster.check.http=/health --label muster.check.interval=1s)
for number in 1 2; do
    container "shop-web-$number" shop shop.example.com
    container "shop-api-$number" api shop.example.com/api "${check[@]}" --label muster.route.strip=true \
        --label muster.route.timeout=30s --label muster.route.compress=true
done
container grafana-1 grafana grafana.example.com --label muster.route.allow=10.0.0.0/8
container blog-1 blog blog.example.com
# It listens on another port than the one that it exposes.
container wiki-1 wiki wiki.example.com "${check[@]}" --env PORT=3000

await curl -sf "http://127.0.0.1:$driver/status"
options='"--headless", "--no-sandbox", "--hide-scrollbars", "--disable-lcd-text", "--disable-background-networking"'
id=$(curl -sf "http://127.0.0.1:$driver/session" -d '{"capabilities": {"alwaysMatch": {"goog:chromeOptions": {"args": ['"$options"'],
    "mobileEmulation": {"deviceMetrics": {"width": 1200, "height": 400, "pixelRatio": 1, "mobile": false, "touch": false}}}}}}' |
    sed 's/.*"sessionId":"\([^"]*\)".*/\1/')
session=http://127.0.0.1:$driver/session/$id

mkdir -p docs/images
picture routes routes 1.5 "check fails" "4 routed" "local CA"
picture route route/shop.example.com/api 1 "Options" "shop-api-2"

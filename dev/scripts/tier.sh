#!/usr/bin/env bash
# Runs the tests of profiles in .config/nextest.toml, in one schedule, after it has installed and prepared what they need.
#
#   dev/scripts/tier.sh 'PROFILE…' [ARGUMENT…]    the arguments go to `cargo nextest run`, such as a part of the tests' names
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH="${HOME:-/root}/.cargo/bin:$PATH"
. dev/scripts/profiles.sh

read -r -a profiles <<<"${1-}"
# Without a name, the error lists the names.
filter=$(filter_of "${profiles[@]:-}")
shift
dev/scripts/nextest.sh --check

wrapper=() options=()
for profile in "${profiles[@]}"; do
    case $profile in
        default) dev/scripts/deps.sh test-all engine ;;
        long) dev/scripts/deps.sh long engine ;;
        exotic) dev/scripts/deps.sh test-all long engine ;;
        repeat-engine) dev/scripts/deps.sh engine ;;
        soak | repeat-longer | repeat-faults) dev/scripts/deps.sh long ;;
        peers)
            dev/scripts/deps.sh end-to-end chromium pebble pip dnsmasq
            dev/scripts/peers.sh
            ;;
        upgrade | repeat-upgrade)
            dev/scripts/deps.sh end-to-end systemd
            # MUSTER_EARLIER names the earlier program, if it is built.
            MUSTER_EARLIER=${MUSTER_EARLIER:-$(dev/scripts/earlier.sh "${FROM-}")}
            export MUSTER_EARLIER
            options=(--no-capture)
            ;;
        images)
            # The test runs both image targets, and may have no network then.
            dev/scripts/deps.sh engine systemd
            dev/scripts/dist.sh
            dev/scripts/sbom.sh >/dev/null
            options=(--no-capture)
            ;;
        kubernetes)
            # The cluster has no network, and its images need the binary. So the build comes first.
            dev/scripts/deps.sh kubernetes
            dev/scripts/nextest.sh --no-run
            wrapper=(dev/scripts/no-leftovers.sh dev/scripts/kubernetes.sh) options=(--no-capture)
            ;;
        random)
            dev/scripts/deps.sh end-to-end compose projects pebble
            options=(--no-capture)
            ;;
        repeat-podman)
            dev/scripts/deps.sh end-to-end podman
            export MUSTER_TEST_ENGINE=podman
            ;;
        *) dev/scripts/deps.sh end-to-end ;;
    esac
done

# dev/scripts/run-built.sh starts these engines.
if [ -z "${MUSTER_TEST_ENGINE-}" ]; then
    MUSTER_TESTS_ON_CURRENT=$(pattern_of repeat-engine)
    export MUSTER_TESTS_ON_CURRENT
fi
# A profile's own settings apply if it runs alone.
if [ ${#profiles[@]} = 1 ]; then export NEXTEST_PROFILE=${profiles[0]}; fi
exec dev/scripts/phase.sh "tests: ${profiles[*]}" "${wrapper[@]}" dev/scripts/nextest.sh --filterset "$filter" "${options[@]}" "$@"

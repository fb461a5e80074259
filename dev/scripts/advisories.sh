#!/usr/bin/env bash
# Checks the dependencies against RustSec's advisories, by the rules of deny.toml.
#
#   dev/scripts/advisories.sh          fetches the current database
#   dev/scripts/advisories.sh FOLDER   uses a local git clone of rustsec/advisory-db, which may be bare, and leaves it unchanged
set -euo pipefail
# make passes a leading ~ on, unless the user's shell has expanded it.
copy=${1:+$(realpath --canonicalize-missing "${1/#\~\//$HOME/}")}
cd "$(dirname "$0")/../.."
readonly DENY=("${MUSTER_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/muster}/bin/cargo-deny" --workspace --locked check)
# The folder in which cargo-deny looks for the database. The digits are its hash of the database's URL.
readonly DATABASE=advisory-db-3157b0e258782691

[ -n "$copy" ] || exec "${DENY[@]}" advisories

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# cargo-deny would accept any other repository, and find no advisory in it.
if ! git clone --quiet "$copy" "$work/$DATABASE" 2>/dev/null || ! compgen -G "$work/$DATABASE/crates/*/RUSTSEC-*.md" >/dev/null; then
    echo "error: $copy is not a git clone of RustSec's database" >&2
    echo "hint: make one with git clone https://github.com/rustsec/advisory-db" >&2
    exit 1
fi
# cargo-deny refuses a copy that is older than 90 days, unless it has just been fetched.
git -C "$work/$DATABASE" fetch --quiet
sed "/^\[advisories\]/a db-path = '$work'" deny.toml >"$work/deny.toml"
git -C "$work/$DATABASE" log -1 --format='note: this copy of the database lacks all advisories after %cs (%cr)'
"${DENY[@]}" --config "$work/deny.toml" --disable-fetch advisories

#!/usr/bin/env bash
# The checks of `make lint` that compile nothing. dev/lint/ has the settings and versions of the tools, and the exempt files.
#
#   dev/scripts/lint.sh [CHECK…]    by default all; a check is a function below, such as lint_python
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH="${HOME:-/root}/.cargo/bin:$PATH"
readonly CACHE=${MUSTER_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/muster}
readonly NODE_MODULES=$CACHE/lint/node_modules PYTHON_TOOLS=$CACHE/lint-python
readonly EXEMPT=dev/lint/exempt.txt EXEMPT_COMMIT=6208f88e PAGE=cli/commands/page
# The paths of tests, which are linted but need no types.
readonly TESTS='(^|/)(tests/|test_[^/]*$)|[._]tests?\.[a-z]+$'

# files PATTERN: prints the paths that match. A source archive has no git to ask.
files() {
    find . \( -name target -o -name .git -o -name node_modules -o -name .venv \) -prune -o -type f -printf '%P\n' | sort | only "$1"
}
only() { grep -E "$1" || [ $? = 1 ]; }
without() { grep -vE "$1" || [ $? = 1 ]; }
new_files() { files "$1" | { grep -vxFf $EXEMPT || [ $? = 1 ]; }; }
# with_files COMMAND…: runs it with the paths on the standard input, if there are any.
with_files() { xargs --no-run-if-empty --delimiter '\n' "$@"; }

# The list can only shrink. A shallow clone or a source archive lacks its commit, and can only check that the files exist.
check_exemptions() {
    local released stale
    released=$(git ls-tree -r --name-only $EXEMPT_COMMIT 2>/dev/null) || released=$(<$EXEMPT)
    stale=$(without '^#' <$EXEMPT | grep -vxFf <(files . | grep -xFf <(echo "$released"))) || return 0
    printf 'error: these files are gone, or are newer than %s:\n%s\nhint: delete their lines in %s\n' $EXEMPT_COMMIT "$stale" $EXEMPT >&2
    return 1
}

check_formatting() { cargo fmt --all --check; }

check_licences() { "$CACHE/bin/cargo-deny" --workspace --locked check licenses sources; }

lint_shell() { files '\.sh$|^\.ci/run$' | with_files shellcheck --severity=warning; }

lint_python() { new_files '\.py$' | with_files "$PYTHON_TOOLS/bin/ruff" check --quiet --no-cache --config dev/lint/ruff.toml; }

# One file at a time, because scripts in different folders may have the same name.
type_check_python() {
    new_files '\.py$' | without "$TESTS" | PYTHONPATH=$PYTHON_TOOLS with_files --max-args 1 python3 -m mypy --config-file dev/lint/mypy.ini
}

lint_javascript() {
    local oxlint=("$NODE_MODULES/.bin/oxlint" --deny-warnings --config) status=0
    "${oxlint[@]}" dev/lint/oxlint.json $PAGE || status=1
    new_files '\.[cm]?js$' | without "^$PAGE/" | with_files "${oxlint[@]}" dev/lint/oxlint-node.json || status=1
    return $status
}

# tsc OPTION…: checks the files on the standard input. tsc also reports errors in the files that they import, so those of exempt
# files are dropped. An error's further lines are indented.
tsc() {
    local output status=0
    output=$(with_files "$NODE_MODULES/.bin/tsc" --checkJs --strict --noEmit --pretty false --skipLibCheck --target es2024 \
        --moduleDetection force "$@" 2>&1) || status=$?
    [ $status != 0 ] || return 0
    [ -n "$output" ] || return $status
    awk -F '(' 'NR == FNR { exempt[$0]; next } !/^ / { shown = !($1 in exempt) } shown { print; failed = 1 } END { exit failed }' \
        $EXEMPT - <<<"$output"
}

# The web UI runs in a browser, and other scripts run on Node.
type_check_javascript() {
    local sources status=0
    sources=$(new_files '\.[cm]?js$' | without "$TESTS")
    printf %s "$sources" | only "^$PAGE/" | tsc --module preserve --lib es2024,dom,dom.iterable,dom.asynciterable || status=1
    printf %s "$sources" | without "^$PAGE/" | tsc --module nodenext --lib es2024 --typeRoots "$NODE_MODULES/@types" || status=1
    return $status
}

checks=("$@") failed=()
[ $# -gt 0 ] || checks=(check_formatting lint_shell check_exemptions lint_python type_check_python lint_javascript type_check_javascript check_licences)
for check in "${checks[@]}"; do "$check" || failed+=("$check"); done
[ ${#failed[@]} = 0 ] || { printf 'error: failed: %s\nhint: `dev/scripts/lint.sh %s` repeats that\n' "${failed[*]}" "${failed[*]}" >&2; exit 1; }

#!/usr/bin/env bash
# Prints a line `FUNCTION CHECKSUM` for each test below a folder. The checksum covers the test and the helpers and constants of
# its file, but no comments, imports or other tests. dev/scripts/compatible.sh takes tests with the same line for the same.
# A file that reads its own tree, such as the manual or the templates, has no lines, because those differ between releases.
#
#   dev/scripts/test-checksums.sh FOLDER
set -euo pipefail
texts=$(mktemp -d)
trap 'rm -r "$texts"' EXIT

# rustfmt ends each item of a file with a line that begins with a brace.
grep -rlE --null --include='*.rs' '^#\[(tokio::)?test' "$1" | sort -z | while IFS= read -r -d '' file; do
    awk -v texts="$texts" '
        /CARGO_MANIFEST_DIR|include_(str|bytes)!|source\(\)|shipped\(|document\(|\.md"/ { reads_tree = 1 }
        /^(pub(\(.*\))? )?(use .*|mod .*;)$/ { in_import = 1 }
        in_import { in_import = !/;$/; next }
        /^ *(\/\/|$)/ { next }
        /^#\[(tokio::)?test/ { in_test = 1; body = name = "" }
        !in_test { helpers = helpers $0 "\n"; next }
        name == "" && match($0, /fn [a-z0-9_]+/) { name = substr($0, RSTART + 3, RLENGTH - 3) }
        { body = body $0 "\n" }
        /^}/ { tests[name] = body; in_test = 0 }
        END { if (!reads_tree) for (name in tests) printf "%s%s", helpers, tests[name] >>(texts "/" name) }
    ' "$file"
done
(cd "$texts" && find . -type f -exec sha256sum {} +) | sed -E 's|(\w+)  \./(.*)|\2 \1|' | sort

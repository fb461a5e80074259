#!/usr/bin/env bash
# Prints the licence notices of the third-party code in the program: the crates that are linked for a target, Rust's
# standard library and glibc. The texts are the licence files of those sources; equal ones are printed once.
#
#   dev/scripts/notices.sh [TARGET]    default: this machine's
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH="${HOME:-/root}/.cargo/bin:$PATH" LC_ALL=C

target=${1:-$(rustc -vV | sed -n 's/^host: //p')}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
fail() { printf 'error: %s\nhint: %s\n' "$1" "$2" >&2; exit 1; }
heading() { printf '\n%s\n%s\n\n' ================================================================================ "$1"; }

# Lines of `NAME vVERSION|LICENCE`. The workspace's own crates have their path in parentheses. cargo unpacks every crate
# that it lists.
cargo tree --locked --quiet --package muster --target "$target" --edges normal,no-proc-macro --prefix none --format '{p}|{l}' |
    sed -e '/ (\/.*|/d' -e 's/ (\*)$//' | sort -u >"$work/crates"

# The text for a crate that was published without a licence file.
standard_text() { # standard_text <crate> <licence> <folder>
    case $2 in
        Apache-2.0 | Apache-2.0/MIT | 'Apache-2.0 OR MIT' | 'MIT OR Apache-2.0') cat LICENSE-APACHE ;;
        MIT)
            echo "Copyright (c) the authors of $1"
            sed -n '/^authors = /,/\]/p' "$3/Cargo.toml" | { grep -o '"[^"]*"' || true; } | tr -d '"'
            sed '1,/^Copyright /d' LICENSE-MIT
            ;;
        *) fail "the crate $1 has the licence '$2' and no licence file" "add its text to dev/scripts/notices.sh" ;;
    esac
}

# Lines of `CRATE VERSION: FILE<tab>PATH`. Subfolders hold the licences of code that a crate bundles.
while IFS='|' read -r crate licence; do
    crate=${crate/ v/ }
    folders=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"${crate/ /-}")
    [ -d "${folders[0]}" ] || fail "the source of $crate is not in cargo's registry folder" "build without vendored or git dependencies"
    files=$(find "${folders[0]}" -type d \( -name tests -o -name examples -o -name resources \) -prune -o -type f ! -name '*.rs' \
        -regextype posix-extended -iregex '.*/((un)?licen[cs]e|copying|copyright|notice)[^/]*' -printf "$crate: %P\t%p\n")
    if [ -z "$files" ]; then
        standard_text "$crate" "$licence" "${folders[0]}" >"$work/$crate"
        files="$crate: no licence file; the standard text"$'\t'"$work/$crate"
    fi
    echo "$files"
done <"$work/crates" | sort >"$work/files"

echo "muster for $target contains the following third-party software."
heading 'Crates; their source is published on crates.io'
sed -e 's/ v/ /' -e 's/|/: /' "$work/crates"
awk -F '\t' '
    {
        text = ""
        while ((getline line <$2) > 0) text = text line "\n"
        close($2)
        words = text
        gsub(/[ \t\r\n]+/, "", words)
        if (!(words in number)) { number[words] = ++count; texts[count] = text }
        users[number[words]] = users[number[words]] $1 "\n"
    }
    END { for (at = 1; at <= count; at++) printf "%s\n%s\n%s", rule, users[at], texts[at] }
' rule="$(heading '')" "$work/files"

heading "The standard library of $(rustc --version | cut -d ' ' -f 1,2)"
awk '
    /<pre/ { is_text = 1; text = "" }
    !is_text { print; next }
    { text = text $0 "\n" }
    /<\/pre>/ { is_text = 0; printf "%s", (seen[text]++ ? "(the same text as above)\n" : text) }
' "$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html" |
    sed -e 's/<[^>]*>//g' -e 's/^ *//' -e "s/&#39;\|&#x27;/'/g" -e 's/&#34;\|&quot;/"/g' -e 's/&#x2f;/\//g' \
        -e 's/&#60;\|&lt;/</g' -e 's/&#62;\|&gt;/>/g' -e 's/&#38;\|&amp;/\&/g' | cat --squeeze-blank

heading 'The GNU C Library'
cat <<END
The published program is linked statically with glibc, which is licensed under the GNU Lesser General Public License 2.1
or later. Its source is at https://www.gnu.org/software/libc/. To link muster with another glibc, run dev/scripts/dist.sh in
muster's source.

END
for file in /usr/share/doc/libc6/copyright /usr/share/common-licenses/LGPL-2.1; do
    cat "$file" || fail "cannot read glibc's licence in $file" "build the release on Debian or Ubuntu"
done

# shellcheck shell=bash
# Reads the profiles of .config/nextest.toml, without cargo-nextest or Python. Sourced from the repository's root.

readonly PROFILES=.config/nextest.toml

# Prints the name of each profile that has a filter.
filtered_profiles() { awk -F '[].]' '/^\[/ { name = $2 } /^default-filter = / { print name }' $PROFILES; }

# written_filter PROFILE: prints its filter on one line.
written_filter() {
    sed -n "/^\[profile\.$1\]\$/,/^\[/p" $PROFILES | sed -n "/^default-filter = '''\$/,/^'''\$/{/'''/!p}" | paste -s -d ' ' | grep '[^ ]' && return
    printf 'error: %s has no filter for "%s"\nhint: use one of: default %s\n' $PROFILES "$1" "$(filtered_profiles | paste -s -d ' ')" >&2
    return 1
}

# filter_of PROFILE…: prints one filter for the tests of all these profiles.
filter_of() {
    local name filter union='' others
    for name; do
        if [ "$name" = default ]; then
            mapfile -t others < <(filtered_profiles | grep -v '^repeat-')
            filter="not ($(filter_of "${others[@]}"))" || return
        else
            filter=$(written_filter "$name") || return
        fi
        union+="${union:+ | }($filter)"
    done
    echo "$union"
}

# pattern_of PROFILE: prints the regular expressions in its filter as one.
pattern_of() { written_filter "$1" | grep -oE 'test\(/[^/]+/\)' | cut -d / -f 2 | paste -s -d '|'; }

# read_for_cargo PROFILE TARGETS SKIPS: translates its filter, into the array TARGETS for `cargo test` and the array SKIPS for the tests.
read_for_cargo() {
    local -n cargo_targets=$2 cargo_skips=$3
    local filter term terms
    filter=$(written_filter "$1") || return
    read -r -a terms <<<"${filter//- test(/-test(}"
    for term in "${terms[@]}"; do
        if [[ $term =~ ^\(?kind\(lib\)\)?$ ]]; then
            cargo_targets+=(--lib)
        elif [[ $term =~ ^\(?kind\(bin\)\)?$ ]]; then
            cargo_targets+=(--bins)
        elif [[ $term =~ ^\(?binary\(=([a-z0-9_]+)\)\)?$ ]]; then
            cargo_targets+=("--test=${BASH_REMATCH[1]}")
        elif [[ $term =~ ^-test\(([a-z0-9_:]+)\)$ ]]; then
            cargo_skips+=("--skip=${BASH_REMATCH[1]}")
        elif [ "$term" != '|' ]; then
            printf 'error: cargo cannot select by "%s" in the profile %s\nhint: %s lists the terms above the profile quick\n' "$term" "$1" $PROFILES >&2
            return 1
        fi
    done
}

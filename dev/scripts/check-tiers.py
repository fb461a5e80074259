#!/usr/bin/env python3
"""Checks .config/nextest.toml against the workspace's tests, which it builds if necessary, and prints the size of each tier.

It fails unless every test has exactly one tier, no test is ignored, and every term of a filter matches a test.
"""

import doctest
import json
import os
import re
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

ROOT = Path(__file__).resolve().parents[2]
SETTINGS = ".config/nextest.toml"
CACHE = Path(os.environ.get("MUSTER_CACHE") or Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "muster")
NEXTEST = [str(CACHE / "bin/cargo-nextest"), "nextest"]
# A term of a filter: its function, and a regular expression or a text.
TERM = re.compile(r"(\w+)\((/[^/]*/|[^()]*)\)")


class Test(NamedTuple):
    """The first four fields are named after the functions of a filter."""

    test: str
    binary: str = "all"
    package: str = "muster"
    kind: str = "test"
    is_ignored: bool = False


def tier_faults(tests: set[Test], tiers: dict[str, set[Test]]) -> Iterator[str]:
    """
    >>> a, b, c = Test("a"), Test("b"), Test("c", is_ignored=True)
    >>> print(*tier_faults({a, b, c}, {"long": {a, c}, "soak": {a}}), sep="\\n")
    all a has 2 tiers (long, soak): give it exactly one
    all b has 0 tiers (): give it exactly one
    all c is ignored: remove the attribute, and give the test a tier
    """
    for test in sorted(tests):
        names = [name for name, members in tiers.items() if test in members]
        if len(names) != 1:
            yield f"{test.binary} {test.test} has {len(names)} tiers ({', '.join(names)}): give it exactly one"
        if test.is_ignored:
            yield f"{test.binary} {test.test} is ignored: remove the attribute, and give the test a tier"


def matches(pattern: str, value: str) -> bool:
    if pattern.startswith("/"):
        return re.search(pattern[1:-1], value) is not None
    return value == pattern[1:] if pattern.startswith("=") else pattern in value


def term_faults(tests: set[Test], filterset: str) -> Iterator[str]:
    """
    >>> filterset = "(test(=a::b) | test(=a) | test(/^(a|c)::/) | test(/^b/)) & binary(=all) - test(:b) - test(c)"
    >>> [fault.split()[0] for fault in term_faults({Test("a::b")}, filterset)]
    ['test(=a)', 'test(/^b/)', 'test(c)']
    """
    for function, pattern in TERM.findall(filterset):
        if function not in Test._fields:
            yield f"{function}({pattern}) is unknown to this check: use test, binary, package or kind"
        elif not any(matches(pattern, getattr(test, function)) for test in tests):
            yield f"{function}({pattern}) matches no test: correct or remove it"


def output_of(*command: str) -> str:
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        sys.exit(f"{result.stderr}error: {' '.join(command[:3])} failed; see above")
    return result.stdout


def build(folder: Path) -> list[str]:
    """Returns the arguments with which cargo-nextest uses that build, and does not ask cargo again."""
    cargo, binaries = folder / "cargo.json", folder / "binaries.json"
    binaries.write_text(output_of(*NEXTEST, "list", "--workspace", "--cargo-quiet", "--list-type=binaries-only", "--message-format=json"))
    cargo.write_text(output_of("cargo", "metadata", "--format-version=1", "--no-deps"))
    return [f"--cargo-metadata={cargo}", f"--binaries-metadata={binaries}"]


def list_tests(*arguments: str) -> set[Test]:
    listing = json.loads(output_of(*NEXTEST, "list", "--run-ignored=all", "--message-format=json", *arguments))
    return {
        Test(name, suite["binary-name"], suite["package-name"], suite["kind"], case["ignored"])
        for suite in listing["rust-suites"].values()
        for name, case in suite["testcases"].items()
        if case["filter-match"]["status"] == "matches"
    }


def main() -> None:
    if doctest.testmod().failed:
        sys.exit("error: the check fails on its own examples")
    profiles: dict[str, Any] = tomllib.loads((ROOT / SETTINGS).read_text())["profile"]
    filters = {name: profile["default-filter"] for name, profile in profiles.items() if "default-filter" in profile}
    with tempfile.TemporaryDirectory() as folder:
        built = build(Path(folder))
        tests = list_tests(*built)
        tiers = {name: list_tests(*built, f"--profile={name}") for name in filters if not name.startswith("repeat-")}
        # This is the filter that runs, so a profile that the shell misreads shows as a fault.
        remainder = output_of("bash", "-c", ". dev/scripts/profiles.sh && filter_of default")
        tiers["default"] = list_tests(*built, f"--filterset={remainder}")

    faults = list(tier_faults(tests, tiers))
    for filterset in [*filters.values(), *(override["filter"] for override in profiles["default"]["overrides"])]:
        faults += term_faults(tests, filterset)
    print(", ".join(f"{name} {len(members)}" for name, members in tiers.items()))
    if faults:
        sys.exit("\n".join(f"error: {SETTINGS}: {fault}" for fault in faults))


if __name__ == "__main__":
    main()

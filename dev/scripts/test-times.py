#!/usr/bin/env python3
"""Prints where a test run has spent its time.

    dev/scripts/test-times.py FILE…

A file is a report of cargo-nextest (target/nextest/PROFILE/junit.xml), or the output of `make test`. That output has only
the time of each suite, so the slowest tests come from the reports.
"""

import re
import sys
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

SLOWEST_COUNT = 20
# Quicker suites share one row.
SUITE_SECONDS_MIN = 1.0
# The binary of tests/all.rs, in which each top-level module is a suite.
END_TO_END = "muster::all"
# A suite in the output of `cargo test`: its source file, its binary, the counts of passed and failed tests, and its seconds.
CARGO_SUITE = re.compile(
    r"Running (?:unittests )?(\S+) \(\S*/(\w+)-\w+\)$.*?^test result: \w+\. (\d+) passed; (\d+) failed;.*? finished in ([\d.]+)s$",
    re.MULTILINE | re.DOTALL,
)


class Row(NamedTuple):
    seconds: float
    tests: int
    name: str


def total(name: str, rows: list[Row]) -> Row:
    return Row(sum(row.seconds for row in rows), sum(row.tests for row in rows), name)


def print_table(title: str, rows: Iterable[Row]) -> None:
    print(f"\n{title}\n{'seconds':>9} {'tests':>6}")
    for row in rows:
        print(f"{row.seconds:9.1f} {row.tests:6}  {row.name}")


def print_suites(title: str, suites: list[Row]) -> None:
    rows = sorted((suite for suite in suites if suite.seconds >= SUITE_SECONDS_MIN), reverse=True)
    quick = [suite for suite in suites if suite.seconds < SUITE_SECONDS_MIN]
    if quick:
        rows.append(total(f"quicker suites ({len(quick)})", quick))
    print_table(title, [*rows, total("total", suites)])


def print_cargo_output(text: str) -> None:
    suites = [
        Row(float(seconds), int(passed) + int(failed), f"{binary} ({source})")
        for source, binary, passed, failed, seconds in CARGO_SUITE.findall(text)
    ]
    print_suites("Suites of `make test`, which run one after the other", suites)


def print_report(text: str) -> None:
    suites: dict[str, list[Row]] = defaultdict(list)
    for case in ElementTree.fromstring(text).iter("testcase"):
        binary, name = case.attrib["classname"], case.attrib["name"]
        suite = name.split("::")[0] if binary == END_TO_END else binary
        suites[suite].append(Row(float(case.attrib["time"]), 1, name if binary == END_TO_END else f"{binary} {name}"))
    print_suites("Suites of cargo-nextest: the sum of their tests, several of which run at once", [total(*suite) for suite in suites.items()])
    tests = sorted((test for suite in suites.values() for test in suite), reverse=True)
    print_table("Slowest tests", tests[:SLOWEST_COUNT])


def main(files: list[Path]) -> None:
    for file in files:
        text = file.read_text(encoding="utf-8", errors="replace")
        if file.suffix == ".xml":
            print_report(text)
        else:
            print_cargo_output(text)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit("usage: dev/scripts/test-times.py FILE…")
    main([Path(name) for name in sys.argv[1:]])

#!/usr/bin/env python3
"""Measures confd's CPU time with 200 and 2,000 files, as one `for_each` and as separate resources.

Each file lists one service and reads one shared key, and all files share a reload command. Linear growth is a factor of 10.

    dev/bench/scripts/files.py target/release/muster
"""

import argparse
import json
import os
import resource
import shutil
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

TEMPLATE = """# {{ vars.each }}
workers {{ getv(key='/app/workers') | int }};
{% for instance in services(name=vars.each, state='up') %}server {{ instance.address }}:{{ instance.port }};
{% endfor %}"""
# confd is at rest when it uses less CPU time than this in one period.
REST_PERIOD_SECONDS, REST_CPU_MS = 1, 3
TIMEOUT_SECONDS = 3600
# The store takes 128 operations in one transaction.
BATCH = 100

Process = subprocess.Popen[bytes]
# The CPU time in milliseconds, and the number of reloads.
Cost = tuple[float, int]


def record(name: str, port: int) -> str:
    address = {"address": "10.0.0.1", "family": "ipv4"}
    return json.dumps({
        "version": 1, "id": name, "instance": name, "name": name, "node": "other", "address": "10.0.0.1",
        "addresses": [address], "port": port, "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10,
        "state": "up", "tags": [], "meta": {}, "updated_at": "2026-01-01T00:00:00.000Z"})


def free_url() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"http://127.0.0.1:{listener.getsockname()[1]}"


def cpu_ms(process: Process) -> float:
    """The time of all its threads, without its commands. The number is that of clock_getcpuclockid(3)."""
    return time.clock_gettime((~process.pid << 3) | 2) * 1000


class Site:
    """A store with `count` services, and a folder of resources for them."""

    def __init__(self, options: argparse.Namespace, folder: Path, shape: str, count: int) -> None:
        self.options, self.folder, self.names = options, folder, [f"s{at}" for at in range(count)]
        self.endpoint = free_url()
        self.processes: list[Process] = []
        reload = f"echo >> {folder}/reloads" + (" # {{dest}}" if options.own_reloads else "")
        common = f"src: site.tera\nkeys: [/services/, /app/]\nreload_cmd: '{reload}'\n"
        # confd watches its folder, so the log and the state lie outside.
        for name in ["confd/templates", "confd/conf.d", "out"]:
            (folder / name).mkdir(parents=True)
        (folder / "confd/templates/site.tera").write_text(TEMPLATE)
        if shape == "for_each":
            (folder / "confd/conf.d/sites.yaml").write_text(f"{common}for_each: /services\ndest: {folder}/out/{{{{name}}}}\n")
        else:
            for name in self.names:
                (folder / f"confd/conf.d/{name}.yaml").write_text(f"{common}vars: {{each: {name}}}\ndest: {folder}/out/{name}\n")

    def spawn(self, *words: str | Path) -> Process:
        with (self.folder / "log").open("a") as log:
            process = subprocess.Popen([self.options.program, *words], stdout=log, stderr=log)
        self.processes.append(process)
        return process

    def start_store(self) -> None:
        peer = free_url()
        self.spawn("store", "--data-dir", self.folder / "store", "--listen-client-urls", self.endpoint,
                   "--advertise-client-urls", self.endpoint, "--listen-peer-urls", peer)
        self.put({"/app/workers": "1"})
        for start in range(0, len(self.names), BATCH):
            self.put({f"/services/{name}/{name}": record(name, 80) for name in self.names[start:start + BATCH]})

    def close(self) -> None:
        for process in reversed(self.processes):
            process.kill()
            process.wait()

    def put(self, values: dict[str, str]) -> None:
        lines = "".join(f"put {key} {json.dumps(value)}\n" for key, value in values.items())
        command = [self.options.program, "ctl", "--endpoints", self.endpoint, "--dial-timeout=30s", "--command-timeout=30s", "txn"]
        subprocess.run(command, input=f"\n{lines}\n\n", text=True, check=True, stdout=subprocess.DEVNULL)

    def confd(self, mode: str) -> Process:
        return self.spawn("confd", mode, "--endpoints", self.endpoint, "--confdir", self.folder / "confd",
                          "--state-dir", self.folder / "state")

    def reloads(self) -> int:
        path = self.folder / "reloads"
        return len(path.read_text()) if path.exists() else 0

    def have(self, names: list[str], text: str) -> bool:
        paths = (self.folder / "out" / name for name in names)
        return all(path.exists() and text in path.read_text() for path in paths)

    def run_once(self, mode: str, expected_status: int, workers: int) -> Cost:
        before, reloads = resource.getrusage(resource.RUSAGE_CHILDREN), self.reloads()
        status = self.confd(mode).wait(TIMEOUT_SECONDS)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        if status != expected_status or not self.have(self.names, f"workers {workers};"):
            raise SystemExit(f"{mode} ended with {status}:\n{(self.folder / 'log').read_text()[-2000:]}")
        seconds = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
        return seconds * 1000, self.reloads() - reloads

    def settle(self, confd: Process, values: dict[str, str], names: list[str], text: str) -> Cost:
        """Puts the values, and waits until the named files have the text and confd is at rest."""
        start, reloads = cpu_ms(confd) if values else 0, self.reloads()
        if values:
            self.put(values)
        end, last = time.monotonic() + TIMEOUT_SECONDS, start
        while time.monotonic() < end and confd.poll() is None:
            time.sleep(REST_PERIOD_SECONDS)
            before, last = last, cpu_ms(confd)
            if last - before < REST_CPU_MS and self.have(names, text):
                return last - start, self.reloads() - reloads
        raise SystemExit(f"the files did not get {text!r}:\n{(self.folder / 'log').read_text()[-2000:]}")

    def measure(self) -> Iterator[tuple[str, Cost]]:
        """Yields each case with its CPU time and its reloads."""
        first, key = self.names[:1], "/services/s0/s0"
        yield "`--onetime`, first run", self.run_once("--onetime", 0, 1)
        yield "`--onetime`, nothing to change", self.run_once("--onetime", 0, 1)
        self.put({"/app/workers": "2"})
        yield "`confd diff`, all files differ", self.run_once("diff", 2, 1)
        yield "`--onetime`, all files change", self.run_once("--onetime", 0, 2)
        confd = self.confd("--watch")
        yield "start, nothing to change", self.settle(confd, {}, self.names, "workers 2;")
        yield "a key that all files read", self.settle(confd, {"/app/workers": "3"}, self.names, "workers 3;")
        yield "one instance changes", self.settle(confd, {key: record("s0", 81)}, first, ":81;")
        values = {key: record("s0", 82), "/app/workers": "many"}
        yield "an instance changes with an invalid key", self.settle(confd, values, first, ":82;")
        yield "an instance changes after that", self.settle(confd, {key: record("s0", 83)}, first, ":83;")
        confd.terminate()
        confd.wait()
        self.put({key: record("s0", 84)})
        confd = self.confd("--watch")
        yield "start during that error", self.settle(confd, {}, first, ":84;")
        yield "the key is fixed", self.settle(confd, {"/app/workers": "4"}, self.names, "workers 4;")


def run(options: argparse.Namespace, shape: str, count: int) -> dict[str, Cost]:
    folder = Path(tempfile.mkdtemp())
    site = Site(options, folder, shape, count)
    try:
        site.start_store()
        return dict(site.measure())
    finally:
        site.close()
        shutil.rmtree(folder)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--files", type=int, nargs=2, default=[200, 2000], metavar=("SMALL", "LARGE"))
    parser.add_argument("--shape", choices=["for_each", "resources"], action="append")
    parser.add_argument("--own-reloads", action="store_true", help="give each file a reload command of its own")
    parser.add_argument("--rounds", type=int, default=1, help="report the median of this many rounds")
    options = parser.parse_args()
    small, large = options.files
    print(f"| files | case | CPU with {small:,} | with {large:,} | factor | reloads |\n|---|---|--:|--:|--:|--:|", flush=True)
    for shape in options.shape or ["for_each", "resources"]:
        results = [[run(options, shape, count) for _ in range(options.rounds)] for count in options.files]
        for case in results[0][0]:
            few, many = (statistics.median(result[case][0] for result in rounds) for rounds in results)
            reloads = " and ".join(str(max(result[case][1] for result in rounds)) for rounds in results)
            print(f"| {shape} | {case} | {few:,.0f} ms | {many:,.0f} ms | {many / few:.1f} | {reloads} |", flush=True)


if __name__ == "__main__":
    main()

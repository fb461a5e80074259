#!/usr/bin/env python3
"""Measures the CPU time of muster's commands at two sizes, of which the second is ten times the first.

Linear growth is a factor of 10 at most. The commands that need a host run against `muster up --proxy nginx` and a mock engine.

    dev/bench/scripts/commands.py target/release/muster
"""

import argparse
import contextlib
import hashlib
import http.client
import json
import os
import re
import socket
import socketserver
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

# Some work of a start follows only after ten seconds, and is not part of the idle cost.
SETTLE_SECONDS, IDLE_SECONDS = 15, 10
# `muster up` is at rest when it uses less CPU time than this in one period.
REST_PERIOD_SECONDS, REST_CPU_MS = 1, 100
TIMEOUT_SECONDS = 120

Json = dict[str, Any]
Labels = dict[str, str]


class Cost(NamedTuple):
    cpu_ms: float
    wall_ms: float


Results = Iterator[tuple[str, Cost]]


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def cpu_ms(process: subprocess.Popen[bytes]) -> float:
    """The time of all its threads, without its children. The number is that of clock_getcpuclockid(3)."""
    return time.clock_gettime((~process.pid << 3) | 2) * 1000


class Folder:
    """The files of one case at one size, and the way to run commands on them."""

    def __init__(self, program: str, path: Path) -> None:
        self.program, self.path = program, path
        # Without a case's own store and engine, a command must not find those of this machine.
        nowhere = f"http://127.0.0.1:{free_port()}"
        self.env = {"PATH": os.environ["PATH"], "HOME": str(path), "DOCKER_HOST": f"unix://{path}/engine"}
        self.env |= dict.fromkeys(["MUSTER_ENDPOINTS", "MUSTER_DNS_ENDPOINTS", "ETCDCTL_ENDPOINTS"], nowhere)

    def write(self, name: str, content: str | Json | list[Json]) -> None:
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        (self.path / name).write_text(content if isinstance(content, str) else json.dumps(content))

    def run(self, line: str, statuses: tuple[int, ...] = (0,)) -> Cost:
        with (self.path / "output").open("w") as output:
            start = time.monotonic()
            process = subprocess.Popen([self.program, *line.split()], cwd=self.path, env=self.env, stdout=output, stderr=output)
            _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode not in statuses:
            raise SystemExit(f"`{line}` ended with {process.returncode}:\n{(self.path / 'output').read_text()[-2000:]}")
        return Cost((usage.ru_utime + usage.ru_stime) * 1000, (time.monotonic() - start) * 1000)

    def both(self, name: str, line: str, statuses: tuple[int, ...] = (0,)) -> Results:
        yield f"`{name}`", self.run(line, statuses)
        yield f"`{name} --json`", self.run(f"{line} --json", statuses)


class Handler(BaseHTTPRequestHandler):
    """Answers as every container, or as their engine."""

    protocol_version = "HTTP/1.1"
    # The head and the body leave in one write.
    wbufsize = -1

    def log_message(self, format: str, *args: object) -> None:
        pass

    def do_GET(self) -> None:
        path = re.sub(r"^/v1\.\d+", "", urlsplit(self.path).path)
        body: bytes | None = b"OK"
        if isinstance(self.server, Engine):
            if path == "/events":
                self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
                self.wfile.flush()
                self.rfile.read()
                return
            body = b"[]" if "created" in self.path else self.server.responses.get(path)
        self.send_response(200 if body else 404)
        body = body or b'{"message": "not found"}'
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Engine(socketserver.ThreadingUnixStreamServer):
    """A mock engine with running containers, which all have one address."""

    daemon_threads, request_queue_size = True, 128

    def __init__(self, path: Path, containers: dict[str, Labels], port: int) -> None:
        super().__init__(str(path), Handler)
        responses: Json = {"/_ping": "OK", "/info": {"Name": "bench"}, "/version": {"Version": "29.0.0", "ApiVersion": "1.52"}}
        summaries = responses["/containers/json"] = []
        for name, labels in containers.items():
            identity, networks = hashlib.sha256(name.encode()).hexdigest(), {"Networks": {"bridge": {"IPAddress": "127.0.0.1"}}}
            summaries.append({"Id": identity, "Names": [f"/{name}"], "Image": name, "State": "running", "Labels": labels})
            responses[f"/containers/{identity}/json"] = responses[f"/containers/{name}/json"] = {
                "Id": identity, "Name": f"/{name}", "HostConfig": {"NetworkMode": "bridge"}, "NetworkSettings": networks,
                "State": {"Status": "running", "Running": True, "StartedAt": "2026-01-01T00:00:00Z"},
                "Config": {"Image": name, "Labels": labels, "ExposedPorts": {f"{port}/tcp": {}}}}
        self.responses = {path: json.dumps(value).encode() for path, value in responses.items()}


class Service(ThreadingHTTPServer):
    request_queue_size = 4096


def is_served(port: int, host: str) -> bool:
    with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=5)) as connection:
        connection.request("GET", "/", headers={"Host": host})
        return connection.getresponse().status < 400
    return False


@contextlib.contextmanager
def host(folder: Folder, containers: dict[str, Labels], last_name: str) -> Iterator[tuple[subprocess.Popen[bytes], Cost]]:
    """Runs `muster up` until it is at rest. Yields the process, and what it took to serve `last_name`."""
    with contextlib.ExitStack() as stack:
        service = Service(("127.0.0.1", 0), Handler)
        for server in [service, Engine(folder.path / "engine", containers, service.server_port)]:
            threading.Thread(target=stack.enter_context(server).serve_forever, daemon=True).start()
            stack.callback(server.shutdown)
        port, endpoint = free_port(), folder.env["MUSTER_ENDPOINTS"]
        line = (f"up --proxy nginx --internal --labels traefik --data-dir {folder.path}/data --confdir {folder.path}/confd "
                f"--listen-client-urls {endpoint} --proxy-listen 127.0.0.1:{port},127.0.0.1:{free_port()}")
        (folder.path / "confd/conf.d").mkdir(parents=True)
        log, start = stack.enter_context((folder.path / "log").open("w")), time.monotonic()
        up = stack.enter_context(subprocess.Popen([folder.program, *line.split()], env=folder.env, stdout=log, stderr=log))
        stack.callback(up.terminate)
        while not is_served(port, last_name):
            if up.poll() is not None or time.monotonic() > start + TIMEOUT_SECONDS:
                raise SystemExit(f"{last_name} is not served:\n{(folder.path / 'log').read_text()[-2000:]}")
            time.sleep(0.05)
        served, before = Cost(cpu_ms(up), (time.monotonic() - start) * 1000), 0.0
        while cpu_ms(up) - before > REST_CPU_MS and time.monotonic() < start + TIMEOUT_SECONDS:
            before = cpu_ms(up)
            time.sleep(REST_PERIOD_SECONDS)
        yield up, served


CONFD = "--confdir confd --state-dir state --backend file --file keys.json"


def add_resource(folder: Folder, name: str, template: str, old: str = "old\n", suffix: str = "tera") -> None:
    folder.write(f"confd/templates/{name}.{suffix}", template)
    folder.write(f"confd/conf.d/{name}.yaml", {"src": f"{name}.{suffix}", "dest": f"{folder.path}/out/{name}", "keys": ["/"]})
    folder.write(f"out/{name}", old)


def resources(folder: Folder, count: int) -> Results:
    folder.write("keys.json", {f"s{at}": {"port": at, "password": f"hunter-{at}-x"} for at in range(count)})
    for at in range(count):
        add_resource(folder, f"s{at}", f"port {{{{ getv(key='/s{at}/port') }}}}\n")
        folder.write(f"confd/tests/s{at}.yaml", [{"resource": f"s{at}", "keys": {f"/s{at}/port": "1"}, "expect": "port 1\n"}])
    yield from folder.both("confd diff", f"confd diff {CONFD}", (2,))
    yield from folder.both("confd lint", f"confd lint {CONFD}")
    yield from folder.both("confd test", f"confd test {CONFD}")
    yield "`confd render`", folder.run(f"confd render {CONFD}")
    yield "`confd render --explain`", folder.run(f"confd render --explain {CONFD}")
    yield "`confd doctor`", folder.run(f"confd doctor {CONFD}", (0, 1))
    yield "`confd --noop`", folder.run(f"confd --onetime --noop {CONFD}")
    folder.run(f"confd --onetime {CONFD}")
    yield from folder.both("confd history", f"confd history {CONFD}")


def secrets(folder: Folder, count: int) -> Results:
    folder.write("keys.json", {f"s{at}": {"password": f"hunter-{at}-x"} for at in range(count)})
    old = "".join(f"user /s{at}/password earlier-{at};\n" for at in range(count))
    add_resource(folder, "a", "{% for pair in gets(pattern='/*/password') %}user {{ pair.key }} {{ pair.value }};\n{% endfor %}", old)
    yield "`confd diff`", folder.run(f"confd diff {CONFD}", (2,))


def changed_lines(folder: Folder, count: int) -> Results:
    folder.write("keys.json", {"a": 1})
    # Each line moves, and its neighbour gets another value.
    lines = [f"server s{at};\nweight {at % 97};\n" for at in range(count // 2)]
    add_resource(folder, "a", "".join(reversed(lines)).replace("weight ", "weight 1"), "".join(lines))
    yield "`confd diff`", folder.run(f"confd diff {CONFD}", (2,))


def template_tags(folder: Folder, count: int) -> Results:
    folder.write("keys.json", {"a": 1})
    for language, suffix, tag in [("Tera", "tera", "{{ getv(key='/a') }}\n"), ("Go", "tmpl", '{{ getv "/a" }}\n')]:
        add_resource(folder, suffix, tag * count, suffix=suffix)
        for verb in ["render", "lint"]:
            yield f"`confd {verb}`, {language}", folder.run(f"confd {verb} {suffix} {CONFD}")


def lint(folder: Folder, services: dict[str, Labels]) -> Results:
    folder.write("compose.yml", {"services": {name: {"expose": [80], "labels": labels} for name, labels in services.items()}})
    folder.write("policies.yaml", {"policies": {"office": {"allow": "10.0.0.0/8"}}})
    yield from folder.both("registrator lint", "registrator lint compose.yml --labels traefik --policies policies.yaml")


def routed(count: int) -> dict[str, Labels]:
    return {f"s{at}": {"muster.name": f"s{at}", "muster.route": f"s{at}.localhost"} for at in range(count)}


def route_list(count: int) -> dict[str, Labels]:
    return {"many": {"muster.route": ",".join(f"s{at}.localhost" for at in range(count))}}


def compose_services(folder: Folder, count: int) -> Results:
    return lint(folder, routed(count))


def label_tags(folder: Folder, count: int) -> Results:
    return lint(folder, {"a": {"muster.tags": ",".join(f"t{at}" for at in range(count))}})


def label_routes(folder: Folder, count: int) -> Results:
    return lint(folder, route_list(count))


def routers(folder: Folder, count: int) -> Results:
    rules = {f"traefik.http.routers.s{at}.rule": f"Host(`s{at}.localhost`)" for at in range(count)}
    containers = {"many": {"traefik.enable": "true"} | rules}
    yield from lint(folder, containers)
    with host(folder, containers, f"s{count - 1}.localhost") as (_, served):
        yield "`up`, until the last is served", served


def container_routes(folder: Folder, count: int) -> Results:
    with host(folder, route_list(count), f"s{count - 1}.localhost"):
        yield from folder.both("explain CONTAINER", "explain many")


def routes(folder: Folder, count: int) -> Results:
    with host(folder, routed(count), f"s{count - 1}.localhost") as (up, served):
        yield "`up`, until the last is served", served
        settled_at = time.monotonic() + SETTLE_SECONDS
        for line in ["routes", "services", "traffic", "status", "agents", "hosts", "certs"]:
            yield from folder.both(line, line)
        yield from folder.both("registrator plan", "registrator plan --internal", (0, 2))
        # The state of this machine may give a warning or an error.
        yield from folder.both("doctor", "doctor", (0, 1, 3))
        for name, subject in [("ADDRESS", "s1.localhost"), ("CONTAINER", "s1"), ("DNS-NAME", "s1.muster.internal")]:
            yield from folder.both(f"explain {name}", f"explain {subject}", (0, 1))
        yield "`registrator lint CONTAINER`", folder.run("registrator lint s1", (0, 1))
        time.sleep(max(0, settled_at - time.monotonic()))
        before = cpu_ms(up)
        time.sleep(IDLE_SECONDS)
        yield f"`up`, idle for {IDLE_SECONDS} s", Cost(cpu_ms(up) - before, IDLE_SECONDS * 1000)
        yield "`drain`", folder.run("drain s1")
        yield "`undrain`", folder.run("undrain s1")
        yield "`grant add`", folder.run("grant add shop --read /shop/")
        yield from folder.both("grant list", "grant list")
        yield from folder.both("invite", f"invite --data-dir data --fleet-address 127.0.0.1:{free_port()}")
        yield from folder.both("invite list", "invite list --data-dir data")


def keys(folder: Folder, count: int) -> Results:
    folder.write("policies.yaml", {"policies": {f"p{at}": {"allow": "10.0.0.0/8"} for at in range(count)}})
    with host(folder, routed(1), "s0.localhost"):
        # One change is limited to a transaction.
        for start in range(0, count, 100):
            folder.write("settings.json", {f"k{at}": at for at in range(start, start + 100)})
            folder.run("config apply /shop/ settings.json --now")
        folder.write("settings.json", {f"k{at}": at or "new" for at in range(count)})
        yield "`config apply`, one key differs", folder.run("config apply /shop/ settings.json --now")
        yield "`config set`", folder.run("config set /shop/k1=new --now")
        yield "`policy apply`", folder.run("policy apply policies.yaml")
        for name, operand in [("policy list", ""), ("config get", "/shop/"), ("config log", "/shop/")]:
            yield from folder.both(name, f"{name} {operand}")
        for form in ["simple", "json"]:
            yield f"`ctl get --prefix -w {form}`", folder.run(f"ctl get / --prefix -w {form}")
        yield "`ctl snapshot save`", folder.run("ctl snapshot save snapshot")
        yield "`utl snapshot status`", folder.run("utl snapshot status snapshot")
        yield "`utl snapshot restore`", folder.run("utl snapshot restore snapshot --data-dir restored")


def certificates(folder: Folder, count: int) -> Results:
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -addext basicConstraints=CA:false"
    (folder.path / "certs").mkdir()
    for name in (f"s{at}.example.com" for at in range(count)):
        line = f"{request} -subj /CN={name} -addext subjectAltName=DNS:{name} -keyout {name}.key -out {name}.crt"
        subprocess.run(line.split(), cwd=folder.path / "certs", check=True, capture_output=True)
    with host(folder, routed(1), "s0.localhost"):
        folder.env["MUSTER_SEALING_KEY"] = f"{folder.path}/data/sealing.key"
        yield from folder.both("certs import", "certs import certs")
        yield from folder.both("certs export", "certs export s1.example.com exported")


def project(folder: Folder, count: int) -> Results:
    services = {name: {"image": "shop", "expose": [80], "labels": labels} for name, labels in routed(count).items()}
    folder.write("compose.yml", {"name": "shop", "services": services})
    with host(folder, routed(1), "s0.localhost"):
        yield from folder.both("deploy --dry-run", "deploy --dry-run")


# What grows, and its smaller size.
CASES: list[tuple[Callable[[Folder, int], Results], str, int]] = [
    (resources, "resources, each with a secret key", 200),
    (secrets, "secret keys in one file", 200),
    (changed_lines, "lines of a changed file", 10_000),
    (template_tags, "tags in a template", 5_000),
    (compose_services, "Compose services", 200),
    (label_tags, "tags in a label", 1_000),
    (label_routes, "routes in a label", 200),
    (routers, "Traefik routers of a container", 200),
    (container_routes, "routes of a container", 20),
    (routes, "containers, each with a route", 200),
    (keys, "keys and policies", 200),
    (certificates, "imported certificates", 100),
    (project, "services of a Compose project", 30),
]


def run(program: str, case: Callable[[Folder, int], Results], count: int) -> dict[str, Cost]:
    with tempfile.TemporaryDirectory() as path:
        # nginx's workers run as another user.
        os.chmod(path, 0o755)
        return dict(case(Folder(program, Path(path)), count))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--case", choices=[case.__name__ for case, _, _ in CASES], action="append")
    parser.add_argument("--scale", type=float, default=1, help="multiply all sizes by this number")
    options = parser.parse_args()
    print("| what grows | command | CPU, small | large | factor | wall time, large |\n|---|---|--:|--:|--:|--:|", flush=True)
    for case, what, size in CASES:
        if options.case and case.__name__ not in options.case:
            continue
        count = round(size * options.scale)
        small, large = run(options.program, case, count), run(options.program, case, count * 10)
        title = f"{what}, {count:,} and {count * 10:,}"
        for command, few in small.items():
            many = large[command]
            figures = f"{few.cpu_ms:,.0f} ms | {many.cpu_ms:,.0f} ms | {many.cpu_ms / few.cpu_ms:.1f} | {many.wall_ms:,.0f} ms"
            print(f"| {title} | {command} | {figures} |", flush=True)
            title = ""


if __name__ == "__main__":
    main()

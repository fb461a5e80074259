"""Every program of the random test's shop. A response names the service, version, host and setting of each program that made it."""
import http.client
import os
import select
import signal
import socket
import socketserver
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler

ROLE, HOST = os.environ["ROLE"], os.environ["HOST"]
VERSION, SETTING = os.environ.get("VERSION", "-"), os.environ.get("SETTING", "-")
CALLEE = os.environ.get("CALLEE")
NAME = f"{ROLE} {VERSION} {HOST} {SETTING}"
POOL = []
BUSY = set()
STOPPING = threading.Event()


def append(path, line):
    with open(path, "a", encoding="ascii") as file:
        file.write(line + "\n")


def reconnects():
    """The test makes this file longer to have all connections replaced."""
    try:
        return os.path.getsize("/journal/reconnects")
    except OSError:
        return 0


def minute():
    return time.time() // 60 + reconnects()


def take_connection():
    """As a driver's pool does, reuses a connection that is still open, and replaces all of them now and then."""
    while True:
        try:
            opened, connection = POOL.pop()
        except IndexError:
            return minute(), http.client.HTTPConnection(CALLEE, 8080, timeout=8)
        if opened == minute() and connection.sock and not select.select([connection.sock], [], [], 0)[0]:
            return opened, connection
        connection.close()


def call(method, path):
    """Returns the status and the text of the callee's response."""
    opened, connection = take_connection()
    mark = "pooled " if connection.sock else ""
    try:
        connection.request(method, path, headers={"X-Pool": "yes"})
        response = connection.getresponse()
        result = response.status, response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        connection.close()
        return 502, f"! {mark}{error!r}"
    POOL.append((opened, connection))
    return result


def keep_idle_connection():
    """As a subscriber does."""
    while True:
        opened = reconnects()
        try:
            with socket.create_connection((CALLEE, 8080)) as connection:
                while opened == reconnects() and not select.select([connection], [], [], 1)[0]:
                    pass
        except OSError:
            pass
        time.sleep(1)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def answer(self, status):
        BUSY.add(self)
        try:
            self.respond(status)
        finally:
            BUSY.discard(self)

    def respond(self, status):
        text = NAME
        if CALLEE and status == 200:
            status, rest = call(self.command, self.path)
            text += " > " + rest
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        if STOPPING.is_set() or "X-Pool" not in self.headers:
            self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self):
        if self.headers.get("Upgrade") != "websocket":
            self.answer(200)
            return
        # The clients send the key of RFC 6455's example. No proxy reads the frames, so there are none.
        self.wfile.write(b"HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                         b"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n")
        for number in range(sys.maxsize):
            self.wfile.write(f"{number} {NAME}\n".encode())
            time.sleep(0.2)

    def do_POST(self):
        append("/journal/posts", f"{ROLE} {self.path}")
        if ROLE == "db":
            append("/data/orders", self.path)
        self.answer(500 if VERSION.endswith("failing") else 200)


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128

    def handle_error(self, *_):
        pass


def migrate():
    if VERSION.endswith("slow-job"):
        time.sleep(100)
    sys.exit(1 if VERSION.endswith("job") else 0)


def work():
    while True:
        append("/journal/queue", str(call("GET", "/")[0]))
        time.sleep(0.5)


def serve():
    if VERSION.endswith("crashing") or SETTING == "fatal":
        sys.exit(1)
    if VERSION.endswith("hanging"):
        threading.Event().wait()
    # As in v3-7s-good.
    if "s-" in VERSION:
        time.sleep(int(VERSION.split("-")[1][:-1]))
    if CALLEE:
        threading.Thread(target=keep_idle_connection, daemon=True).start()
    Server(("", 8080), Handler).serve_forever()


def end():
    """Lets the requests finish. The engine kills the program after 2 s."""
    while BUSY:
        time.sleep(0.01)
    os._exit(0)


def stop(*_):
    STOPPING.set()
    threading.Timer(0.5, end).start()


signal.signal(signal.SIGTERM, stop)
{"migrate": migrate, "queue": work}.get(ROLE, serve)()

#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""Whom `omctl web` answers, with whose rights, and within which bounds."""
import concurrent.futures
import contextlib
import http.client
import json
import os
import re
import shutil
import socket
import ssl
import subprocess
import tempfile
import threading
import unittest
from collections.abc import Iterator

import support
from support import LIMIT_S, OMCTL, FakeHomed, Json, Web

MOVE = json.dumps({"pid": 7, "home": "node1", "to": "node2"})


class WithServer(unittest.TestCase):
    def setUp(self) -> None:
        self.homed = self.enterContext(FakeHomed())
        self.homed.answers["ps"]["processes"].append({"pid": 7, "uid": 0})
        self.homed.answers["migrate"] = {"node": "node2"}
        self.web = self.enterContext(Web(self.homed))
        self.scratch = self.enterContext(tempfile.TemporaryDirectory())

    def connect(self) -> socket.socket:
        return self.enterContext(socket.create_connection(("127.0.0.1", self.web.port), LIMIT_S))

    def refusal(self, *options: str) -> tuple[int, str]:
        done = self.homed.omctl("web", *options, check=False)
        self.assertEqual((done.stdout, done.stderr.count("\n")), ("", 1), done)
        return done.returncode, done.stderr


class Access(WithServer):
    def test_the_default_is_loopback_and_two_can_run(self) -> None:
        listeners = set()
        for _ in range(2):
            web = subprocess.Popen([OMCTL, "web", "--json"], env=self.homed.env, stdout=subprocess.PIPE)
            self.addCleanup(support.end, web)
            assert web.stdout
            told = json.loads(web.stdout.readline())
            self.assertRegex(told["url"], rf"^http://{told['listen']}/[0-9a-f]{{32}}/$")
            self.assertRegex(told["listen"], r"^127\.0\.0\.1:\d+$")
            listeners.add(told["listen"])
        self.assertEqual(len(listeners), 2)

    def test_nothing_is_shown_or_done_without_the_secret(self) -> None:
        almost = self.web.path[:-2] + ("0" if self.web.path[-2] != "0" else "1") + "/"
        other_start = self.enterContext(Web(self.homed)).path
        self.homed.requests.clear()
        for prefix in ("/", almost, self.web.path[:-2] + "/", other_start):
            for path, body in (("", None), ("app.js", None), ("api/state", "{}"), ("api/move", MOVE)):
                status, text, _ = self.web.request(prefix + path, body)
                self.assertEqual(status, 403, prefix + path)
                self.assertNotIn(self.web.path.strip("/"), text)
        self.assertEqual(self.homed.requests, [])
        self.assertEqual(json.loads(self.web.request("api/move", MOVE)[1])["node"], "node2")

    def test_host_and_origin_are_checked(self) -> None:
        own = f"127.0.0.1:{self.web.port}"
        for host in ("example.org", f"localhost.example.org:{self.web.port}", "127.0.0.1.example.org", ""):
            self.assertEqual(self.web.request("api/move", MOVE, Host=host, Origin=f"http://{host}")[0], 403, host)
        for origin in ("http://example.org", "null", "http://127.0.0.1:1", f"https://{own}", ""):
            self.assertEqual(self.web.request("api/move", MOVE, Origin=origin)[0], 403, origin)
        self.assertEqual(self.web.request("api/move", MOVE, Content_Type="text/plain")[0], 415)
        self.assertEqual(self.web.request("api/move")[0], 405)
        self.assertEqual(self.homed.asked("migrate"), [])
        for host in (own, "localhost:8000"):  # The second is the near end of a tunnel.
            self.assertEqual(self.web.request("api/move", MOVE, Host=host, Origin=f"http://{host}")[0], 200)
        named = self.enterContext(Web(self.homed, "--host", "Head.example.org"))
        self.assertIn("//head.example.org:", named.url)
        self.assertEqual(named.request("", Host="head.example.org")[0], 200)

    def test_the_page_needs_nothing_but_this_server(self) -> None:
        status, _, headers = self.web.request("")
        self.assertIn("default-src 'none'", headers["Content-Security-Policy"])
        self.assertEqual((status, headers["X-Content-Type-Options"]), (200, "nosniff"))
        pending, served = ["index.html"], set()
        while pending:
            name = pending.pop()
            status, text, _ = self.web.request(name)
            self.assertEqual((status, text), (200, (support.ROOT / "tools/omctl/web/assets" / name).read_text()), name)
            self.assertLessEqual(set(re.findall(r"https?://[^\"' ]*", text)), {"http://www.w3.org/2000/svg"}, name)
            served.add(name)
            pending += set(re.findall(r'(?:href="|src="|from "\./)([\w.]+)"', text)) - served
        self.assertLessEqual({"app.js", "base.css", "timeline.js"}, served)
        for name in ("../../etc/passwd", "embed.py", "api/", "api/set"):
            self.assertEqual(self.web.request(name)[0], 404, name)

    @support.needs("openssl")
    def test_it_warns_of_an_expired_certificate(self) -> None:
        certificate, key = self.scratch + "/cert.pem", self.scratch + "/key.pem"
        request = support.run("openssl", "req", "-new", "-newkey", "ed25519", "-nodes", "-subj", "/CN=omig",
                              "-keyout", key, check=True).stdout
        for days, has_expired in ("0", True), ("1", False):
            support.run("openssl", "x509", "-req", "-key", key, "-days", days, "-out", certificate, input=request,
                        check=True)
            with open(self.scratch + "/said", "w+") as said:
                with Web(self.homed, "--tls-cert", certificate, "--tls-key", key, stderr=said):
                    said.seek(0)
                    self.assertEqual("has expired" in said.read(), has_expired)

    @support.needs("openssl")
    def test_beyond_loopback_it_needs_tls(self) -> None:
        for address in ("0.0.0.0:0", "[::]:0", "192.0.2.1"):
            status, said = self.refusal("--listen", address)
            self.assertEqual((status, "--tls-cert" in said), (2, True))
        certificate, key = self.scratch + "/cert.pem", self.scratch + "/key.pem"
        support.run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=omig", "-addext",
                    "subjectAltName=IP:127.0.0.1", "-out", certificate, "-keyout", key, check=True)
        self.assertEqual(self.refusal("--tls-cert", key, "--tls-key", key)[0], 1)
        self.assertEqual(self.refusal("--tls-cert", certificate, "--tls-key", certificate)[0], 1)
        self.assertEqual(self.refusal("--tls-cert", certificate)[0], 2)
        web = self.enterContext(Web(self.homed, "--tls-cert", certificate, "--tls-key", key))
        self.assertTrue(web.url.startswith("https://"))
        with self.assertRaises((OSError, http.client.HTTPException)):
            web.request("")
        context = ssl.create_default_context(cafile=certificate)
        with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", web.port, context=context)) as secure:
            for scheme, status in (("http", 403), ("https", 200)):
                headers = {"Content-Type": "application/json", "Origin": f"{scheme}://127.0.0.1:{web.port}"}
                secure.request("POST", web.path + "api/state", "{}", headers)
                response = secure.getresponse()
                self.assertEqual((response.status, b"node1" in response.read()), (status, status == 200))

    def test_a_secret_file_keeps_the_url(self) -> None:
        file = self.scratch + "/secret"
        paths = {self.enterContext(Web(self.homed, "--secret-file", file)).path for _ in range(2)}
        self.assertEqual((len(paths), os.stat(file).st_mode & 0o777), (1, 0o600))
        os.chmod(file, 0o644)
        self.assertIn("other users", self.refusal("--secret-file", file)[1])
        os.chmod(file, 0o600)
        os.truncate(file, 5)
        self.assertIn("32 hex digits", self.refusal("--secret-file", file)[1])

    def test_a_wrong_address_is_refused(self) -> None:
        for address in ("nowhere", "127.0.0.1:65536", "127.0.0.1:", "::1"):
            self.assertEqual(self.refusal("--listen", address)[0], 2, address)
        self.assertIn("in use", self.refusal("--listen", f"127.0.0.1:{self.web.port}")[1])

    @unittest.skipUnless(os.geteuid() == 0, "needs root to be two users")
    def test_homed_is_asked_as_the_user_who_started_it(self) -> None:
        for path, mode in ((self.scratch, 0o755), (self.homed.dir, 0o711), (self.homed.dir / "homed.sock", 0o666)):
            os.chmod(path, mode)
        web = self.enterContext(Web(self.homed, program=shutil.copy(OMCTL, self.scratch), user=54321, cwd="/"))
        web.request("api/move", MOVE)
        self.assertEqual([request["uid"] for request in self.homed.asked("migrate")], [54321])
        self.assertEqual((web.call("state")["administrator"], self.web.call("state")["administrator"]), (False, True))

    def test_a_guest_is_not_taken_for_a_process_with_its_pid(self) -> None:
        self.homed.answers["ps"]["guests"] += [{"pid": 7, "home": "node2"}, {"pid": 8, "home": "node2"}]
        self.assertIn("has the number 7 too", self.web.call("move", pid=7, home="node2", to="home")["reason"])
        self.assertFalse(self.web.call("move", pid=8, home="node1", to="home")["ok"])
        self.assertTrue(self.web.call("move", pid=8, home="node2", to="home")["ok"])
        self.assertEqual([request["pid"] for request in self.homed.asked("migrate")], [8])

    def test_arguments_cannot_smuggle_another_request(self) -> None:
        self.web.call("history", op="leave", force=True)
        self.web.call("lock", pid=7, home="node1", lock=True, op="set", held=True)
        self.assertFalse(self.web.call("node", node="node1", action="leave")["ok"])
        self.assertEqual({request["op"] for request in self.homed.requests}, {"ping", "history", "ps", "job"})
        self.assertEqual(self.homed.asked("job"), [{"op": "job", "pid": 7, "lock": True, "uid": os.geteuid()}])


class Bounds(WithServer):
    def test_size(self) -> None:
        self.assertEqual(self.web.request("api/state", "{}".ljust(4096))[0], 200)
        self.assertEqual(self.web.request("api/state", "{}".ljust(4097))[0], 413)
        self.assertEqual(self.web.request("api/state", "{}".ljust(1 << 20))[0], 413)
        self.assertEqual(self.web.request("", Cookie="x" * 20_000)[0], 431)
        for body in ("", "[]", "{", "[" * 4000):
            self.assertEqual(self.web.request("api/state", body)[0], 400)
        chunked = b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n"
        for request, status in ((b"\x00\xff nonsense\r\n\r\n", b"400"), (chunked + b"1;" + b"x" * 100_000, b"413"),
                                (b"POST / HTTP/1.1\r\nContent-Length: 99999999999\r\n\r\n", b"413")):
            link = self.connect()
            link.sendall(request)
            self.assertEqual(link.recv(12, socket.MSG_WAITALL), b"HTTP/1.1 " + status)

    def test_silent_connections_make_way_and_end(self) -> None:
        crowd = [self.connect() for _ in range(200)]
        crowd[-1].sendall(b"GET / HTTP/1.1\r\nHost: 127.")
        self.assertTrue(self.web.call("state")["ok"])
        self.assertLess(len(os.listdir(f"/proc/{self.web.process.pid}/fd")), 64 + 16)
        for link in crowd:
            self.assertEqual(link.recv(1), b"")

    def test_long_moves_are_limited_and_leave_the_page_alive(self) -> None:
        release = threading.Event()

        def held(_: Json) -> Iterator[Json]:
            release.wait(LIMIT_S)
            yield {}

        self.homed.answers["migrate"] = held
        with concurrent.futures.ThreadPoolExecutor(8) as pool, contextlib.ExitStack() as stack:
            stack.callback(release.set)
            moves = [pool.submit(self.web.request, "api/move", MOVE) for _ in range(8)]
            support.wait_for("eight moves", lambda: len(self.homed.asked("migrate")) == 8)
            self.assertEqual(self.web.request("api/move", MOVE)[0], 429)
            self.assertTrue(self.web.call("state")["ok"])
        self.assertEqual([move.result()[0] for move in moves], [200] * 8)
        self.assertEqual(self.web.request("api/move", MOVE)[0], 200)


if __name__ == "__main__":
    support.main()

"""`model fetch` against a mirror and a proxy that only note what they are asked."""

import http.server
import os
import subprocess
import threading

from harness import PATIENCE, PEERAGE, cli, wait_for
from harness.case import Case


class Fetch(Case):
    def stand_in(self):
        """A server's address and its requests. It stalls below /slow, and has nothing else."""
        requests, ended = [], threading.Event()

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                requests.append((self.path, self.headers["Proxy-Authorization"]))
                if self.path.startswith("/slow"):
                    self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 612\r\n\r\nx")
                    ended.wait(PATIENCE)
                else:
                    self.send_error(404)

            do_CONNECT = do_GET

            def log_message(self, *_):
                pass

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        for step in (server.server_close, server.shutdown, ended.set):
            self.addCleanup(step)
        return f"127.0.0.1:{server.server_port}", requests

    def test_the_proxy_variables_are_followed(self):
        (mirror, _), (proxy, proxied) = self.stand_in(), self.stand_in()
        url = f"http://me:p%40ss@{proxy}"
        for scheme, variables, is_proxied in [
            ("http", {"http_proxy": url}, True),
            ("http", {"ALL_PROXY": url, "http_proxy": ""}, True),
            ("https", {"HTTPS_PROXY": url}, True),
            ("http", {"http_proxy": url, "no_proxy": "localhost,127.0.0.1"}, False),
            ("http", {"http_proxy": url, "NO_PROXY": "*"}, False),
            ("http", {"http_proxy": url, "no_proxy": "27.0.0.1"}, True),
            ("http", {"all_proxy": f"socks5://{proxy}"}, False),
        ]:
            proxied.clear()
            environment = {"HF_ENDPOINT": f"{scheme}://{mirror}", **variables}
            said = cli("model", "fetch", "--model-dir", self.folder / "a", env=environment, code=1)
            self.assertIn("cannot download", said)
            expected = {(mirror, "Basic bWU6cEBzcw==")} if is_proxied else set()
            self.assertEqual(set(proxied), expected, variables)

    def test_a_run_removes_what_an_interrupted_one_left(self):
        (mirror, _), folder = self.stand_in(), self.folder / "b"
        folder.mkdir()
        (folder / "notes.1.part").touch()
        words = ["model", "fetch", "--model-dir", folder]
        slow = {"HF_ENDPOINT": f"http://{mirror}/slow"}
        with subprocess.Popen([PEERAGE, *words], env=slow) as interrupted:
            self.addCleanup(interrupted.kill)
            wait_for("a partial file", lambda: len(os.listdir(folder)) == 2)
            interrupted.kill()
        cli(*words, env={"HF_ENDPOINT": f"http://{mirror}"}, code=1)
        self.assertEqual(os.listdir(folder), ["notes.1.part"])

    def test_the_files_of_another_model_are_replaced_only_when_asked(self):
        (mirror, requests), folder = self.stand_in(), self.folder / "c"
        folder.mkdir()
        (folder / "tokenizer.json").write_text("{}")
        words, env = ["model", "fetch", "--model-dir", folder], {"HF_ENDPOINT": f"http://{mirror}"}
        self.assertIn("--replace", cli(*words, env=env, code=2))
        self.assertEqual(requests, [])
        self.assertIn("cannot download", cli(*words, "--replace", env=env, code=1))
        self.assertEqual((folder / "tokenizer.json").read_text(), "{}")

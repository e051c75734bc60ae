"""Which credentials a node demands, the command that makes them, and errors that repeat none."""

import os
import socket
import subprocess
import threading

from harness import PATIENCE, PEERAGE, cli, run
from harness.case import Case, tls_flags

PASSWORD = "hunter2"


class Peers(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.flags, cls.token = cls.tokens()

    def test_a_node_with_tokens_and_no_secret_admits_no_peer(self):
        (guarded,) = self.cluster(1, *self.flags, "--insecure-i-know")
        stranger = self.node("stranger")
        stranger.seed(guarded)
        stranger.start()
        stranger.wait_log("admits other nodes only with a cluster secret")
        metrics = guarded.metrics(token=self.token["read"])
        self.assertEqual(metrics["peerage_peer_links_total"], 0)

    def test_it_does_not_start_with_seeds_peers_or_fellow_members(self):
        for others in (["--seed", "127.0.0.1:1"], ["--node-id", "a", "--peers", "b:1:2"]):
            said = cli("config", "check", *self.flags, *others, code=2)
            self.assertIn("needs a cluster secret", said)
        member, _ = self.cluster(2)
        member.stop()
        member.flags = self.flags
        self.assertIn("needs a cluster secret", run(*member.command(), code=2))

    def test_plaintext_beyond_loopback_must_be_asked_for(self):
        cli("certs", "create", "n1", "--dir", self.folder)
        public = ["--host", "0.0.0.0", "--advertise-host", "127.0.0.1", *self.secret(), *self.flags]
        tls, off = tls_flags(self.folder, "n1"), ["--tls-mode", "off"]
        self.assertIn("unencrypted", cli("config", "check", *public, code=2))
        for flags in (tls, off, ["--insecure-i-know"]):
            cli("config", "check", *public, *flags)
        self.assertIn("no other TLS setting", cli("config", "check", *public, *tls, *off, code=2))


class Init(Case):
    def setUp(self):
        self.here = self.folder / self.id()
        self.here.mkdir()

    def init(self, *nodes, code=0):
        return cli("init", *nodes, cwd=self.here, code=code)

    def contents(self):
        return {it: it.is_file() and it.read_bytes() for it in self.here.rglob("*")}

    def test_each_node_gets_valid_settings_and_only_its_own_key(self):
        self.init("n1=10.0.0.1", "n2=[fd00::2]", "n3=db3.example,lb.example")
        before = self.contents()
        self.init("n4=10.0.0.4")
        self.assertLess(before.items(), self.contents().items())
        for name in ("n1", "n2", "n3", "n4"):
            own = ["peerage.toml", f"{name}.crt", f"{name}.key"]
            shared = ["ca.crt", "cluster.secret", "tokens"]
            self.assertCountEqual(os.listdir(self.here / name), own + shared)
            shown = cli("config", "check", "--config", f"{name}/peerage.toml", cwd=self.here)
            self.assertIn('seeds = ["10.0.0.1:7379","[fd00::2]:7379","db3.example:7379"]', shown)
        for path in self.here.rglob("*"):
            self.assertTrue(path.suffix == ".crt" or not path.stat().st_mode & 0o077, path)

    def test_the_client_variables_name_the_files_beside_them_from_any_directory(self):
        def check(shell, folder):
            script = '. "$1"; cd /; cat "$PEERAGE_TOKEN_FILE" "$PEERAGE_TLS_CA_FILE"'
            expected = [(folder / it).read_bytes() for it in ("admin.token", "certs/ca.crt")]
            for path in (folder / "client.env", f"./{folder.name}/client.env"):
                words = [shell, "-euc", script, shell, path]
                found = subprocess.check_output(words, cwd=folder.parent)
                self.assertEqual(found, b"".join(expected))

        self.here = self.here.rename(self.folder / "it's $here")
        self.init("n1=10.0.0.1")
        check("sh", self.here)
        check("bash", self.here.rename(self.folder / "moved"))

    def test_a_token_that_cannot_be_shown_is_not_added(self):
        self.init("n1=10.0.0.1")
        before = self.contents()
        with open("/dev/full", "w") as full:
            words = [PEERAGE, "token", "create", "z", "--tokens-file", "tokens"]
            done = subprocess.run(
                words, check=False, cwd=self.here, stdout=full, stderr=subprocess.PIPE
            )
        self.assertEqual((done.returncode, self.contents()), (1, before))

    def test_a_refusal_writes_nothing(self):
        def refuse(*lines):
            before = self.contents()
            for line in lines:
                self.init(*line.split(), code=2)
            self.assertEqual(self.contents(), before)

        refuse("n1", "n1=0.0.0.0", "tokens=a", "..=a", "n1=a n2=a", "n1=a n1=b")
        (self.here / "admin.token").write_text("mine")
        refuse("n1=a")
        (self.here / "admin.token").unlink()
        self.init("n1=a")
        refuse("n2=b n1=a")
        (self.here / "certs" / "ca.key").unlink()
        refuse("n2=b")


class Errors(Case):
    def hides(self, secret, *words, code=2, **options):
        said = cli(*words, code=code, cwd=self.folder, **options)
        self.assertNotIn(secret, said)
        return said

    def test_a_settings_file_is_not_quoted(self):
        secret, file = cli("secret").strip(), self.folder / "peerage.toml"
        for line, reason in [
            (secret, "line 2: "),
            (f"cluster_secret = {secret}", "line 2 (cluster_secret): "),
            (f'cluster_secret = "{secret}"', "unknown field `cluster_secret`"),
            (f'port = "{secret}"', "line 2 (port): invalid value"),
            (f'port = "{secret}"\nsite = "eu"', "`port`"),
            (f'tls_mode = "{secret}"', "`required`"),
            (f'cluster_secret_file = "{secret}"', "looks like a credential"),
        ]:
            file.write_text(f"# Mine\n{line}\n")
            self.assertIn(reason, self.hides(secret[8:24], "config", "check", "--config", file))

    def test_a_password_in_a_url_is_not_repeated(self):
        url, nowhere = f"redis://ada:{PASSWORD}@127.0.0.1:0", "--addr=127.0.0.1:0"
        for words in [
            ("get", "k", "--addr", url),
            ("get", "k", "--addr", url.removeprefix("redis://")),
            ("get", "k", "--addr", url.replace("@", ",x@")),
            ("get", "k", "--addr", f"redis://127.0.0.1:0?password={PASSWORD}"),
            ("get", "k", "--host", url),
            ("get", "k", "--token-file", url, nowhere),
            ("status", url, nowhere),
            (url,),
            ("import", url, nowhere),
            ("export", url, nowhere),
            ("backup", "verify", url),
            ("config", "check", "--seed", url),
            ("config", "check", "--advertise-host", url),
        ]:
            with self.subTest(words):
                self.hides(PASSWORD, *words)
        self.hides(PASSWORD, "get", "k", env={"PEERAGE_ADDR": url})

    def test_a_credential_in_place_of_a_name_is_not_repeated(self):
        flags, tokens = self.tokens()
        token = tokens["read"]
        self.hides(token, "get", "k", "--addr=127.0.0.1:0", f"--token-file={token}")
        self.hides(token, "token", "revoke", *flags, "--", token, code=1)
        cli("certs", "create", "n1", "--dir", self.folder)
        key = (self.folder / "n1.key").read_text()
        files = ["--tls-cert-file", "n1.crt", "--tls-ca-file", "ca.crt"]
        for given in ([f"--tls-key-file={key}"], ["--tls-key-file", key]):
            self.hides(key.splitlines()[2], "config", "check", *files, *given)

    def test_a_source_that_quotes_the_password_is_not_quoted(self):
        def refuse_auth():
            connection, _ = listener.accept()
            with connection:
                connection.recv(1024)
                error = f"-ERR unknown command 'AUTH', with args beginning with: '{PASSWORD}'\r\n"
                connection.sendall(error.encode())

        (target,) = self.cluster(1)
        with socket.create_server(("127.0.0.1", 0)) as listener:
            listener.settimeout(PATIENCE)
            threading.Thread(target=refuse_auth, daemon=True).start()
            url = f"redis://:{PASSWORD}@127.0.0.1:{listener.getsockname()[1]}"
            said = self.hides(PASSWORD, "import", "--from", url, "--addr", target.addr, code=1)
        self.assertIn("unknown command 'AUTH'", said)

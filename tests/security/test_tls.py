"""TLS for clients, for HTTP and between nodes, against OpenSSL as the other implementation."""

import itertools
import os
import shutil
import signal
import socket
import ssl
import threading
import time

import peerage
import redis
from harness import PATIENCE, ROOT, cli, run, wait_for, wait_healthy
from harness.case import Case, tls_flags

REQUIRES = "this node requires TLS"
EXPIRY = "peerage_tls_certificate_expiry_timestamp_seconds"


def issue(folder, name, days, hosts="IP:127.0.0.1", usage="serverAuth,clientAuth", year=2020):
    """A certificate of the folder's CA that OpenSSL makes; with negative days it has expired."""
    (folder / "extensions").write_text(f"subjectAltName={hosts}\nextendedKeyUsage={usage}\n")
    (folder / "index").write_text("")
    (folder / "config").write_text(
        "[ca]\ndefault_ca=own\n[own]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\n"
        "default_md=sha256\npolicy=any\n[any]\ncommonName=supplied\n"
    )
    request = f"req -newkey rsa:2048 -nodes -keyout {name}.key -out request -subj /CN={name}"
    run("openssl", *request.split(), cwd=folder)
    end = time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + days * 86400))
    signing = "ca -batch -notext -config config -cert ca.crt -keyfile ca.key -in request"
    dates = f"-extfile extensions -startdate {year}0101000000Z -enddate {end} -out {name}.crt"
    run("openssl", *signing.split(), *dates.split(), cwd=folder)


class WithCertificates(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.certs, cls.foreign = cls.folder / "certs", cls.folder / "foreign"
        cls.ca = cls.certs / "ca.crt"
        cli("certs", "create", "n1=db1.example", "n2", "--dir", cls.certs)
        # A later run uses the same CA.
        cli("certs", "create", "n3", "--dir", cls.certs)
        cli("certs", "create", "n1", "--dir", cls.foreign)


class Clients(WithCertificates):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        (cls.server,) = cls.cluster(1, *tls_flags(cls.certs, "n1"))

    def connect(self, port, context=None):
        context = context or ssl.create_default_context(cafile=self.ca)
        plain = socket.create_connection(("127.0.0.1", port), PATIENCE)
        connection = context.wrap_socket(plain, server_hostname="db1.example")
        self.addCleanup(connection.close)
        return connection

    def test_certificates_are_strictly_valid_and_keys_are_private(self):
        run("openssl", "verify", "-x509_strict", "-CAfile", self.ca, self.certs / "n3.crt")
        for name in ("ca", "n1"):
            self.assertEqual((self.certs / f"{name}.key").stat().st_mode & 0o777, 0o600)
        self.assertIn("--renew", cli("certs", "create", "n9", "n1", "--dir", self.certs, code=1))
        self.assertFalse((self.certs / "n9.crt").exists())
        for subject in ("ca", "../n", "n=a b"):
            cli("certs", "create", subject, "--dir", self.certs, code=2)

    def test_redis_cli_and_redis_py(self):
        command = ("redis-cli", "--tls", "--cacert", self.ca, "-p", self.server.port)
        self.assertEqual(run(*command, "set", "k", "v"), "OK\n")
        with redis.Redis(port=self.server.port, ssl=True, ssl_ca_certs=self.ca) as client:
            self.assertEqual(client.get("k"), b"v")
            value = os.urandom(1 << 20)
            client.set("large", value)
            pipeline = client.pipeline(transaction=False)
            for _ in range(8):
                pipeline.get("large").get("k")
            self.assertTrue(pipeline.execute() == [value, b"v"] * 8)

    def test_the_tls_socket_of_the_jdk(self):
        program = ROOT / "tests" / "security" / "TlsClient.java"
        said = run("java", program, self.ca, self.server.port, self.server.http_port)
        answers = ("+PONG", "HTTP/1.1 200 OK")
        expected = [f"TLSv1.{minor} {answer}" for minor in (3, 2) for answer in answers]
        self.assertEqual(said.splitlines()[-4:], expected)

    def test_an_oversized_put_gets_its_answer(self):
        response = self.server.request("PUT", "/v1/kv/default/huge", bytes(17 << 20), ca=self.ca)
        self.assertEqual(response.status, 413)

    def test_the_command_line_the_python_client_and_https(self):
        flags = ("--addr", self.server.addr, "--tls-ca-file", self.ca)
        large = self.folder / "value"
        large.write_text("x" * 900_000)
        cli("set", "long", "--value-file", large, *flags)
        self.assertIn("x" * 900_000, cli("get", "long", *flags))
        with peerage.KVClient("localhost", self.server.port, tls=self.ca) as client:
            client.set("python", "y" * 900_000)
            self.assertEqual(client.get("long"), "x" * 900_000)
        self.assertEqual(self.server.get("/v1/kv/default/python", ca=self.ca).body, b"y" * 900_000)

    def test_a_request_that_pauses_inside_a_record_is_answered(self):
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        context = ssl.create_default_context(cafile=self.ca)
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        session = context.wrap_bio(incoming, outgoing, server_hostname="localhost")
        with socket.create_connection(("127.0.0.1", self.server.port), PATIENCE) as connection:

            def complete(step):
                while True:
                    try:
                        return step()
                    except ssl.SSLWantReadError:
                        connection.sendall(outgoing.read())
                        incoming.write(connection.recv(65536))

            complete(session.do_handshake)
            session.write(b"*3\r\n$3\r\nSET\r\n$1\r\np\r\n$30000\r\n" + b"v" * 30000 + b"\r\n")
            connection.sendall(outgoing.read(29000))
            # Long enough for the node's sweep to see a request that is incomplete.
            time.sleep(1)
            self.assertEqual(complete(session.read), b"+OK\r\n")

    def test_plaintext_is_refused_with_the_reason_except_for_probes(self):
        self.assertIn(REQUIRES, run("redis-cli", "-p", self.server.port, "set", "plain", "v"))
        said = cli("set", "plain", "v", "--addr", self.server.addr, code=1)
        self.assertRegex(said, f"{REQUIRES}.*--tls-ca-file.*Nothing was applied")
        with self.assertRaisesRegex(peerage.UnreachableError, REQUIRES):
            peerage.KVClient(port=self.server.port)
        response = self.server.request("PUT", "/v1/kv/default/plain", "v")
        self.assertEqual(response.json["code"], "tls_required")
        self.assertEqual(self.server.get("/v1/kv/default/plain", ca=self.ca).status, 404)
        self.assertEqual(self.server.get("/health/ready").status, 200)

    def test_clients_refuse_a_foreign_node_and_one_without_tls(self):
        other = self.foreign / "ca.crt"
        said = cli("status", "--addr", self.server.addr, "--tls-ca-file", other, code=1)
        self.assertIn("not issued by a trusted CA", said)
        self.server.wait_log("it trusts another CA")
        with self.assertRaisesRegex(peerage.UnreachableError, "certificate verify failed"):
            peerage.KVClient(port=self.server.port, tls=other)
        (plain,) = self.cluster(1)
        said = cli("status", "--addr", plain.addr, "--tls-ca-file", self.ca, code=1)
        self.assertIn("not speak TLS", said)
        issue(self.certs, "named", 1, hosts="DNS:localhost")
        (named,) = self.cluster(1, *tls_flags(self.certs, "named"), "--advertise-host", "localhost")
        said = cli("status", "--addr", named.addr, "--tls-ca-file", self.ca, code=1)
        self.assertIn("not valid for name", said)

    def test_failed_handshakes_give_their_connections_back(self):
        for port in (self.server.port, self.server.http_port):
            with self.assertRaises(ssl.SSLCertVerificationError):
                self.connect(port, ssl.create_default_context(cafile=self.foreign / "ca.crt"))
            socket.create_connection(("127.0.0.1", port)).close()

        def open_connections():
            metrics = self.server.metrics(ca=self.ca)
            return [metrics[f'peerage_connections{{port="{it}"}}'] for it in ("client", "http")]

        wait_for("only the scrape to be open", lambda: open_connections() == [0, 1])

    def test_a_certificate_that_is_not_valid_yet_lets_a_supervisor_try_again(self):
        issue(self.certs, "early", 1500, year=time.gmtime().tm_year + 2)
        node = self.node("n1", *tls_flags(self.certs, "early"))
        self.assertRegex(run(*node.command(), code=1), "not valid before .* check the clock")

    def test_a_node_does_not_start_with_unusable_files(self):
        issue(self.certs, "expired", -1)
        issue(self.certs, "elsewhere", 1, hosts="DNS:other.example")
        issue(self.certs, "server", 1, usage="serverAuth")
        shutil.copy(self.certs / "n1.crt", self.certs / "mixed.crt")
        shutil.copy(self.certs / "n2.key", self.certs / "mixed.key")
        for flags, reason in [
            (tls_flags(self.certs, "expired"), "the certificate expired on 20"),
            (tls_flags(self.certs, "elsewhere"), "not valid for name"),
            (tls_flags(self.certs, "server"), "client authentication"),
            (tls_flags(self.certs, "mixed"), "it is not the key of"),
            (tls_flags(self.certs, "absent"), "No such file"),
            (tls_flags(self.foreign, "n1", self.ca), "not issued by a trusted CA"),
            (tls_flags(self.certs, "n1", self.certs / "n1.key"), "no PEM certificate"),
            (["--tls-mode", "required"], "TLS needs all of"),
        ]:
            self.assertIn(reason, run(*self.node("n1", *flags).command(), code=2))

    def test_the_cluster_port_admits_only_certificates_of_its_ca(self):
        issue(self.certs, "old", -1)
        for files, alert, reason in [
            (None, "CERTIFICATE_REQUIRED", "presented no certificate"),
            (self.foreign / "n1", "UNKNOWN_CA", "not issued by a trusted CA"),
            (self.certs / "old", "CERTIFICATE_EXPIRED", "the certificate expired on"),
        ]:
            context = ssl.create_default_context(cafile=self.ca)
            if files:
                context.load_cert_chain(files.with_suffix(".crt"), files.with_suffix(".key"))
            with self.assertRaisesRegex(ssl.SSLError, alert + "|certificate required"):
                self.connect(self.server.cluster_port, context).recv(1)
            self.server.wait_log(reason)

    def test_sighup_reloads_the_certificate_and_keeps_it_if_the_new_one_is_bad(self):
        create = ("certs", "create", "renewed=db1.example", "--dir", self.certs, "--renew")
        cli(*create, "--days", 1)
        (node,) = self.cluster(1, *tls_flags(self.certs, "renewed"))
        opened = self.connect(node.port)
        cli(*create, "--days", 30)
        node.process.send_signal(signal.SIGHUP)
        node.wait_log("certificates reloaded")
        (self.certs / "renewed.crt").write_text("half a fi")
        node.process.send_signal(signal.SIGHUP)
        node.wait_log("the old certificates stay: cannot use")
        expiry = node.metrics(ca=self.ca)[EXPIRY]
        self.assertAlmostEqual(expiry, time.time() + 30 * 86400, delta=3600)
        for port in (node.port, node.http_port):
            presented = self.connect(port).getpeercert()["notAfter"]
            self.assertEqual(ssl.cert_time_to_seconds(presented), expiry)
        opened.sendall(b"PING\r\n")
        self.assertEqual(opened.recv(100), b"+PONG\r\n")

    def test_files_that_change_are_loaded_without_a_signal(self):
        # Kubernetes updates a secret by switching a link to its folder.
        old, new, link = (self.folder / name for name in ("old", "new", "secret"))
        cli("certs", "create", "n1=db1.example", "--dir", old, "--days", 1)
        link.symlink_to(old)
        (node,) = self.cluster(1, *tls_flags(link, "n1"))

        def days_left(folder):
            context = ssl.create_default_context(cafile=folder / "ca.crt")
            end = self.connect(node.port, context).getpeercert()["notAfter"]
            return round((ssl.cert_time_to_seconds(end) - time.time()) / 86400)

        cli("certs", "create", "n1", "--renew", "--dir", old, "--days", 30)
        wait_for("the renewed certificate", lambda: days_left(old) == 30)
        cli("certs", "create", "n1=db1.example", "--dir", new, "--days", 60)
        shutil.copy(new / "n1.key", old)
        node.wait_log("the old certificates stay: cannot use")
        self.assertEqual(days_left(old), 30)
        notes = node.get("/v1/cluster", ca=old / "ca.crt").json["notes"]
        self.assertIn("the old certificates stay", " ".join(notes))
        link.with_name("next").symlink_to(new)
        link.with_name("next").replace(link)
        wait_for("the certificate of the new CA", lambda: days_left(new) == 60)
        wait_healthy(node, ca=new / "ca.crt")

    def test_the_expiry_metric_is_the_earliest_end_in_the_chain(self):
        def sign(name, days, issuer, *extensions):
            key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
            words = f"req -x509 {key} -out {name}.crt -subj /CN={name} -days {days}".split()
            words += ["-CA", f"{issuer}.crt", "-CAkey", f"{issuer}.key"] if issuer else []
            words += [word for it in extensions for word in ("-addext", it)]
            run("openssl", *words, cwd=self.folder)
            return (self.folder / f"{name}.crt").read_text()

        for root_days, middle_days in [(100, 2), (3, 100)]:
            trusted = sign("unrelated", 1, None) + sign("root", root_days, None)
            middle = sign("middle", middle_days, "root")
            usage = ("basicConstraints=CA:FALSE", "subjectAltName=IP:127.0.0.1")
            (self.folder / "leaf.crt").write_text(sign("leaf", 50, "middle", *usage) + middle)
            (self.folder / "ca.crt").write_text(trusted)
            (node,) = self.cluster(1, *tls_flags(self.folder, "leaf"), "--tls-mode", "optional")
            expected = time.time() + min(root_days, middle_days) * 86400
            self.assertAlmostEqual(node.metrics()[EXPIRY], expected, delta=3600)
            node.kill()


class Renewal(Case):
    def create(self, *words, **options):
        return cli("certs", "create", *words, "--dir", self.folder / self.id(), **options)

    def test_hosts_owner_and_mode_stay(self):
        self.create("n1=db.example,*.db.example,10.0.0.1,[fd00::1]")
        certificate, key = (self.folder / self.id() / f"n1.{it}" for it in ("crt", "key"))
        key.chmod(0o640)
        certificate.chmod(0o444)
        if os.geteuid() == 0:
            os.chown(key, 1234, 5678)

        def state():
            hosts = run("openssl", "x509", "-in", certificate, "-noout", "-ext", "subjectAltName")
            files = (certificate.stat(), key.stat())
            return hosts, [(it.st_mode, it.st_uid, it.st_gid) for it in files]

        before, old_key = state(), key.read_text()
        self.create("n1", "--renew")
        self.assertEqual(state(), before)
        self.assertNotEqual(key.read_text(), old_key)
        self.create("n1=other.example", "--renew")
        self.assertRegex(state()[0], "DNS:n1, DNS:other.example, DNS:localhost")
        self.assertIn("typo has no certificate to renew", self.create("typo", "--renew"))

    def test_a_renewal_that_would_break_the_node_writes_nothing(self):
        folder = self.folder / self.id()
        self.assertIn("no CA", self.create("n1", "--renew", code=1))
        self.assertFalse(folder.exists())
        self.create("n1", "n2")
        (folder / "n2.crt").write_text("damaged")
        for missing, reason in [([], "cannot read the hosts"), (["ca.crt", "ca.key"], "no CA")]:
            for name in missing:
                (folder / name).unlink()
            before = {path: path.read_bytes() for path in folder.iterdir()}
            self.assertIn(reason, self.create("n1", "n2", "--renew", code=1))
            self.assertEqual({path: path.read_bytes() for path in folder.iterdir()}, before)


class Nodes(WithCertificates):
    def test_a_node_of_another_ca_or_without_tls_cannot_join(self):
        for mode in ("required", "optional"):
            (member,) = self.cluster(1, *tls_flags(self.certs, "n1"), "--tls-mode", mode)
            # It trusts the cluster's CA too, so that the refusal is the member's.
            both = self.folder / "both.crt"
            both.write_text(self.ca.read_text() + (self.foreign / "ca.crt").read_text())
            outsiders = [
                (tls_flags(self.foreign, "n1", both), member, "not issued by a trusted CA"),
                (tls_flags(self.foreign, "n1"), None, "not issued by a trusted CA"),
            ]
            if mode == "required":
                outsiders.append(([], None, "the other node requires TLS"))
            for flags, witness, reason in outsiders:
                outsider = self.node("outsider", *flags, *(["--tls-mode", mode] if flags else []))
                outsider.seed(member)
                outsider.start()
                (witness or outsider).wait_log(reason)
                self.assertEqual(outsider.get("/health/ready").status, 503)
                outsider.kill()
            self.assertEqual(member.metrics(ca=self.ca)["peerage_peer_links_total"], 0)
            insider = self.node("n2", *tls_flags(self.certs, "n2"))
            insider.seed(member)
            insider.start()
            insider.wait_ready()
            member.kill()
            insider.kill()

    def test_three_nodes_turn_tls_on_under_load_and_lose_nothing(self):
        cli("secret", self.folder / "secret")
        nodes = self.cluster(3, "--cluster-secret-file", self.folder / "secret", "--shards", 2)
        addresses = [node.addr for node in nodes]
        acknowledged, errors, options = {}, [], {"tls": False}
        stop = threading.Event()

        def write(writer):
            for batch in itertools.count():
                start = (writer + batch) % 3
                rotated = addresses[start:] + addresses[:start]
                try:
                    with peerage.KVClient(
                        addresses=rotated, level="quorum", timeout=PATIENCE, rounds=20, **options
                    ) as client:
                        for number in range(5):
                            key = f"{writer}-{batch}-{number}"
                            value = key * (20_000 if number == batch % 50 else 1)
                            client.set(key, value)
                            acknowledged[key] = value
                except peerage.PeerageError as error:
                    errors.append(error)
                if stop.wait(0.1):
                    return

        def progress():
            wanted = len(acknowledged) + 30
            wait_for("writes", lambda: len(acknowledged) >= wanted)

        writers = [threading.Thread(target=write, args=(number,)) for number in range(2)]
        for writer in writers:
            writer.start()
        try:
            for mode in ("optional", "required"):
                for node in nodes:
                    progress()
                    self.assertEqual(node.stop(), 0)
                    progress()
                    node.start(*tls_flags(self.certs, node.name), "--tls-mode", mode)
                    wait_healthy(node, ca=self.ca)
                options["tls"] = self.ca
            progress()
        finally:
            stop.set()
            for writer in writers:
                writer.join()
        self.assertEqual(errors, [])
        with peerage.KVClient(addresses=addresses, level="all", tls=self.ca) as client:
            lost = [key for key, value in acknowledged.items() if client.get(key) != value]
        self.assertEqual(lost, [])
        for node in nodes:
            metrics = node.metrics(ca=self.ca)
            self.assertEqual(metrics["peerage_tls_plaintext_connections_total"], 0)

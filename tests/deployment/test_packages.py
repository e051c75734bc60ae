"""The service files, as far as they can be checked without systemd, Docker or Kubernetes."""

import os
import re
import subprocess
import sys
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import yaml
from harness import PEERAGE, ROOT, cli, run, wait_for
from harness.case import Case

DIST = ROOT / "dist"


class Packages(Case):
    def setUp(self):
        self.etc = self.folder / self.id()
        self.etc.mkdir()
        self.path = {"PATH": f"{Path(PEERAGE).parent}:{os.environ['PATH']}"}

    def check_settings(self, variables, etc=None):
        """Has the binary check a container's variables, on top of those of the image."""
        image = re.findall(r"(PEERAGE_\w+)=(\S+)", (DIST / "docker" / "Dockerfile").read_text())
        variables = {**dict(image), **variables}
        etc = str(etc or self.etc)
        here = {name: it.replace("/etc/peerage", etc) for name, it in variables.items()}
        self.assertIn("the settings are valid", cli("config", "check", env=here))
        usage = cli("serve", "--help")
        for name in variables:
            self.assertTrue(not name.startswith("PEERAGE_") or f"{name}]" in usage, name)

    def credentials(self, subject):
        cli("secret", self.etc / "cluster.secret")
        cli("token", "create", "app", "--role", "write", "--tokens-file", self.etc / "tokens")
        cli("certs", "create", subject, "--dir", self.etc)

    def test_the_systemd_units_and_the_example_settings(self):
        for name in ("peerage.service", "peerage-backup.service"):
            unit = self.etc / name
            text = (DIST / "debian" / name).read_text()
            unit.write_text(text.replace("/usr/bin/peerage", PEERAGE))
            self.assertNotIn("peerage", run("systemd-analyze", "verify", "--man=no", unit))
        self.assertNotIn("=/bin/kill", (self.etc / "peerage.service").read_text())
        example = DIST / "debian" / "peerage.toml"
        cli("config", "check", "--config", example)
        self.credentials("n1=n1.example")
        complete = re.sub(r"^#(?=\w)", "", example.read_text(), flags=re.MULTILINE)
        (self.etc / "all.toml").write_text(complete.replace("/etc/peerage", str(self.etc)))
        self.assertIn("tls_ca_file = ", cli("config", "check", "--config", self.etc / "all.toml"))

    def test_the_compose_file(self):
        services = yaml.safe_load((DIST / "docker" / "compose.yaml").read_text())["services"]
        setup = services.pop("setup")
        mounts = (it.replace("/etc/peerage", str(self.etc)).split(":") for it in setup["volumes"])
        volumes = {name: Path(path) for name, path in mounts}
        for folder in volumes.values():
            folder.mkdir(parents=True, exist_ok=True)
        (script,) = setup["command"]
        script = script.replace("$$", "$").replace("10001:10001", str(os.getuid()))
        for _ in range(2):
            run(*setup["entrypoint"], script, cwd=self.etc, env=self.path)
        self.assertEqual(len(services), 3)
        for name, service in services.items():
            (own,) = (volumes[it] for it in volumes if f"{it}:/etc/peerage:ro" in service["volumes"])
            expected = ["ca.crt", "cluster.secret", "tokens", f"{name}.crt", f"{name}.key"]
            self.assertCountEqual(os.listdir(own), expected)
            self.check_settings(service["environment"], own)

    def test_the_health_check_of_compose_needs_no_credential(self):
        services = yaml.safe_load((DIST / "docker" / "compose.yaml").read_text())["services"]
        _, *check = services["n1"]["healthcheck"]["test"]
        (ready,) = self.cluster(1, *self.tokens()[0])
        waiting = self.node("n2", "--allow-bootstrap=false")
        waiting.start()
        waiting.wait_log("may not bootstrap a cluster")
        for node, code in [(ready, 0), (waiting, 1)]:
            run(*(word.replace("8379", str(node.http_port)) for word in check), code=code)

    def test_the_kubernetes_manifest(self):
        manifest = DIST / "kubernetes" / "peerage.yaml"
        said = run(Path(sys.executable).parent / "kubernetes-validate", "--strict", manifest)
        self.assertEqual(said.count("passed for"), 4, said)
        *_, stateful_set = yaml.safe_load_all(manifest.read_text())
        (container,) = stateful_set["spec"]["template"]["spec"]["containers"]
        variables = {
            it["name"]: it["value"].replace("$(POD)", "pod-0").replace("$(NAMESPACE)", "default")
            for it in container["env"]
            if "value" in it
        }
        self.credentials("pod-0=pod-0.peerage-nodes.default.svc,peerage.default.svc")
        own_files = {
            it["mountPath"]: str(self.etc / it["subPathExpr"].replace("$(POD)", "pod-0"))
            for it in container["volumeMounts"]
            if it["name"] == "keys"
        }
        for name in ("PEERAGE_TLS_CERT_FILE", "PEERAGE_TLS_KEY_FILE"):
            variables[name] = own_files[variables[name]]
        self.check_settings(variables)

    def test_every_command_has_a_manual_page(self):
        cli("man", self.etc)
        listing = cli("--help").split("Commands:")[1].split("Options:")[0]
        for command in set(re.findall(r"^  (\w+)", listing, re.MULTILINE)) - {"help"}:
            self.assertIn(".TH", (self.etc / f"peerage-{command}.1").read_text())
        self.assertIn("tls\\-cert\\-file", (self.etc / "peerage-serve.1").read_text())

    def test_dev_does_not_call_a_node_without_a_quorum_ready(self):
        command, log = [PEERAGE, "dev", "--nodes", "3", "--port", "0"], self.etc / "log"
        expected = (
            "  not ready: .* have no quorum; .*cannot reach n2, n3",
            "  ready: .*cannot reach n1",
        )

        def shows_the_partition():
            print("status", file=dev.stdin, flush=True)
            answers = log.read_text().split("dev> ")
            return any(all(re.search(line, answer) for line in expected) for answer in answers)

        with open(log, "w") as output:
            pipes = {"stdin": subprocess.PIPE, "stdout": output, "stderr": output, "text": True}
            with subprocess.Popen(command, cwd=self.etc, **pipes) as dev:
                print("partition 1 | 2,3", file=dev.stdin)
                wait_for("the status of both sides", shows_the_partition, pause=0.5)
        self.assertEqual(dev.returncode, 0)

    def test_dev_serves_the_console_outside_the_checkout(self):
        command = [PEERAGE, "dev", "--nodes", "2", "--port", "0"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen(command, cwd=self.etc, **pipes) as dev:
            lines = [dev.stdout.readline() for _ in range(3)]
            for line in lines[1:]:
                with build_opener(ProxyHandler({})).open(line.split("console ")[1]) as page:
                    self.assertIn(b"<title>Peerage</title>", page.read())
            dev.communicate("quit\n")
        self.assertEqual(dev.returncode, 0)

"""The StatefulSet of dist/kubernetes as real processes, under the recipes of docs/deployment.md.

Settings and the readiness probe come from the manifest. Every start of a pod has a new loopback
address, and DNS is a private /etc/hosts, so `test_kubernetes.py` runs this in its own namespaces.

A restarted pod keeps its old address in DNS until the test lets the cache expire. With
PEERAGE_FULL=1 that takes 30 s, the rollout has the manifest's pace, and no request may fail.
"""

import http.client
import itertools
import json
import os
import shutil
import ssl
import subprocess
import time
from pathlib import Path

import yaml
from harness import IS_FULL, PATIENCE, PEERAGE, ROOT, cli, run, wait_for
from harness.case import Case

DNS_CACHE_SECONDS = 30 if IS_FULL else float("inf")
#: Rounds in a row that may fail. On a busy machine a heartbeat can be late.
FAILED_ROUNDS_MAX = 0 if IS_FULL else 10
DOMAIN = "peerage-nodes.default.svc"
FOLDER = ROOT / "dist" / "kubernetes"
SPEC = list(yaml.safe_load_all((FOLDER / "peerage.yaml").read_text()))[-1]["spec"]
(CONTAINER,) = SPEC["template"]["spec"]["containers"]

#: What shrink.sh needs of kubectl. `StatefulSet.reconcile` reads the files that it writes.
KUBECTL = f"""#!/bin/sh -e
case "$1 $2 $3" in
    "get statefulset peerage") cat replicas ;;
    "scale statefulset peerage") echo "$5" >replicas.new && mv replicas.new replicas ;;
    "delete persistentvolumeclaim data-"*) touch "$3.deleted" ;;
    "exec -i peerage-0")
        shift 4
        exec env -u PEERAGE_TOKEN PEERAGE_TLS_CA_FILE=ca.crt \\
            PEERAGE_ADDR=peerage-0.{DOMAIN}:6379 "$@" ;;
    *) exit 64 ;;
esac
"""


class StatefulSet(Case):
    def setUp(self):
        self.assertNotEqual(os.readlink("/proc/self/ns/mnt"), os.environ["OUTER_MOUNTS"])
        os.chdir(self.folder)
        run("ip", "link", "set", "lo", "up")
        Path("hosts").touch()
        run("mount", "--bind", "hosts", "/etc/hosts")
        cli("secret", "cluster.secret")
        create = [PEERAGE, "token", "create", "admin", "--role", "admin", "--tokens-file", "tokens"]
        self.token = subprocess.check_output(create, stderr=subprocess.DEVNULL, text=True).strip()
        for pod in (f"peerage-{number}" for number in range(5)):
            cli("certs", "create", f"{pod}={pod}.{DOMAIN},peerage.default.svc", "--dir", ".")
        self.tls = ssl.create_default_context(cafile="ca.crt")
        # The service reaches a pod by its address.
        self.tls.check_hostname = False
        self.pods, self.dns, self.stale_until, self.terminating = {}, {}, {}, set()
        self.starts, self.keys = itertools.count(1), itertools.count()
        self.acknowledged, self.failed_rounds, self.config_map = [], 0, {}

    def test_a_rollout_a_lost_volume_and_a_change_of_size(self):
        # Three of five pods are empty, and the others are down and not in DNS.
        self.found_no_cluster([0, 3, 4], f"no contact yet with peerage-1.{DOMAIN}")
        self.config_map["allow-bootstrap"] = "false"
        self.found_no_cluster([0, 1, 2], "may not bootstrap a cluster")
        self.config_map.clear()
        self.scale(SPEC["replicas"])
        self.until("the first pods", lambda: len(self.endpoints()) == 3, has_clients=False)
        self.config_map["allow-bootstrap"] = "false"
        self.serve_a_while()
        self.roll_out()
        self.lose_a_volume()
        self.grow_and_shrink()
        for key in self.acknowledged:
            target = f"/v1/kv/default/{key}?level=all&timeout_ms=30000"
            self.assertEqual(self.request("peerage-0", "GET", target), (200, key.encode()))

    def found_no_cluster(self, numbers, reason):
        names = [f"peerage-{number}" for number in numbers]
        for name in names:
            self.start(name)
        self.update_dns()

        def all_wait():
            answers = (self.request(name, "GET", "/v1/kv/default/key") for name in names)
            return all(status == 503 and reason.encode() in body for status, body in answers)

        wait_for(reason, all_wait, 2 * PATIENCE)
        for name in names:
            self.pods[name].kill()
            self.pods.pop(name).wait()
            shutil.rmtree(f"data-{name}")
        self.dns.clear()
        self.update_dns()

    def roll_out(self):
        for name in sorted(self.pods, reverse=True):
            self.delete(name)
            self.start(name, DNS_CACHE_SECONDS)
            if name == "peerage-0" and not IS_FULL:
                # The last pod knows no current address, so the other two must serve alone.
                self.serve_a_while()
                self.stale_until = dict.fromkeys(self.stale_until, 0)
            self.wait_available(name)

    def lose_a_volume(self):
        """The pod vanishes with its disk, and another is evicted as soon as the budget allows."""
        lost = self.pods.pop("peerage-0")
        lost.kill()
        lost.wait()
        shutil.rmtree("data-peerage-0")
        self.start("peerage-0", DNS_CACHE_SECONDS)
        self.until("the replacement", lambda: "peerage-0" in self.endpoints())
        self.delete("peerage-1")
        self.start("peerage-1", DNS_CACHE_SECONDS)
        self.wait_available("peerage-1")
        self.stale_until = dict.fromkeys(self.stale_until, 0)
        self.wait_members(3)

    def grow_and_shrink(self):
        self.scale(5)
        self.wait_members(5)
        Path("kubectl").write_text(KUBECTL)
        Path("kubectl").chmod(0o755)
        path = f"{self.folder}:{Path(PEERAGE).parent}:{os.environ['PATH']}"
        environment = {"PATH": path, "PEERAGE_TOKEN": self.token}
        script = FOLDER / "shrink.sh"
        self.assertIn("fewer than 3", run(script, 2, env=environment, code=1))
        run(script, 3, env={**environment, "PEERAGE_TOKEN": "0" * 64}, code=1)
        self.assertEqual(list(self.folder.glob("*.deleted")), [])
        with open("shrink.log", "w") as log:
            shrink = subprocess.Popen([script, "3"], env=environment, stdout=log, stderr=log)
        self.addCleanup(shrink.kill)
        self.until("the script", lambda: shrink.poll() is not None)
        self.assertEqual(shrink.returncode, 0, Path("shrink.log").read_text())
        self.wait_members(3)
        self.assertEqual(len(list(self.folder.glob("data-*"))), 3)

    def start(self, name, cached_seconds=0):
        address = f"127.0.1.{next(self.starts)}"
        variables = {
            it["name"]: it["value"]
            .replace("$(POD)", name)
            .replace("$(NAMESPACE)", "default")
            .replace("/etc/peerage", str(self.folder))
            .replace("/run/peerage/node", str(self.folder / name))
            for it in CONTAINER["env"]
            if "value" in it
        }
        for it in CONTAINER["env"]:
            key = it.get("valueFrom", {}).get("configMapKeyRef", {}).get("key")
            if key in self.config_map:
                variables[it["name"]] = self.config_map[key]
        own = {"HOST": address, "HTTP_PORT": "8379", "DATA_DIR": f"data-{name}"}
        small = {"PARTITIONS": "32", "SEGMENT_BYTES": "8MiB"}
        variables |= {f"PEERAGE_{setting}": value for setting, value in (own | small).items()}
        with open(f"{name}.log", "a") as log:
            pod = subprocess.Popen([PEERAGE, "serve"], env=variables, stdout=log, stderr=log)
        self.addCleanup(pod.wait)
        self.addCleanup(pod.kill)
        pod.address, self.pods[name] = address, pod
        self.stale_until[name] = time.monotonic() + cached_seconds

    def delete(self, name):
        """Stops a pod, which has left the service during its preStop hook."""
        self.terminating.add(name)
        self.pods[name].terminate()
        self.until(f"{name} to stop", lambda: self.pods[name].poll() is not None)
        self.serve_a_while()
        self.terminating.remove(name)

    def scale(self, replicas):
        Path("replicas").write_text(str(replicas))

    def reconcile(self):
        """Does the work of the controllers and of DNS."""
        wanted = {f"peerage-{number}" for number in range(int(Path("replicas").read_text()))}
        for name in wanted - set(self.pods):
            self.start(name)
        for name in set(self.pods) - wanted:
            pod = self.pods.pop(name)
            pod.terminate()
            pod.wait(PATIENCE)
            del self.dns[name]
            Path(f"data-{name}.deleted").unlink()
            shutil.rmtree(f"data-{name}")
        self.update_dns()

    def update_dns(self):
        fresh = (name for name in self.pods if self.stale_until[name] <= time.monotonic())
        self.dns |= {name: self.pods[name].address for name in fresh}
        lines = (f"{it} {name}.{DOMAIN}\n{it} {DOMAIN}\n" for name, it in self.dns.items())
        # One write in place, so that no lookup finds the file empty.
        with open("hosts", "r+") as hosts:
            hosts.write("".join(lines).ljust(4096, "\n"))

    def request(self, name, method, target, body=None):
        address, headers = self.pods[name].address, {"Authorization": f"Bearer {self.token}"}
        connection = http.client.HTTPSConnection(address, 8379, timeout=PATIENCE, context=self.tls)
        try:
            connection.request(method, target, body, headers)
            response = connection.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException) as error:
            return None, error
        finally:
            connection.close()

    def endpoints(self):
        probe = CONTAINER["readinessProbe"]["httpGet"]["path"]
        running = sorted(set(self.pods) - self.terminating)
        return [name for name in running if self.request(name, "GET", probe)[0] == 200]

    def write_through_the_service(self):
        number, endpoints = next(self.keys), self.endpoints()
        key, answer = f"key{number}", "no pod is ready"
        if endpoints:
            target = f"/v1/kv/default/{key}?level=quorum&timeout_ms=30000"
            answer = self.request(endpoints[number % len(endpoints)], "PUT", target, key)
        if answer == (204, b""):
            self.acknowledged.append(key)
            self.failed_rounds = 0
        else:
            self.failed_rounds += 1
        if self.failed_rounds > FAILED_ROUNDS_MAX:
            self.fail(f"an outage: {answer}\n{self.logs()}")

    def until(self, what, is_done, has_clients=True):
        deadline = time.monotonic() + 2 * PATIENCE
        while time.monotonic() < deadline:
            self.reconcile()
            if has_clients:
                self.write_through_the_service()
            if is_done():
                return
            time.sleep(0.1)
        self.fail(f"waited in vain for {what}\n{self.logs()}")

    def serve_a_while(self):
        wanted = len(self.acknowledged) + 5
        self.until("writes", lambda: len(self.acknowledged) >= wanted)

    def members(self, name):
        status, body = self.request(name, "GET", "/v1/cluster")
        return json.loads(body).get("members", []) if status == 200 else []

    def wait_available(self, name):
        """Waits as a rollout does. The short form stands in for minReadySeconds with its aim."""
        self.until(f"{name} to be ready", lambda: name in self.endpoints())
        if IS_FULL:
            end = time.monotonic() + SPEC["minReadySeconds"]
            self.until("minReadySeconds", lambda: time.monotonic() >= end)
        else:
            self.until("all links", lambda: sum(it["reachable"] for it in self.members(name)) == 3)

    def wait_members(self, count):
        expected = [(f"peerage-{number}", "owner") for number in range(count)]

        def is_settled():
            members = sorted((it["name"], it["ring"]) for it in self.members("peerage-0"))
            return members == expected and len(self.endpoints()) == len(self.pods) == count

        self.until(f"{count} owners", is_settled)

    def logs(self):
        logs = sorted(self.folder.glob("*.log"))
        return "\n".join(f"{path.name}:\n{path.read_text()[-3000:]}" for path in logs)

#!/usr/bin/env python3
"""Runs the examples of the README and the guides, and compares their output with the page.

    .ci/guides.py BINARY [PAGE...]

The first line of a fenced block says what is done with it:

    console         its commands are run in order, and each must exit with 0
    console poll    the same, but each command is repeated until it succeeds
    toml file=NAME  it is saved under that name; any language will do
    anything else   it is only shown

A command follows `$ `, and goes on after a final backslash. `$ peerage dev` starts a cluster as if
in a second terminal, and a line after `dev> ` is typed at its prompt. The lines below a command are
what it prints on a terminal. In them `...` stands for any text, and all white space is alike.
If a page shows no output, only the exit code is checked.

Each page gets one bash, an empty directory, and namespaces of its own for the network and for
processes. So pages can use fixed ports and the addresses in HOSTS, they reach nothing outside, and
no server outlives its page. This needs unshare, ip, redis-cli, redis-server, curl and jq.
"""

import json
import os
import pty
import re
import select
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
CLIENT = str(ROOT / "clients" / "python")
HOSTS = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
PAGES_AT_ONCE = 2
COMMAND_SECONDS = 180
POLL_SECONDS = 60
PAGE_SECONDS = 600
BLOCK = re.compile(r"^```([^\n]*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"^(\$|dev>) ((?:.*\\\n)*.*)\n", re.MULTILINE)


class ExampleError(Exception):
    """An example did not do what its page says."""


@dataclass
class Example:
    """One command of a page."""

    line: int
    prompt: str
    command: str
    expected: str
    is_polled: bool = False

    def accepts(self, output: str) -> bool:
        pieces = (re.escape(" ".join(it.split())) for it in self.expected.split("..."))
        return bool(re.fullmatch(".*".join(pieces) or ".*", " ".join(output.split())))


def examples(page: Path) -> Iterator[Example]:
    text = page.read_text(encoding="utf-8")
    for block in BLOCK.finditer(text):
        language, _, option = block[1].partition(" ")
        line = text.count("\n", 0, block.start(2)) + 1
        if option.startswith("file="):
            name = option.removeprefix("file=")
            yield Example(line, "$", f"printf %s {shlex.quote(block[2])} >{name}", "")
        elif language == "console":
            before, *parts = COMMAND.split(block[2])
            if before or option not in ("", "poll"):
                raise ExampleError(f"{page}:{line}: no command comes first, or an unknown option")
            for prompt, command, expected in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
                yield Example(line, prompt, command, expected, option == "poll")
                line += 1 + (command + expected).count("\n")


def as_displayed(output: bytes) -> str:
    """The text that stays on a terminal, without colours or overwritten progress lines."""
    text = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", output.decode(errors="replace"))
    return "\n".join(line.rstrip("\r").rpartition("\r")[2] for line in text.split("\n"))


class Shell:
    """A bash that prints to a terminal, and keeps its variables from one command to the next."""

    def __init__(self) -> None:
        self.screen, terminal = pty.openpty()
        self.process = subprocess.Popen(
            ["bash", "-o", "pipefail"],
            stdin=subprocess.PIPE, stdout=terminal, stderr=terminal, text=True,
        )

    def run(self, command: str) -> tuple[bool, str]:
        print(f'{{ {command}\n}} </dev/null; echo "<exit $?>"', file=self.process.stdin, flush=True)
        output, deadline = b"", time.monotonic() + COMMAND_SECONDS
        while not (end := re.search(rb"<exit (\d+)>\r\n", output)):
            if not select.select([self.screen], [], [], max(0, deadline - time.monotonic()))[0]:
                return False, f"{as_displayed(output)}\n(still running after {COMMAND_SECONDS} s)"
            output += os.read(self.screen, 65536)
        return end[1] == b"0", as_displayed(output[: end.start()])


class DevPrompt:
    """A running `peerage dev`. In its JSON output, each reply is one line."""

    def __init__(self, command: str) -> None:
        self.process = subprocess.Popen(
            [*shlex.split(command, comments=True), "--output=json"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        )

    def read_reply(self) -> tuple[bool, str]:
        assert self.process.stdout is not None
        line = self.process.stdout.readline()
        if not line:
            return False, "(peerage dev has stopped)"
        reply = json.loads(line)
        return reply["ok"], reply.get("error", reply.get("output", ""))

    def run(self, command: str) -> tuple[bool, str]:
        print(command, file=self.process.stdin, flush=True)
        return self.read_reply()


class Reader:
    """The two terminals of someone who follows a page."""

    def __init__(self) -> None:
        self.shell = Shell()
        self.dev: DevPrompt | None = None

    def run(self, example: Example) -> tuple[bool, str]:
        if example.prompt == "dev>":
            return self.dev.run(example.command) if self.dev else (False, "(no peerage dev runs)")
        if example.command.split()[:2] == ["peerage", "dev"]:
            self.dev = DevPrompt(example.command)
            return self.dev.read_reply()
        return self.shell.run(example.command)

    def check(self, page: Path, example: Example) -> None:
        deadline = time.monotonic() + (POLL_SECONDS if example.is_polled else 0)
        while True:
            has_succeeded, output = self.run(example)
            if has_succeeded and example.accepts(output):
                return
            if time.monotonic() >= deadline:
                raise ExampleError(
                    f"{page}:{example.line}: {example.prompt} {example.command}\n"
                    f"-- the page shows:\n{example.expected}"
                    f"-- the command {'printed' if has_succeeded else 'failed with'}:\n{output}"
                )
            time.sleep(0.2)


def follow(page: Path) -> None:
    """Runs the examples of a page, as the first process of its namespaces."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for host in HOSTS:
        subprocess.run(["ip", "address", "add", host, "dev", "lo"], check=True)
    reader = Reader()
    try:
        for example in examples(page):
            reader.check(page, example)
    except ExampleError as error:
        for log in sorted(Path().glob("*.log")):
            print(f"-- the end of {log}:", *log.read_text().splitlines()[-10:], sep="\n")
        sys.exit(str(error))


def follow_in_namespaces(binary: Path, page: Path) -> bool:
    unshare = ["unshare", "--net", "--pid", "--kill-child"]
    if os.geteuid() != 0:
        unshare.append("--map-root-user")
    start = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="peerage-guide-") as home:
        Path(home, "bin").mkdir()
        Path(home, "bin", "peerage").symlink_to(binary)
        path = f"{home}/bin:{os.environ['PATH']}:/usr/sbin"
        done = subprocess.run(
            ["timeout", "--foreground", "--verbose", "--signal=KILL", str(PAGE_SECONDS), *unshare,
             sys.executable, Path(__file__).resolve(), "--inside", page],
            cwd=home, env={"PATH": path, "HOME": home, "TMPDIR": home, "PYTHONPATH": CLIENT},
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False,
        )
    verdict = "ok" if done.returncode == 0 else f"FAILED\n{done.stdout}"
    print(f"{page.name} ({time.monotonic() - start:.0f} s): {verdict}", flush=True)
    return done.returncode == 0


def main() -> None:
    if len(sys.argv) < 2 or sys.argv[1] in ("-h", "--help"):
        sys.exit(__doc__)
    if sys.argv[1] == "--inside" and os.getpid() == 1:
        follow(Path(sys.argv[2]))
        return
    binary, *named = (Path(it).resolve(strict=True) for it in sys.argv[1:])
    every_page = [ROOT / "README.md", *sorted(ROOT.glob("docs/*.md"))]
    counts = {page: len(list(examples(page))) for page in named or every_page}
    pages = [page for page, count in counts.items() if count]
    if not pages:
        sys.exit("no page has examples")
    with ThreadPoolExecutor(PAGES_AT_ONCE) as pool:
        results = list(pool.map(lambda page: follow_in_namespaces(binary, page), pages))
    if not all(results):
        sys.exit(f"{results.count(False)} of {len(pages)} pages failed")
    print(f"{sum(counts.values())} examples on {len(pages)} pages did what the guides say")


if __name__ == "__main__":
    main()

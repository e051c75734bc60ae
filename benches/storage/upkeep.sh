#!/usr/bin/env bash
# Overwrites random keys on a small file system for a given time, then kills and restarts the node.
# It prints three figures and fails if one exceeds its bound:
#   space    peak size of all log files: at most twice the live bytes
#   p99      write latency: at most ten times the median. For comparison it also prints the p99 of
#            bare appends, which a busy machine can push past that bound, and that of each tenth of
#            the run, which separates outside disturbances from the node's steady state
#   restart  from process start to the first read: under 3 s
#
#   benches/storage/upkeep.sh [SECONDS [KEYS]]   120 s and 1,000,000 keys; PEERAGE_FULL=1: one hour
#
# If this user can mount, the data is on a loop-mounted file system of 4 GiB.
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"

seconds=${1:-120}
[ "${PEERAGE_FULL:-0}" = 1 ] && seconds=${1:-3600}
keys=${2:-1000000}
device=

before_removal() {
    if mountpoint -q "$work/disk"; then umount -l "$work/disk"; fi
    if [ -n "$device" ]; then losetup --detach "$device" || true; fi
}

limited_disk() { # a file system of 4 GiB at $work/disk
    local make=mkfs.ext4
    command -v mkfs.xfs >/dev/null && make=mkfs.xfs
    truncate -s 4G "$work/image" && "$make" -q "$work/image" >/dev/null || return 1
    device=$(losetup --find --show "$work/image") || return 1
    mount "$device" "$work/disk"
}

mkdir "$work/disk"
place="a file system of 4 GiB"
if ! limited_disk 2>"$work/mount.log"; then
    place="the disk of this machine (no right to mount: $(head -1 "$work/mount.log"))"
fi
data=$work/disk
mapfile -t port < <(free_ports 2)
start n1 "${port[0]}" "${port[1]}"
wait_ready "${port[0]}"

cat >"$work/load.py" <<'PY'
"""Fills PORT with KEYS keys, then overwrites them for SECONDS from a few processes."""
import collections
import multiprocessing
import os
import random
import socket
import sys
import time

PORT, KEYS, SECONDS, FOLDER = sys.argv[1:]
PORT, KEYS, SECONDS = int(PORT), int(KEYS), float(SECONDS)
WRITERS = 4
PERIODS = 10


def connect():
    link = socket.create_connection(("127.0.0.1", PORT))
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return link


def command(number):
    key = b"key:%09d" % number
    value = random.randbytes(50).hex().encode()
    return b"*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$100\r\n%s\r\n" % (len(key), key, value)


def fill(part):
    link = connect()
    replies = link.makefile("rb")
    for first in range(part, KEYS, WRITERS * 200):
        numbers = range(first, min(KEYS, first + WRITERS * 200), WRITERS)
        link.sendall(b"".join(command(number) for number in numbers))
        for _ in numbers:
            line = replies.readline()
            if line != b"+OK\r\n":
                sys.exit(f"a write was answered {line!r}")


def overwrite(part, spans):
    random.seed(part)
    link = connect()
    end = time.monotonic() + SECONDS
    counts, refused = [collections.Counter() for _ in range(PERIODS)], 0
    while True:
        begun = time.monotonic()
        if begun >= end:
            break
        link.sendall(command(random.randrange(KEYS)))
        reply = link.recv(4096)
        took = int((time.monotonic() - begun) * 1e6)
        # Classes of 5 %, so that an hour fits the memory.
        width = max(1, took // 20)
        took -= took % width
        counts[max(0, PERIODS - 1 - int((end - begun) / SECONDS * PERIODS))][took] += 1
        refused += reply != b"+OK\r\n"
    spans.put((counts, refused))


def beside(spans):
    """What the disk does without the node: appends and syncs, some fifty a second."""
    end = time.monotonic() + SECONDS
    spent = []
    with open(os.path.join(os.path.dirname(FOLDER), "beside"), "wb", buffering=0) as file:
        file.write(bytes(4 << 20))
        os.fsync(file.fileno())
        while time.monotonic() < end:
            begun = time.monotonic()
            os.pwrite(file.fileno(), bytes(512), len(spent) % 8000 * 512)
            os.fdatasync(file.fileno())
            spent.append(int((time.monotonic() - begun) * 1e6))
            time.sleep(0.02)
    spans.put(sorted(spent))


def info():
    link = connect()
    link.sendall(b"*2\r\n$4\r\nINFO\r\n$7\r\nstorage\r\n")
    text = link.recv(65536).decode()
    pairs = (line.split(":", 1) for line in text.splitlines() if ":" in line)
    return {name: value for name, value in pairs}


def log_bytes():
    total = 0
    for name in os.listdir(FOLDER):
        try:
            total += os.stat(os.path.join(FOLDER, name)).st_blocks * 512
        except FileNotFoundError:
            pass
    return total


def run(target, arguments):
    process = multiprocessing.Process
    workers = [process(target=target, args=(part, *arguments)) for part in range(WRITERS)]
    for worker in workers:
        worker.start()
    return workers


begun = time.monotonic()
for worker in run(fill, ()):
    worker.join()
    if worker.exitcode:
        sys.exit("the node could not be filled")
print(f"{KEYS:,} keys in {time.monotonic() - begun:.0f} s", flush=True)
# Later the node counts more: what a compaction has copied, and the Commits of that.
live = int(info()["storage_live_bytes"])
spans = multiprocessing.Queue()
disk_spans = multiprocessing.Queue()
disk = multiprocessing.Process(target=beside, args=(disk_spans,))
disk.start()
workers = run(overwrite, (spans,))
end = time.monotonic() + SECONDS
held = 0
while time.monotonic() < end:
    time.sleep(0.1)
    held = max(held, log_bytes())
results = [spans.get() for _ in workers]
of_disk = disk_spans.get()
for worker in [*workers, disk]:
    worker.join()
periods = [sum(parts, collections.Counter()) for parts in zip(*(part[0] for part in results))]
counts = sum(periods, collections.Counter())
total = sum(counts.values())


def percentile(counts, share):
    left = share * sum(counts.values())
    for took in sorted(counts):
        left -= counts[took]
        if left <= 0:
            return took
    return max(counts, default=0)


p50, p99, worst = percentile(counts, 0.5), percentile(counts, 0.99), max(counts)
facts = info()
appended, moved = int(facts["storage_appended_bytes"]), int(facts["storage_moved_bytes"])
refused = sum(part[1] for part in results)
print(f"{total:,} overwrites, {total / SECONDS:,.0f} a second, {refused} refused")
print(f"segments compacted: {facts['storage_segments_compacted']}, write amplification "
      f"{(appended + moved) / appended:.2f}")
print(f"space: {held / 1e6:,.0f} MB of log at the worst moment, {live / 1e6:,.0f} MB live: "
      f"live / {live / held:.2f}")
print(f"p99: {p99:,} us, median {p50:,} us, worst {worst:,} us: {p99 / p50:.1f} x the median")
print("p99 of each tenth, us:", *(percentile(period, 0.99) for period in periods))
disk_p50, disk_p99 = (of_disk[int(len(of_disk) * share)] for share in (0.5, 0.99))
print(f"the disk alone: p99 {disk_p99:,} us, median {disk_p50:,} us: {disk_p99 / disk_p50:.1f} x")
wrong = []
if refused:
    wrong.append("writes were refused")
if held > 2 * live:
    wrong.append("the log takes more than live / 0.5")
if p99 > 10 * p50:
    wrong.append("the p99 is more than ten times the median")
print("; ".join(wrong) or "within bounds", flush=True)
sys.exit(bool(wrong))
PY
status=0
python3 "$work/load.py" "${port[0]}" "$keys" "$seconds" "$data/n1/log" || status=1

kill_node n1
begun=$(date +%s%N)
start n1 "${port[0]}" "${port[1]}"
until ask "${port[0]}" '{"cmd":"GET","key":"key:000000007"}' 2>/dev/null | grep -q '"value"'; do
    if [ $((($(date +%s%N) - begun) / 1000000000)) -ge 60 ]; then
        cat "$work/n1.log"
        fail "no read in 60 s"
    fi
    sleep 0.02
done
restart_ms=$((($(date +%s%N) - begun) / 1000000))
echo "restart: $restart_ms ms to the first read of $keys keys"
[ "$restart_ms" -lt 3000 ] || status=1
[ "$status" = 0 ] || fail "a figure is beyond its bound"
verdict PASS "$keys keys overwritten for $seconds s on $place: space, p99 and restart are in bounds"

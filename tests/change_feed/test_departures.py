"""The cursors of the change feed after a member has left."""

import json

from harness import wait_for
from harness.case import Case

PARTITIONS = 32


class Departures(Case):
    def test_a_departed_member_leaves_the_cursor_and_its_lost_write_leaves_the_copy(self):
        leaver, *others = self.cluster(3)
        copy, file = {}, self.folder / "cursor"

        def follow(node, *flags):
            flags += ("--snapshot", "--once", "--cursor-file", file, "-o", "jsonl")
            for event in map(json.loads, node.cli("watch", *flags).splitlines()):
                if event["event"] == "reset":
                    for first, last in event["slots"]:
                        for key in [it for it in copy if first <= slots[it] <= last]:
                            del copy[key]
                else:
                    copy[event["key"]] = event["value"]

        def cursor_bytes():
            return len(others[0].ask("CHANGES")["cursor"])

        keys = [f"key{number}" for number in range(20 * PARTITIONS)]
        with leaver.connect(level="all") as connection:
            connection.pipeline([["SET", key, "kept"] for key in keys])
            slots = {key: connection.call("CLUSTER", "KEYSLOT", key) for key in keys}
        with_leaver = cursor_bytes()

        for node in others:
            node.kill()
        with leaver.connect(level="one") as connection:
            connection.call("SET", keys[0], "lost")
        follow(leaver, "--level", "one")
        self.assertEqual(copy[keys[0]], "lost")

        leaver.kill()
        for node in others:
            node.start()
        for node in others:
            node.wait_ready()
        others[0].cli("cluster", "remove", leaver.name, "--yes")
        # Each partition had one byte for the leaver's writes, and the cursor is in Base64.
        wait_for("the cursor to shrink", lambda: cursor_bytes() <= with_leaver - PARTITIONS)
        follow(others[0])
        self.assertEqual(copy, dict.fromkeys(keys, "kept"))

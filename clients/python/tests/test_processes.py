"""A client that was opened before a fork, against fake nodes."""

import os
import threading
import traceback
import warnings

from .test_conditional import WRITTEN, WithNodes


def echo(request):
    return {"ok": True, "value": request["key"], "session": "seen"}


class Forks(WithNodes):
    def fork(self, work):
        """Starts a child, and returns a function that waits until it has succeeded."""
        with warnings.catch_warnings():
            # The threads of the fake nodes stay in the parent.
            warnings.simplefilter("ignore", DeprecationWarning)
            pid = os.fork()
        if pid == 0:
            try:
                work()
                os._exit(0)
            finally:
                traceback.print_exc()
                os._exit(1)
        return lambda: self.assertEqual(os.waitpid(pid, 0)[1], 0)

    def test_each_process_reads_its_own_replies_over_its_own_connection(self):
        node = self.node(otherwise=echo)
        client = self.client(node)
        view = client.using(timeout=30)

        def read():
            key = str(os.getpid())
            for _ in range(50):
                self.assertEqual((client.get(key), view.get(key)), (key, key))
            client.close()

        for wait in [self.fork(read) for _ in range(4)]:
            wait()
        read()
        self.assertEqual(node.greeted, 5)

    def test_a_child_goes_on_with_a_session_whose_locks_another_thread_holds(self):
        arrived = threading.Event()

        def hang(_):
            arrived.set()
            forked.wait()
            return {"ok": True, "value": "late", "session": "later"}

        forked = threading.Event()
        node = self.node(echo, hang, otherwise=echo)
        client = self.client(node, session=True, timeout=30, patience=30)
        client.get("first")
        thread = threading.Thread(target=client.get, args=("slow",))
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(forked.set)
        arrived.wait()
        self.fork(lambda: self.assertEqual(client.get("child"), "child"))()
        self.assertEqual(node.asked[-1]["session"], "seen")

    def test_children_do_not_share_request_ids(self):
        node = self.node(otherwise=WRITTEN)
        client = self.client(node)
        for _ in range(3):
            self.fork(lambda: client.set("k", "v"))()
        # The first twelve digits are the time.
        self.assertEqual(len({request["request_id"][12:] for request in node.asked}), 3)

    def test_parent_and_child_each_continue_a_change_feed(self):
        def batch(request):
            cursor = request.get("cursor", "") + "+"
            return {"ok": True, "events": [], "cursor": cursor, "caught_up": True}

        node = self.node(otherwise=batch)
        feed = self.client(node).changes()
        self.addCleanup(feed.close)
        next(feed)
        self.fork(lambda: self.assertEqual([next(feed).cursor for _ in "ab"], ["++", "+++"]))()
        self.assertEqual(next(feed).cursor, "++")
        self.assertEqual(node.greeted, 3)

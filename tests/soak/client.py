"""A client that retries every write under its request id, so that each outcome is known."""

import random
import re
import time

from harness import Connection, ErrorReply, request_id

#: How long a client waits for a silent node before it tries another.
TIMEOUT_SECONDS = 6
#: Longer than any fault, and shorter than the time for which nodes remember a request id.
RETRY_SECONDS = 400
RETRYABLE = re.compile("UNKNOWN|UNAVAILABLE|OVERLOADED|LOADING|ERR the request timed out")
#: A client moves to another node after this many requests, so that all nodes coordinate.
REQUESTS_PER_CONNECTION = 100


class Client:
    """Talks to a random node of `cluster`, and reports latencies and errors to `tally`."""

    def __init__(self, cluster, tally, database):
        self.cluster, self.tally, self.database = cluster, tally, database
        self.connection, self.requests = None, 0

    def read(self, *commands):
        """Returns the last reply."""
        return self.retry(lambda _is_first: commands)[-1]

    def load(self, commands):
        """Sends writes that may be applied twice, in one pipeline without request ids."""
        self.retry(lambda _is_first: commands)

    def write(self, *commands):
        """Sends a command or a transaction, and returns the last reply."""
        return self.write_all([commands])[-1]

    def write_all(self, writes):
        """Sends the writes in one pipeline. Each is a list of commands."""
        ids = [request_id() for _ in writes]

        def attempt(is_first):
            flags = ["FIRST"] if is_first else []
            return [
                it for id_, write in zip(ids, writes) for it in (("KV.ID", id_, *flags), *write)
            ]

        return self.retry(attempt)

    def retry(self, attempt):
        began, is_first = time.monotonic(), True
        self.requests += 1
        if self.requests % REQUESTS_PER_CONNECTION == 0:
            self.close()
        while True:
            try:
                replies = self.connect().pipeline(attempt(is_first))
                self.tally.add_latency(time.monotonic() - began)
                return replies
            except (ErrorReply, OSError) as error:
                is_expected = isinstance(error, OSError) or RETRYABLE.match(str(error))
                self.tally.add_error(error, is_expected)
                self.close()
                is_late = time.monotonic() > began + RETRY_SECONDS
                assert not is_late, f"{attempt(False)[-1]} still fails: {error!r}"
                is_first = False
                time.sleep(0.1)

    def connect(self):
        if not self.connection:
            node = random.choice(self.cluster.members)
            options = {"tls": self.cluster.tls, "timeout": TIMEOUT_SECONDS}
            self.connection = Connection(node.port, self.database, node.host, **options)
        return self.connection

    def close(self):
        if self.connection:
            self.connection.close()
        self.connection = None

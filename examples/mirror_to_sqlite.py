#!/usr/bin/env python3
"""Mirrors a bucket into SQLite, by following its change feed.

    pip install ./clients/python
    python3 examples/mirror_to_sqlite.py mirror.db --addr 127.0.0.1:6379,127.0.0.1:6380
    sqlite3 mirror.db 'SELECT key, value FROM live'

Each batch of changes is committed together with its cursor. So the program can be killed at any
time, and continues from the state that the database has.
"""

from __future__ import annotations

import argparse
import sqlite3
import sys
import time

from peerage import Change, KVBytesClient, PeerageError

SCHEMA = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS items (
    key BLOB PRIMARY KEY, slot INTEGER NOT NULL, type TEXT NOT NULL, value BLOB, expires_ms INTEGER
);
CREATE INDEX IF NOT EXISTS items_by_slot ON items (slot);
CREATE TABLE IF NOT EXISTS position (id INTEGER PRIMARY KEY CHECK (id = 1), cursor TEXT NOT NULL);
CREATE VIEW IF NOT EXISTS live AS SELECT key, type, value FROM items
    WHERE expires_ms IS NULL OR expires_ms > (julianday('now') - 2440587.5) * 86400000;
"""
#: A larger collection does not fit into one reply. Its value stays NULL.
WHOLE_COLLECTION_BYTES_MAX = 32 << 20


def apply(database: sqlite3.Connection, client: KVBytesClient, change: Change[bytes]) -> None:
    if change.event == "reset":
        database.executemany("DELETE FROM items WHERE slot BETWEEN ? AND ?", change.slots)
    elif change.event == "delete":
        database.execute("DELETE FROM items WHERE key = ?", [change.key])
    elif change.event == "set" and change.key is not None:
        value = change.value
        if change.size is not None and change.size <= WHOLE_COLLECTION_BYTES_MAX:
            # The key may have changed again by now, but then another event follows.
            value = client.get(change.key)
        row = (change.key, change.slot, change.type, value, change.expires_ms)
        database.execute("INSERT OR REPLACE INTO items VALUES (?, ?, ?, ?, ?)", row)


def follow(database: sqlite3.Connection, options: argparse.Namespace) -> None:
    (cursor,) = database.execute("SELECT cursor FROM position").fetchone() or (None,)
    with KVBytesClient(addresses=options.addr.split(","), bucket=options.bucket) as client:
        for batch in client.changes(options.prefix, cursor=cursor, snapshot=True):
            with database:
                for change in batch:
                    apply(database, client, change)
                database.execute("INSERT OR REPLACE INTO position VALUES (1, ?)", [batch.cursor])
            if options.once and batch.caught_up:
                return


def main() -> None:
    parser = argparse.ArgumentParser(description="Mirrors a bucket of Peerage into SQLite.")
    parser.add_argument("file", help="the SQLite database; created if missing")
    parser.add_argument("--addr", default="127.0.0.1:6379", help="nodes, separated by commas")
    parser.add_argument("--bucket", default="default")
    parser.add_argument("--prefix", default="", help="mirror only the keys with this prefix")
    parser.add_argument("--once", action="store_true", help="exit when the mirror has caught up")
    options = parser.parse_args()
    database = sqlite3.connect(options.file)
    database.executescript(SCHEMA)
    while True:
        try:
            return follow(database, options)
        except PeerageError as error:
            # The open transaction was rolled back, so the stored cursor is still right.
            print(error, file=sys.stderr)
            if not error.may_retry:
                sys.exit(1)
            time.sleep(1)


if __name__ == "__main__":
    main()

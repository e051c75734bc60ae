"""The applications. A web server is a function from a path and a cookie to a body and headers."""

import contextlib
import http.client
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import flask
import flask_session
import redis
from harness import PATIENCE

#: In seconds; longer than any run, so that nothing expires.
TTL = 86_400

Server = Callable[[str, str], tuple[bytes, Any]]


@contextlib.contextmanager
def flask_server(url: str) -> Iterator[Server]:
    app = flask.Flask(__name__)
    app.config.update(
        TESTING=True,
        SESSION_TYPE="redis",
        SESSION_REDIS=redis.Redis.from_url(url),
        # By default every request rewrites the session with SET, which survives a concurrent DEL.
        SESSION_REFRESH_EACH_REQUEST=False,
    )
    flask_session.Session(app)

    @app.get("/<action>")
    def page(action: str) -> str:
        if action == "visit":
            flask.session["visits"] = flask.session.get("visits", 0) + 1
        elif action == "leave":
            flask.session.clear()
        return str(flask.session.get("visits", 0))

    def get(path: str, cookie: str) -> tuple[bytes, Any]:
        response = app.test_client(use_cookies=False).get(path, headers={"Cookie": cookie})
        return response.data, response.headers

    yield get


@contextlib.contextmanager
def express_server(url: str) -> Iterator[Server]:
    command = ["node", str(Path(__file__).with_name("express_app.cjs")), url]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        port = int(process.stdout.readline())

        def get(path: str, cookie: str) -> tuple[bytes, Any]:
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
            with contextlib.closing(connection):
                connection.request("GET", path, headers={"Cookie": cookie})
                response = connection.getresponse()
                return response.read(), response.headers

        yield get
    assert process.returncode == 0, "express-session reported an error"


class Browser:
    """One session of an application that has a server in each site."""

    def __init__(self, name: str, servers: dict[str, Server], home: str) -> None:
        self.name, self.servers, self.home, self.cookie = name, servers, home, ""
        (self.away,) = servers.keys() - {home}

    def visits(self, site: str, path: str) -> int:
        body, headers = self.servers[site](path, self.cookie)
        # The cookie is kept after a logout, so that only the store can end the session.
        self.cookie = self.cookie or headers["Set-Cookie"].split(";")[0]
        return int(body)

    def expect(self, site: str, path: str, visits: int) -> None:
        found = self.visits(site, path)
        assert found == visits, f"{self.name}: {path} in {site} gave {found}, not {visits}"


def count_request(client: redis.Redis) -> None:
    assert client.pipeline().incr("rate").expire("rate", TTL).execute()[1]


def add_to_cart(client: redis.Redis, item: str) -> None:
    client.hincrby("cart", item, 1)
    assert client.expire("cart", TTL)

"""Flask-Session: a session continues on another web server, which uses another member."""

import sys

from flask import Flask, session
from flask_session import Session
from redis import Redis


def server(url):
    app = Flask(__name__)
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=Redis.from_url(url))
    Session(app)

    @app.post("/cart/<item>")
    def add(item):
        session["cart"] = [*session.get("cart", []), item]
        return session["cart"]

    @app.post("/logout")
    def logout():
        session.clear()
        return ""

    return app.test_client()


one, two, three = map(server, sys.argv[1:])
one.post("/cart/tea")
cookie = one.get_cookie("session").value
two.set_cookie("session", cookie)
assert two.post("/cart/milk").json == ["tea", "milk"]
three.set_cookie("session", cookie)
three.post("/logout")
assert one.post("/cart/bread").json == ["bread"]

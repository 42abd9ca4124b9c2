"""Flask-Session, which keeps a session on the server."""

from common import URL
from flask import Flask, session
from flask_session import Session
from redis import Redis

app, redis = Flask(__name__), Redis.from_url(URL)
app.config.update(SESSION_TYPE="redis", SESSION_REDIS=redis)
Session(app)


@app.route("/visit")
def visit():
    session["visits"] = session.get("visits", 0) + 1
    return str(session["visits"])


@app.route("/logout")
def logout():
    session.clear()
    return ""


client = app.test_client()
assert [client.get("/visit").text for _ in range(2)] == ["1", "2"]
assert len(redis.keys("session:*")) == 1
client.get("/logout")
assert redis.keys("session:*") == []

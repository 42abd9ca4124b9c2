"""Flask-Limiter, with a default limit and the limit of one route."""

from common import URL
from flask import Flask
from flask_limiter import Limiter
from flask_limiter.util import get_remote_address

app = Flask(__name__)
limiter = Limiter(get_remote_address, app=app, default_limits=["2 per hour"], storage_uri=URL)


@app.route("/slow")
@limiter.limit("1 per day")
def slow():
    return ":("


@app.route("/fast")
def fast():
    return ":)"


client = app.test_client()
assert [client.get("/slow").status_code for _ in range(2)] == [200, 429]
assert [client.get("/fast").status_code for _ in range(3)] == [200, 200, 429]

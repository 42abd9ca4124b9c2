"""SlowApi, which limits the requests to a route of FastAPI."""

from common import URL
from fastapi import FastAPI, Request, Response
from fastapi.testclient import TestClient
from slowapi import Limiter, _rate_limit_exceeded_handler
from slowapi.errors import RateLimitExceeded
from slowapi.util import get_remote_address

app = FastAPI()
app.state.limiter = limiter = Limiter(get_remote_address, storage_uri=URL, headers_enabled=True)
app.add_exception_handler(RateLimitExceeded, _rate_limit_exceeded_handler)


@app.get("/home")
@limiter.limit("2/minute")
async def home(request: Request, response: Response):
    return {"key": "value"}


client = TestClient(app)
assert client.get("/home").headers["X-RateLimit-Remaining"] == "1"
assert [client.get("/home").status_code for _ in range(2)] == [200, 429]

"""A FastAPI application whose workers share replicated counters. Run it in this directory:

    pip install "ringleader[node]" fastapi uvicorn
    export RINGLEADER_SECRET=$(ringleader secret)
    MEMBERS=a=127.0.0.1:7001,b=127.0.0.1:7002,c=127.0.0.1:7003
    ringleader serve --class counter:Counter --member $MEMBERS --node a --dir data/a --port 7101 &
    ringleader serve --class counter:Counter --member $MEMBERS --node b --dir data/b --port 7102 &
    ringleader serve --class counter:Counter --member $MEMBERS --node c --dir data/c --port 7103 &

    export RINGLEADER_TOKEN=$(ringleader token)
    export COUNTER_ADDRESSES=127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103
    env -u RINGLEADER_SECRET uvicorn app:app --workers 2 &
    curl -X POST "localhost:8000/counters/visits?number=5"

Kill any one member, and the counters go on.
"""

import os

from counter import Counter
from fastapi import FastAPI, HTTPException

from ringleader.replicated import OutcomeUnknown, Unavailable, connect

app = FastAPI()
client = connect(Counter, os.environ["COUNTER_ADDRESSES"], token=os.environ["RINGLEADER_TOKEN"])


@app.post("/counters/{name}")
async def add(name: str, number: int = 1) -> int:
    try:
        return await client.get(name).add.aio(number)
    except Unavailable:
        raise HTTPException(503, "Nothing was added. Try again.") from None
    except OutcomeUnknown:
        raise HTTPException(504, "The number may have been added. Read the counter.") from None
    except ValueError as error:  # raised by Counter.add, on the members
        raise HTTPException(422, str(error)) from None


@app.get("/counters/{name}")
async def value(name: str) -> int:
    try:
        return await client.get(name).value.aio()
    except Unavailable:
        raise HTTPException(503, "The counter cannot be read. Try again.") from None

"""Two Socket.IO servers, of which one emits to a client of the other."""

import asyncio

import socketio
from aiohttp import web
from common import URL


async def serve():
    server, app = (
        socketio.AsyncServer(client_manager=socketio.AsyncRedisManager(URL)),
        web.Application(),
    )
    server.attach(app)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    return server, f"http://127.0.0.1:{runner.addresses[0][1]}"


async def main():
    (_, address), (other, _) = await serve(), await serve()
    async with socketio.AsyncSimpleClient() as client:
        await client.connect(address)
        await asyncio.sleep(0.5)  # the server subscribes in the background
        await other.emit("news", "from another server")
        assert await client.receive(10) == ["news", "from another server"]
        socketio.RedisManager(URL, write_only=True).emit("news", "from a script", room=client.sid)
        assert await client.receive(10) == ["news", "from a script"]


asyncio.run(main())

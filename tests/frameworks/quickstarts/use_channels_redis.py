"""Both channel layers of Django Channels."""

import asyncio

from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer
from common import URL

HELLO, CHAT = {"type": "hello"}, {"type": "chat.message", "text": "hi"}


async def main():
    for kind in (RedisChannelLayer, RedisPubSubChannelLayer):
        sender, receiver = kind(hosts=[URL]), kind(hosts=[URL])
        channels = [await receiver.new_channel() for _ in range(2)]
        for channel in channels:
            await receiver.group_add("room", channel)
        await asyncio.sleep(0.2)  # the layer does not wait until it is subscribed
        await sender.send(channels[0], HELLO)
        assert await receiver.receive(channels[0]) == HELLO
        await sender.group_send("room", CHAT)
        assert [await receiver.receive(channel) for channel in channels] == [CHAT, CHAT]
        await receiver.group_discard("room", channels[0])
        await sender.flush()
        await receiver.flush()


asyncio.run(main())

"""Prints a topic's values with aiokafka."""

import asyncio
import os
import signal

from aiokafka import AIOKafkaConsumer


async def consume():
    interrupted = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGINT, interrupted.set)

    consumer = AIOKafkaConsumer(
        os.environ["RCC_TOPIC"],
        bootstrap_servers=os.environ["RCC_BOOTSTRAP"],
        group_id=os.environ["RCC_GROUP"],
        auto_offset_reset=os.environ["RCC_RESET"],
        isolation_level="read_committed",
    )
    try:
        await consumer.start()
        while not interrupted.is_set():
            for messages in (await consumer.getmany(timeout_ms=200)).values():
                for message in messages:
                    print(repr(message.value), flush=True)
    finally:
        await consumer.stop()


asyncio.run(consume())

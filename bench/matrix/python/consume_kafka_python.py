"""Prints a topic's values with kafka-python."""

import os
import signal
import threading

from kafka import KafkaConsumer

interrupted = threading.Event()
signal.signal(signal.SIGINT, lambda *_: interrupted.set())

consumer = KafkaConsumer(
    os.environ["RCC_TOPIC"],
    bootstrap_servers=os.environ["RCC_BOOTSTRAP"],
    group_id=os.environ["RCC_GROUP"],
    auto_offset_reset=os.environ["RCC_RESET"],
    isolation_level="read_committed",
)
try:
    while not interrupted.is_set():
        for messages in consumer.poll(timeout_ms=200).values():
            for message in messages:
                print(repr(message.value), flush=True)
finally:
    consumer.close()

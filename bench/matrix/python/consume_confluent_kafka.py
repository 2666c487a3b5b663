"""Prints a topic's values with confluent-kafka."""

import os
import signal
import sys
import threading

from confluent_kafka import Consumer, KafkaException

interrupted = threading.Event()
signal.signal(signal.SIGINT, lambda *_: interrupted.set())

consumer = Consumer(
    {
        "bootstrap.servers": os.environ["RCC_BOOTSTRAP"],
        "group.id": os.environ["RCC_GROUP"],
        "auto.offset.reset": os.environ["RCC_RESET"],
        "isolation.level": "read_committed",
    }
)
try:
    consumer.subscribe([os.environ["RCC_TOPIC"]])
    while not interrupted.is_set():
        message = consumer.poll(0.2)
        if message is None:
            continue
        if message.error() is None:
            print(repr(message.value()), flush=True)
        elif message.error().fatal():
            raise KafkaException(message.error())
        else:
            print(message.error(), file=sys.stderr)
finally:
    consumer.close()

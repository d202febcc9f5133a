"""Makes calls with a default redis-py client. Usage: driver.py PORT THREADS

Each input line is [ID, COMMANDS] in JSON. Each output line is [ID, REPLY, ERROR].
"""
import json
import os
import queue
import sys
import threading

import redis

client = redis.Redis(host="127.0.0.1", port=int(sys.argv[1]))
lines = queue.SimpleQueue()


def send(commands):
    if len(commands) == 1:
        return client.execute_command(*commands[0])
    transaction = client.pipeline()
    for command in commands[1:-1]:
        transaction.execute_command(*command)
    return transaction.execute()


def work():
    while True:
        number, commands = json.loads(lines.get())
        try:
            result = json.dumps([number, send(commands), None])
        except Exception as error:
            result = json.dumps([number, None, repr(error)])
        os.write(1, f"{result}\n".encode())


for _ in range(int(sys.argv[2])):
    threading.Thread(target=work, daemon=True).start()
for line in sys.stdin:
    lines.put(line)

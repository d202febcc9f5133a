"""Waits for a condition, for the Python programs in this folder."""
import time

PATIENCE_SECONDS = 90


def until(condition):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)

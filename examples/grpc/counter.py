"""Increments a counter 100 times. Each increment is applied once, even if a node fails meanwhile.

docs/reference/grpc.md#connect-from-python shows how to generate the client and run this program.
"""

import os
import pathlib
import sys
import time

import grpc
from google.rpc import error_details_pb2
from grpc_status import rpc_status
from quorate.v1 import cache_pb2, cache_pb2_grpc

KEY = b"visits:python"
ATTEMPT_SECONDS = 5
TOTAL_SECONDS = 60


def advice_of(error):
    """Returns why a call failed, and the seconds to wait before a retry, or None if a retry can't help."""
    # A status without details doesn't come from a node. The call may or may not have run.
    reason, delay = error.code().name, 0.1
    status = rpc_status.from_call(error)
    info, retry = error_details_pb2.ErrorInfo(), error_details_pb2.RetryInfo()
    for detail in status.details if status else []:
        if detail.Unpack(info):
            reason = info.reason
        elif detail.Unpack(retry):
            delay = retry.retry_delay.ToMilliseconds() / 1000
    return reason, None if info.metadata.get("retry") == "never" else delay


def with_retries(method, request):
    """Sends the same request until it succeeds. Use this only for reads, and for writes in a session."""
    end = time.monotonic() + TOTAL_SECONDS
    while True:
        try:
            return method(request, timeout=ATTEMPT_SECONDS)
        except grpc.RpcError as error:
            reason, delay = advice_of(error)
            if delay is None or time.monotonic() > end:
                raise  # If this was a retry, an earlier attempt may have been applied.
            print(f"retrying after {reason} in {delay * 1000:.0f} ms", file=sys.stderr)
            time.sleep(delay)


def main():
    # For a host name with several addresses, use the target "dns:///HOST:PORT".
    target = "ipv4:" + os.environ.get("QUORATE_ENDPOINTS", "127.0.0.1:7600")
    config = pathlib.Path(__file__).with_name("service-config.json").read_text()
    with grpc.insecure_channel(target, options=[("grpc.service_config", config)]) as channel:
        cache = cache_pb2_grpc.CacheStub(channel)
        # A program that runs for longer opens a new session every 5 minutes.
        session = with_retries(cache.OpenSession, cache_pb2.OpenSessionRequest())
        for sequence in range(1, 101):
            # The session and the sequence identify the write, so its shard recognizes a retry.
            header = cache_pb2.RequestHeader(
                session=session.session,
                session_granted_ms=session.granted_ms,
                session_routing_version=session.routing_version,
                sequence=sequence,
                lowest_pending=sequence,
            )
            with_retries(cache.Increment, cache_pb2.IncrementRequest(header=header, key=KEY))
        visits = with_retries(cache.Get, cache_pb2.GetRequest(key=KEY))
        print(visits.value.decode(), "visits")


if __name__ == "__main__":
    main()

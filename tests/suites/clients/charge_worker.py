"""Runs the example charge.py in a new process for each connection, and halts it at a given step.

A step is a line of the example that is about to run within `charge`. Tracing finds the steps, so
the example needs no hooks. Forking saves each of many workers the start of Python.
"""

import contextlib
import io
import json
import linecache
import os
import socketserver
import sys
import traceback
from collections import Counter
from types import FrameType
from typing import Any
from unittest.mock import patch

import charge
import provider

# Each fault costs one TTL.
TTL_S = 1


class Worker(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        self.order = json.loads(self.rfile.readline())
        self.steps: list[str] = []
        self.visits: Counter[str] = Counter()
        self.charge_frame: FrameType | None = None
        if self.order["control"]:
            self.send_wrong_keys()
        sys.settrace(self.trace)
        with contextlib.redirect_stdout(io.StringIO()) as output:
            try:
                code = charge.main([self.order["argument"]])
            except Exception:
                traceback.print_exc(file=output)
                code = 1
        self.report(code=code, output=output.getvalue(), steps=self.steps)

    def send_wrong_keys(self) -> None:
        right_charge = provider.charge

        def wrong_charge(request: str, idempotency_key: str) -> provider.Result:
            assert self.charge_frame
            token = self.charge_frame.f_locals["guard"].token
            keys = {"fence alone": "", "token as key": str(token)}
            return right_charge(request, keys[self.order["control"]])

        provider.charge = wrong_charge

    def trace(self, frame: FrameType, event: str, _: object) -> Any:
        if frame.f_code.co_filename != charge.__file__:
            return None
        if frame.f_code is charge.charge.__code__:
            self.charge_frame = frame
        if self.charge_frame and event == "line":
            self.reach(linecache.getline(charge.__file__, frame.f_lineno).strip())
        if frame is self.charge_frame and event == "return":
            self.reach("the lock is released")
            self.charge_frame = None
        return self.trace

    def reach(self, line: str) -> None:
        self.visits[line] += 1
        step = f"{line} #{self.visits[line]}"
        self.steps.append(step)
        if step == self.order["halt_at"]:
            self.report(pid=os.getpid())
            self.rfile.readline()

    def report(self, **news: object) -> None:
        self.wfile.write(json.dumps(news).encode() + b"\n")


class Workers(socketserver.ForkingTCPServer):
    # Both are above what the test runs at once, so that frozen workers hold up no others.
    max_children = 128
    request_queue_size = 128


with patch.object(charge, "TTL_S", TTL_S), Workers(("127.0.0.1", 0), Worker) as workers:
    print(f"listening on port {workers.server_address[1]}.", flush=True)
    workers.serve_forever()

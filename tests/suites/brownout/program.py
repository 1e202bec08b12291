"""Talks to the program in go/, which takes the locks and writes to the database."""

import itertools
import json
import subprocess
import threading
from concurrent.futures import Future
from typing import Any, Self

type Result = dict[str, Any]


class Program:
    """Any thread may send commands. go/main.go lists them."""

    def __init__(self, path: str, servers: list[str], database: str, bearable_writers: int) -> None:
        command = [path, "-servers", ",".join(servers), "-database", database]
        command += ["-bearable-writers", str(bearable_writers)]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.ids = itertools.count(1)
        self.sending = threading.Lock()
        self.unanswered: dict[int, Future[Result]] = {}
        self.has_ended = False
        self.reader = threading.Thread(target=self._read)
        self.reader.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        self.reader.join()

    def send(self, **command: object) -> tuple[int, Future[Result]]:
        """Returns the command's ID and its result. The result's callbacks must not wait."""
        assert self.process.stdin
        result: Future[Result] = Future()
        with self.sending:
            assert not self.has_ended, "the Go program has ended"
            id = next(self.ids)
            self.unanswered[id] = result
            self.process.stdin.write(json.dumps({"id": id} | command) + "\n")
            self.process.stdin.flush()
        return id, result

    def call(self, **command: object) -> int:
        """Waits until the command is done, and returns its ID."""
        id, result = self.send(**command)
        result.result()
        return id

    def _read(self) -> None:
        assert self.process.stdout
        try:
            for answer in map(json.loads, self.process.stdout):
                self.unanswered.pop(answer["id"]).set_result(answer.get("result", {}))
        finally:
            with self.sending:
                self.has_ended = True
            for result in self.unanswered.values():
                result.set_exception(EOFError("the Go program has ended"))

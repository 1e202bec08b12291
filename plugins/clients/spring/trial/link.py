"""The network between an instance and its store."""

import contextlib
import enum
import socket
import threading


class State(enum.Enum):
    UP = enum.auto()
    # Requests arrive, and the connection breaks in the place of the answer.
    LOSING_ANSWERS = enum.auto()
    DOWN = enum.auto()
    # Nothing is lost, and nothing arrives before the next state.
    FROZEN = enum.auto()


class Link:
    def __init__(self, store_port: int) -> None:
        self.state = State.UP
        self.changed = threading.Condition()
        self.store_port = store_port
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=256)
        self.port: int = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def change(self, state: State) -> None:
        with self.changed:
            self.state = state
            self.changed.notify_all()

    def await_thaw(self) -> State:
        with self.changed:
            self.changed.wait_for(lambda: self.state != State.FROZEN)
            return self.state

    def accept(self) -> None:
        while True:
            near, _ = self.listener.accept()
            threading.Thread(target=self.connect, args=[near], daemon=True).start()

    def connect(self, near: socket.socket) -> None:
        address = ("127.0.0.1", self.store_port)
        with near, contextlib.suppress(OSError), socket.create_connection(address) as far:
            answers = threading.Thread(target=self.copy, args=[far, near, {State.UP}], daemon=True)
            answers.start()
            self.copy(near, far, {State.UP, State.LOSING_ANSWERS})
            answers.join()

    def copy(self, source: socket.socket, sink: socket.socket, passing: set[State]) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
            while (data := source.recv(65536)) and self.await_thaw() in passing:
                sink.sendall(data)
        for end in (source, sink):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

"""Builds the trial's application, and runs its instances."""

import os
import re
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
TIMEOUT_S = 180


def until(what: str, has_happened: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not has_happened():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {TIMEOUT_S} s: {what}")
        time.sleep(0.1)


def build(home: Path, maven_repository: Path, ours: str, profiles: list[str]) -> str:
    """Takes the class path of the starter and the client, and returns that of the application."""
    home.mkdir()
    listing = home / "libraries"
    maven = ["mvn", "-B", "-q", f"-Dmaven.repo.local={maven_repository}", "-f", str(HERE)]
    maven += [f"-P{profile}" for profile in profiles]
    goal = ["dependency:build-classpath", f"-Dmdep.outputFile={listing}"]
    subprocess.run([*maven, *goal], stdout=sys.stderr, check=True)
    class_path = os.pathsep.join([str(home), ours, listing.read_text()])
    # ShedLock's annotations refer to absent classes, and some jars to absent jars.
    javac = ["javac", "-Xlint:all,-classfile,-path", "-Werror", "-proc:none"]
    subprocess.run([*javac, "-cp", class_path, "-d", home, HERE / "Application.java"], check=True)
    return class_path


class Instance:
    def __init__(self, log: Path, class_path: str, settings: dict[str, str]) -> None:
        self.log = log
        java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", class_path]
        flags = [f"--{name}={value}" for name, value in settings.items()]
        with log.open("w") as output:
            self.process = subprocess.Popen(
                [*java, "Application", *flags],
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                text=True,
            )

    def await_ready(self) -> None:
        until(f"{self.log} is ready", lambda: self.reported("ready") or self.has_exited())
        if self.has_exited():
            raise RuntimeError(f"the application has not started:\n{self.log.read_text()}")

    def schedule(self, name: str, epoch_s: float, work_s: float, at_least_s: float) -> None:
        self.send(name, [epoch_s, work_s, at_least_s])

    def start_poller(self, name: str, at_least_s: float, fixed_delay_s: float) -> None:
        work_s = 0
        self.send(name, [time.time(), work_s, at_least_s, fixed_delay_s])

    def send(self, name: str, times_s: list[float]) -> None:
        times_ms = [round(seconds * 1000) for seconds in times_s]
        print(name, *times_ms, file=self.process.stdin, flush=True)

    def reported(self, event: str) -> list[str]:
        """The names of the jobs that have had this event."""
        return list(self.times(event))

    def times(self, event: str) -> dict[str, float]:
        """When each job has had this event."""
        lines = re.findall(rf"trial {event} (\S+) (\d+)\n", self.log.read_text())
        return {name: int(epoch_ms) / 1000 for name, epoch_ms in lines}

    def has_exited(self) -> bool:
        return self.process.poll() is not None

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

"""Programs that a test starts, and what they print."""

import os
import signal
import subprocess
from pathlib import Path

from testkit import WITH_PARENT, wait_until


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Process:
    """A program with a working directory of its own."""

    def __init__(self, command, folder, environment, files=()):
        self.folder = Path(folder)
        self.folder.mkdir()
        for name in files:
            self.create(name)
        inherited = {k: v for k, v in os.environ.items() if not k.startswith(("BATON", "PYTHON"))}
        with (self.folder / "out").open("w") as out, (self.folder / "log").open("w") as log:
            self.process = subprocess.Popen(
                [*WITH_PARENT, *command],
                cwd=self.folder,
                env=inherited | {name: str(value) for name, value in environment.items()},
                stdout=out,
                stderr=log,
                start_new_session=True,
            )

    @property
    def output(self):
        """The complete lines of standard output."""
        return (self.folder / "out").read_text().rpartition("\n")[0]

    @property
    def log(self):
        return (self.folder / "log").read_text(errors="replace")

    def events(self, kind):
        """The words after `kind`, for each line that begins with it."""
        lines = (line.split() for line in self.output.splitlines())
        return [words[1:] for words in lines if words[:1] == [kind]]

    def wait_for(self, kind, count=1, seconds=60):
        wait_until(lambda: len(self.events(kind)) >= count, seconds, f"{count} of `{kind}`")
        return self.events(kind)

    def working(self):
        """The partitions whose handlers have started and not ended."""
        partitions = set()
        for kind, partition, *_ in (line.split() for line in self.output.splitlines()):
            if kind == "start":
                partitions.add(int(partition))
            elif kind == "end":
                partitions.discard(int(partition))
        return partitions

    def create(self, name, text=""):
        """Creates a file that the program waits for, in one step."""
        draft = self.folder / f"{name}.draft"
        draft.write_text(text)
        draft.rename(self.folder / name)

    def remove(self, name):
        (self.folder / name).unlink()

    def signal(self, number):
        self.process.send_signal(number)

    def cpu_seconds(self):
        return cpu_seconds(self.process.pid)

    def stop(self):
        self.signal(signal.SIGTERM)
        assert self.process.wait(60) == 0

    def kill(self):
        """Kills the program and its children."""
        try:
            os.killpg(self.process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        self.process.wait()

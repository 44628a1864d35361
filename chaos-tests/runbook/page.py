"""The operator of a drill, who knows only docs/operations/runbook.md."""

import re
from collections.abc import Callable

from cluster import ROOT, Cluster, wait_until

PAGE = (ROOT / "docs" / "operations" / "runbook.md").read_text(encoding="utf-8")
SECTIONS = {
    part.split("\n", 1)[0]: part.split("\n", 1)[1]
    for part in re.split(r"^## ", PAGE, flags=re.M)[1:]
}


class Operator:
    """Runs the commands of one section. The drill fails if it needs one that the section does not
    have, or leaves one out."""

    def __init__(self, section: str, cluster: Cluster) -> None:
        self.text = SECTIONS[section]
        self.cluster = cluster
        blocks = re.findall(r"```sh\n(.*?)```", self.text, re.S)
        lines = [line.split("  #")[0].strip() for block in blocks for line in block.splitlines()]
        self.commands = {line for line in lines if line}
        self.left = set(self.commands)

    def take(self, command: str) -> None:
        self.left.discard(command)
        if command not in self.commands and f"`{command}`" not in self.text:
            raise AssertionError(f"the section does not have this command: {command}")

    def run(self, command: str, expected: str, **words: str) -> str:
        """Runs a command until it prints the expected text. `words` replace names like HOST."""
        self.take(command)
        for name, value in words.items():
            command = re.sub(rf"\b{name}\b", value, command)
        print(f"$ {command}", flush=True)
        printed = ""

        def is_expected() -> bool:
            nonlocal printed
            printed = self.cluster.run(command)
            return expected in printed

        try:
            wait_until(expected, is_expected)
        except AssertionError:
            raise AssertionError(f"{command} does not print {expected!r}:\n{printed}") from None
        return printed

    def instead_of(self, command: str, action: Callable[[], object]) -> None:
        """What a command for systemd does, for a node without systemd."""
        self.take(command)
        print(f"$ {command}", flush=True)
        action()

    def finish(self) -> None:
        assert not self.left, f"the drill left out {self.left}"

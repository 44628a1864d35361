"""The changelog's upgrade steps, as edits to the tests and workers of earlier releases."""

import sys
from pathlib import Path

# For each release and each file in `clients/`, pairs of an exact text and its replacement.
REPLACEMENTS: dict[str, dict[str, list[tuple[str, str]]]] = {}


def apply_upgrade_steps(release: str, tree: Path) -> None:
    """Replaces every occurrence of each text in the release's checkout. Exits if one is missing."""
    for name, replacements in REPLACEMENTS.get(release, {}).items():
        path = tree / "clients" / name
        text = path.read_text(encoding="utf-8")
        for old, new in replacements:
            if old not in text:
                sys.exit(f"clients/{name} of {release} lacks {old!r}; correct upgrade_steps.py")
            text = text.replace(old, new)
        path.write_text(text, encoding="utf-8")

"""Fails unless every package in a folder contains the full text of the given files.

usage: check_licenses.py FOLDER FILE...

`cargo xtask release` runs this.
"""

import re
import sys
import zipfile
import zlib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

GZIP_MAGIC = b"\x1f\x8b\x08"


def unpack(package: Path) -> Iterator[bytes]:
    """Yields the uncompressed parts of a package."""
    if package.suffix in (".jar", ".whl"):
        with zipfile.ZipFile(package) as archive:
            yield from map(archive.read, archive.namelist())
        return
    # An image is uncompressed. All other formats, including deb and rpm, contain gzip streams.
    data = package.read_bytes()
    yield data
    for match in re.finditer(GZIP_MAGIC, data):
        # These bytes also occur by chance.
        with suppress(zlib.error):
            yield zlib.decompressobj(wbits=31).decompress(data[match.start() :])


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    folder, *files = map(Path, sys.argv[1:])
    missing = [
        f"{package} lacks {file}"
        for package in sorted(folder.iterdir())
        for file in files
        if not any(file.read_bytes() in part for part in unpack(package))
    ]
    sys.exit("\n".join(missing) or None)

"""Packs a static `baton` into a wheel, so that `pip install FILE` is enough to start a cluster.

usage: make_wheel.py FOLDER VERSION PROCESSOR OUT

FOLDER has the binary and the files about licences. `cargo xtask release` runs this.
"""

import base64
import hashlib
import sys
import zipfile
from pathlib import Path

METADATA = """\
Metadata-Version: 2.4
Name: baton-server
Version: {version}
Summary: Group coordinator that runs as a replicated cluster
License-Expression: Apache-2.0
License-File: LICENSE
License-File: NOTICE
License-File: THIRD-PARTY-LICENSES.txt
Requires-Python: >=3.8
"""


def make_wheel(folder: Path, version: str, processor: str, out: Path) -> Path:
    """Writes the wheel. The same content gives the same file."""
    # A static binary runs with every C library.
    platforms = [f"manylinux_2_17_{processor}", f"musllinux_1_1_{processor}"]
    tags = "".join(f"Tag: py3-none-{platform}\n" for platform in platforms)
    info = f"baton_server-{version}.dist-info"
    wheel = f"Wheel-Version: 1.0\nGenerator: baton\nRoot-Is-Purelib: false\n{tags}"
    files = {
        f"baton_server-{version}.data/scripts/baton": (folder / "baton").read_bytes(),
        f"{info}/METADATA": METADATA.format(version=version).encode(),
        f"{info}/WHEEL": wheel.encode(),
        f"{info}/sboms/components.cdx.json": (folder / "components.cdx.json").read_bytes(),
    }
    for name in ("LICENSE", "NOTICE", "THIRD-PARTY-LICENSES.txt"):
        files[f"{info}/licenses/{name}"] = (folder / name).read_bytes()
    record = "".join(f"{path},{digest(data)},{len(data)}\n" for path, data in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()

    path = out / f"baton_server-{version}-py3-none-{'.'.join(platforms)}.whl"
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, data in files.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (0o100755 if "/scripts/" in name else 0o100644) << 16
            entry.compress_type = zipfile.ZIP_DEFLATED
            archive.writestr(entry, data)
    return path


def digest(data: bytes) -> str:
    """Returns the hash of a file as RECORD has it."""
    encoded = base64.urlsafe_b64encode(hashlib.sha256(data).digest())
    return "sha256=" + encoded.rstrip(b"=").decode()


if __name__ == "__main__":
    if len(sys.argv) != 5:
        sys.exit(__doc__)
    make_wheel(Path(sys.argv[1]), sys.argv[2], sys.argv[3], Path(sys.argv[4]))

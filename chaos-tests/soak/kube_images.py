"""Reads and writes container images in the format of `docker save`, without Docker."""

import hashlib
import io
import json
import platform
import re
import shutil
import subprocess
import tarfile
from pathlib import Path


def extract_binary(image: Path, binary: Path) -> None:
    with tarfile.open(image) as archive:
        manifest = archive.extractfile("manifest.json")
        assert manifest
        for name in json.load(manifest)[0]["Layers"]:
            with tarfile.open(fileobj=archive.extractfile(name)) as layer:
                for entry in layer:
                    if entry.name == "usr/bin/baton" and (content := layer.extractfile(entry)):
                        binary.write_bytes(content.read())
    binary.chmod(0o755)


def build_image(tag: str, programs: dict[str, Path], folder: Path) -> Path:
    """Writes an image with these programs in /usr/bin, and any libraries that they need."""
    linked = subprocess.run(["ldd", *programs.values()], capture_output=True, text=True).stdout
    libraries = sorted(set(re.findall(r"(/\S+) \(0x", linked)))
    # The image has no ld.so.cache, and a library can be outside the default directories.
    search_path = ":".join(sorted({str(Path(library).parent) for library in libraries}))
    environment = ["PATH=/usr/bin", f"LD_LIBRARY_PATH={search_path}"]
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w", dereference=True) as files:
        for library in libraries:
            files.add(library)
        for name, program in programs.items():
            files.add(program, f"usr/bin/{name}")
    digest = hashlib.sha256(layer.getvalue()).hexdigest()
    config = {
        "os": "linux",
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "config": {"Entrypoint": ["/usr/bin/baton"], "Env": environment},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [tag], "Layers": ["layer.tar"]}]
    image = folder / f"{tag.replace(':', '-')}.tar"
    with tarfile.open(image, "w") as archive:
        for name, content in [
            ("layer.tar", layer.getvalue()),
            ("config.json", json.dumps(config).encode()),
            ("manifest.json", json.dumps(manifest).encode()),
        ]:
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return image


def prepare_server(source: Path, tag: str, binary: Path) -> Path:
    """Takes an image archive or a binary. Puts the binary at `binary`, and returns an image."""
    if source.suffix == ".tar":
        extract_binary(source, binary)
        return source.absolute()
    shutil.copy(source, binary)
    return build_image(tag, {"baton": binary}, binary.parent)

#!/usr/bin/env python3
"""Packs a Guideway binary into an OCI image archive, and prints its path. Needs no root and no container engine.

The image has the binary, this machine's copies of the libraries that it links to, and this machine's CA certificates.
"""

import argparse
import hashlib
import io
import json
import os
import platform
import re
import struct
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

USER = 65532
VOLUME = "guideway"
# The usual paths lead into the volume.
LINKS = {
    "etc/guideway": "config",
    "var/lib/guideway": "data",
    "var/lib/guideway-backups": "backups",
    "var/log/guideway": "log",
}
CERTIFICATES = Path("/etc/ssl/certs/ca-certificates.crt")
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
# CAP_NET_BIND_SERVICE, CAP_NET_ADMIN, CAP_NET_RAW and CAP_BPF.
CAPABILITIES = sum(1 << number for number in (10, 12, 13, 39))
MEDIA_TYPE = "application/vnd.oci.image"


class Archive:
    """A tar archive whose entries have fixed times, with their parent directories."""

    def __init__(self, file: io.BufferedIOBase, time: int) -> None:
        self.tar = tarfile.TarFile(fileobj=file, mode="w", format=tarfile.PAX_FORMAT)
        self.time = time
        self.directories = {Path()}

    def entry(self, name: str, kind: bytes, mode: int) -> tarfile.TarInfo:
        self.directory(Path(name).parent)
        entry = tarfile.TarInfo(name)
        entry.type, entry.mode, entry.mtime = kind, mode, self.time
        return entry

    def directory(self, path: Path, owner: int = 0) -> None:
        if path not in self.directories:
            entry = self.entry(str(path), tarfile.DIRTYPE, 0o700 if owner else 0o755)
            entry.uid = entry.gid = owner
            self.tar.addfile(entry)
            self.directories.add(path)

    def file(self, name: str, content: bytes, mode: int = 0o644, headers: dict[str, str] | None = None) -> None:
        entry = self.entry(name, tarfile.REGTYPE, mode)
        entry.size, entry.pax_headers = len(content), headers or {}
        self.tar.addfile(entry, io.BytesIO(content))

    def link(self, name: str, target: str) -> None:
        entry = self.entry(name, tarfile.SYMTYPE, 0o777)
        entry.linkname = target
        self.tar.addfile(entry)

    def blob(self, kind: str, content: bytes) -> dict[str, object]:
        """Adds content to an image layout, and returns its descriptor."""
        digest = hashlib.sha256(content).hexdigest()
        self.file(f"blobs/sha256/{digest}", content)
        return {"mediaType": f"{MEDIA_TYPE}.{kind}", "digest": f"sha256:{digest}", "size": len(content)}


def output(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def file_capabilities() -> dict[str, str]:
    """Docker gives a non-root user only these. They are not effective, so the file also runs without them."""
    revision_2 = 0x02000000
    value = struct.pack("<5I", revision_2, CAPABILITIES & 0xFFFFFFFF, 0, CAPABILITIES >> 32, 0)
    return {"SCHILY.xattr.security.capability": value.decode("utf-8", "surrogateescape")}


def libraries(binary: Path) -> dict[Path, Path]:
    """The loader and the shared libraries of a binary, by their paths in the image.

    The image has no ld.so.cache, so the libraries all go beside the C library, wherever this machine keeps them.
    """
    listing = output("ldd", binary)
    found = {name: Path(path) for name, path in re.findall(r"^\s*([^/\s]+) => (/\S+)", listing, re.MULTILINE)}
    loaders = [Path(path) for path in re.findall(r"^\s*(/\S+)", listing, re.MULTILINE)]
    beside_libc = {found["libc.so.6"].with_name(name): path for name, path in found.items()}
    return beside_libc | {loader: loader for loader in loaders}


def build_layer(binary: Path, time: int) -> bytes:
    content = io.BytesIO()
    layer = Archive(content, time)
    with tempfile.NamedTemporaryFile() as stripped:
        output("strip", "-o", stripped.name, binary)
        layer.file("usr/bin/guideway", Path(stripped.name).read_bytes(), 0o755, file_capabilities())
    for path, library in sorted(libraries(binary).items()):
        layer.file(str(path.relative_to("/")), library.read_bytes(), 0o755)
    layer.file(str(CERTIFICATES.relative_to("/")), CERTIFICATES.read_bytes())
    layer.file("etc/passwd", f"guideway:x:{USER}:{USER}::/{VOLUME}:/nonexistent\n".encode())
    layer.file("etc/group", f"guideway:x:{USER}:\n".encode())
    layer.file("usr/share/doc/guideway/LICENSE", (Path(__file__).parent.parent / "LICENSE").read_bytes())
    layer.directory(Path(VOLUME), USER)
    for name, target in LINKS.items():
        layer.directory(Path(VOLUME, target), USER)
        layer.link(name, f"/{VOLUME}/{target}")
    layer.tar.close()
    return content.getvalue()


def write_image(path: Path, version: str, layer: bytes, time: int) -> None:
    name = f"localhost/guideway:{version}"
    with path.open("wb") as file:
        image = Archive(file, time)
        stored = image.blob("layer.v1.tar", layer)
        settings = {
            "User": f"{USER}:{USER}",
            "Entrypoint": ["/usr/bin/guideway"],
            "Cmd": ["run"],
            "Env": ["PATH=/usr/bin"],
            "Volumes": {f"/{VOLUME}": {}},
            "Labels": {"org.opencontainers.image.title": "Guideway", "org.opencontainers.image.version": version},
        }
        description = {
            "architecture": ARCHITECTURES[platform.machine()],
            "os": "linux",
            "config": settings,
            "rootfs": {"type": "layers", "diff_ids": [stored["digest"]]},
        }
        config = image.blob("config.v1+json", json.dumps(description).encode())
        contents = {
            "schemaVersion": 2,
            "mediaType": f"{MEDIA_TYPE}.manifest.v1+json",
            "config": config,
            "layers": [stored],
        }
        manifest = image.blob("manifest.v1+json", json.dumps(contents).encode())
        manifest["annotations"] = {"org.opencontainers.image.ref.name": name, "io.containerd.image.name": name}
        image.file("index.json", json.dumps({"schemaVersion": 2, "manifests": [manifest]}).encode())
        image.file("oci-layout", b'{"imageLayoutVersion": "1.0.0"}')
        # Docker without the containerd image store reads only this file.
        config_path, layer_path = (f"blobs/{str(blob['digest']).replace(':', '/')}" for blob in (config, stored))
        image.file(
            "manifest.json", json.dumps([{"Config": config_path, "RepoTags": [name], "Layers": [layer_path]}]).encode()
        )
        image.tar.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("directory", type=Path, help="where the archive is written")
    arguments = parser.parse_args()
    if not CERTIFICATES.exists():
        sys.exit(f"image: {CERTIFICATES} is missing: apt-get install -y ca-certificates")
    version = output(arguments.binary, "--version").removeprefix("guideway ")
    time = int(os.environ.get("SOURCE_DATE_EPOCH", "0"))
    arguments.directory.mkdir(parents=True, exist_ok=True)
    path = arguments.directory / f"guideway-{version}-{ARCHITECTURES[platform.machine()]}.oci.tar"
    write_image(path, version, build_layer(arguments.binary, time), time)
    print(path)


if __name__ == "__main__":
    main()

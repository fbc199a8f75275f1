"""Builds test images."""

import functools
import hashlib
import io
import json
import platform
import subprocess
import tarfile
from pathlib import Path

ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]


@functools.cache
def digest(data):
    return "sha256:" + hashlib.sha256(data).hexdigest()


def tar(entries, owner=0, mode=0o755):
    """Bytes become a file, a string a symbolic link, and None a directory."""
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        for name, content in entries.items():
            info = tarfile.TarInfo(name)
            info.mode, info.uid, info.gid = mode, owner, owner
            if content is None:
                info.type = tarfile.DIRTYPE
            elif isinstance(content, str):
                info.type, info.linkname = tarfile.SYMTYPE, content
            else:
                info.size = len(content)
            archive.addfile(info, io.BytesIO(content) if info.size else None)
    return output.getvalue()


@functools.cache
def busybox():
    applets = subprocess.check_output(["busybox", "--list"], text=True).split()
    return tar({f"bin/{name}": "busybox" for name in applets} | {"bin/busybox": Path("/bin/busybox").read_bytes()})


def config(layers, settings):
    rootfs = {"type": "layers", "diff_ids": [digest(layer) for layer in layers]}
    return json.dumps({"architecture": ARCHITECTURE, "os": "linux", "config": settings, "rootfs": rootfs}).encode()


def archive(images):
    """The output of `docker save` for {name: (layers, settings)}, as test.local/NAME:1."""
    files = {}

    def add(data):
        name = digest(data)[7:]
        files[name] = data
        return name

    manifest = [
        {"RepoTags": [f"test.local/{name}:1"], "Config": add(config(layers, settings)), "Layers": [*map(add, layers)]}
        for name, (layers, settings) in images.items()
    ]
    return tar(files | {"manifest.json": json.dumps(manifest).encode()})

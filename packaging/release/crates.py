"""Checks the workspace's crates, or publishes them to crates.io.

check          inspects the packaged crates without compiling them
dry-run URL    builds every crate from its package, with URL as its `repository`
publish URL    uploads the crates, skipping versions that are already published

The last two commands work on a temporary clone of HEAD.
"""

import json
import posixpath
import re
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator
from graphlib import TopologicalSorter
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
# Default limits of crates.io. After an initial burst, it accepts one new crate every ten minutes.
MAX_CRATE_BYTES = 10 * 1024 * 1024
RATE_LIMIT_SECONDS = 610
UPLOAD_ATTEMPTS = 3
INCLUDE = re.compile(r'include_(?:str|bytes)!\(\s*(?:concat!\(\s*)?"([^"]+)"')

Package = dict[str, Any]


def publishable(root: Path) -> list[Package]:
    """Returns the crates to publish, each after its dependencies."""
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=root))
    packages = {package["name"]: package for package in metadata["packages"] if package["publish"] != []}
    graph = {}
    for name, package in packages.items():
        # Cargo drops dev-dependencies that have no version.
        graph[name] = [it["name"] for it in package["dependencies"] if "path" in it and (it["kind"], it["req"]) != ("dev", "*")]
        if unpublished := sorted(set(graph[name]) - set(packages)):
            sys.exit(f"{name} depends on unpublished crates: {', '.join(unpublished)}")
    return [packages[name] for name in TopologicalSorter(graph).static_order()]


def cargo_package(root: Path, packages: list[Package], *flags: str) -> None:
    subprocess.run(["cargo", "package", "--allow-dirty", *flags, *(f"--package={it['name']}" for it in packages)], cwd=root, check=True)


def problems(package: Package, archive: Path) -> Iterator[str]:
    directory = Path(package["manifest_path"]).parent
    with tarfile.open(archive) as tar:
        files = {name.partition("/")[2] for name in tar.getnames()}
    if archive.stat().st_size > MAX_CRATE_BYTES:
        yield "the package is too large for crates.io"
    yield from (f"`{key}` is not set" for key in ("description", "license", "readme") if not package[key])
    yield from (f"{name} is not in the package" for name in ("LICENSE-MIT", "LICENSE-APACHE") if name not in files)
    for source in sorted(name for name in files if name.endswith(".rs")):
        for literal in INCLUDE.findall((directory / source).read_text()):
            path = posixpath.normpath(posixpath.join(posixpath.dirname(source), literal))
            # With concat!, the literal is only the start of a path.
            if path not in files and not any(name.startswith(f"{path}/") for name in files):
                yield f"{source} includes {path}, which is not in the package"


def check(root: Path, work: Path) -> list[str]:
    packages = publishable(root)
    cargo_package(root, packages, "--quiet", "--offline", "--no-verify", "--exclude-lockfile", f"--target-dir={work}")
    return [f"{it['name']}: {problem}" for it in packages for problem in problems(it, work / f"package/{it['name']}-{it['version']}.crate")]


def set_repository(package: Package, url: str) -> None:
    """`cargo binstall` finds the downloads through this URL."""
    if not package["repository"]:
        manifest = Path(package["manifest_path"])
        manifest.write_text(manifest.read_text().replace("[package]\n", f"[package]\nrepository = {json.dumps(url)}\n", 1))


def upload(root: Path, name: str) -> None:
    for attempt in range(UPLOAD_ATTEMPTS):
        if attempt > 0:
            print(f"rate limited: retrying in {RATE_LIMIT_SECONDS} seconds", flush=True)
            time.sleep(RATE_LIMIT_SECONDS)
        # `dry-run` has built the packages. Skipping the build here also keeps the token away from build scripts.
        command = ["cargo", "publish", "--locked", "--allow-dirty", "--no-verify", f"--package={name}"]
        result = subprocess.run(command, cwd=root, stderr=subprocess.PIPE, text=True)
        print(result.stderr, end="", flush=True)
        if result.returncode == 0 or re.search(rf"crate {name}@\S+ already exists", result.stderr):
            return
        if "status 429" not in result.stderr:
            break
    sys.exit(f"could not publish {name}; run this command again to resume")


def main(work: Path) -> None:
    match sys.argv[1:]:
        case ["check"]:
            if found := check(ROOT, work):
                sys.exit("\n".join(found))
        case ["dry-run" | "publish" as command, url] if url.startswith("https://"):
            subprocess.run(["git", "-c", "advice.detachedHead=false", "clone", "--quiet", ROOT, work], check=True)
            packages = publishable(work)
            for package in packages:
                set_repository(package, url)
            if command == "dry-run":
                cargo_package(work, packages, "--locked")
            else:
                for package in packages:
                    upload(work, package["name"])
        case _:
            sys.exit(f"usage: python3 packaging/release/crates.py COMMAND\n\n{__doc__}")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        try:
            main(Path(temporary))
        except subprocess.CalledProcessError as error:
            sys.exit(error.returncode)

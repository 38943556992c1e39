"""Prints the licences of Quorate and of all code that is linked into its binary on this platform.

Usage: python3 packaging/licenses.py

The texts come from the locked crates and from the Rust toolchain. The script fails if a text is missing.
"""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
NOTICE_FILE = re.compile(r"(?!.*\.rs$)(licen[cs]e|unlicense|copying|copyright|notice)", re.IGNORECASE)
# We use these components under the permissive alternative of their dual licences.
UNUSED_ALTERNATIVES = {("zstd-sys", "zstd/COPYING"), ("self_cell", "LICENSE-GPLv2")}
# A crate's licence may not cover the native library that it links. These libraries' notices are known to be in the output.
NATIVE_LIBRARIES = {"mlua-sys", "ring", "tikv-jemalloc-sys", "zstd-sys"}

Package = dict[str, Any]


def output(*command: str) -> str:
    result = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, encoding="utf-8")
    if result.returncode != 0:
        sys.exit(f"`{' '.join(command)}` failed")
    return result.stdout.strip()


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace").strip("\n")


def standard_text(package: Package) -> str:
    """Returns the notice for a crate that declares a licence but ships no licence file."""
    choices = re.split(r" OR | ?/ ?", package["license"] or "")
    if "AND" not in (package["license"] or ""):
        if "Apache-2.0" in choices:
            return read(ROOT / "LICENSE-APACHE")
        if "MIT" in choices:
            authors = ", ".join(package["authors"]) or f"The {package['name']} authors"
            mit = read(ROOT / "LICENSE-MIT")
            return f"Copyright (c) {authors}\n\n{mit[mit.index('Permission is'):]}"
        if "0BSD" in choices:
            return "The Zero-Clause BSD licence does not require a notice."
    sys.exit(f"{package['name']} has no licence file: add the text for {package['license']} to packaging/licenses.py")


def crate_notices(package: Package) -> Iterator[tuple[str, str]]:
    name, directory = package["name"], Path(package["manifest_path"]).parent
    if package["links"] and name not in NATIVE_LIBRARIES:
        sys.exit(f"{name} links a native library: check its licence, and add it to NATIVE_LIBRARIES in packaging/licenses.py")
    title = f"{name} {package['version']} ({package['license']})"
    files = sorted(path for path in directory.rglob("*") if NOTICE_FILE.match(path.name) and path.is_file())
    if not any(path.parent == directory for path in files):
        yield title, standard_text(package)
    for path in files:
        relative = path.relative_to(directory).as_posix()
        if (name, relative) not in UNUSED_ALTERNATIVES:
            yield f"{title}: {relative}", read(path)


def lua_notice(packages: list[Package]) -> tuple[str, str]:
    """Lua's sources come from a build dependency, and its licence is a comment in a header."""
    [source] = [package for package in packages if package["name"] == "lua-src"]
    [header] = Path(source["manifest_path"]).parent.glob("lua-5.1*/lua.h")
    [comment] = re.findall(r"^\* Copyright .*?(?=\n\*\*\*)", read(header), re.DOTALL | re.MULTILINE)
    return header.parent.name, re.sub(r"^\* ?", "", comment, flags=re.MULTILINE)


class PlainText(HTMLParser):
    text = ""

    def handle_data(self, data: str) -> None:
        self.text += data


def rust_notices() -> Iterator[tuple[str, str]]:
    directory = Path(output("rustc", "--print", "sysroot")) / "share/doc/rust"
    page = directory / "COPYRIGHT-library.html"
    if not page.is_file():
        sys.exit(f"{page} is missing: use a toolchain that rustup installed")
    parser = PlainText()
    parser.feed(read(page))
    yield "The Rust standard library", re.sub(r"\n\s*\n", "\n\n", parser.text).strip()
    # The page names the licences of the library's own files without quoting them. The LLVM exception covers compiler-builtins.
    for name in ("Apache-2.0", "BSD-2-Clause", "LLVM-exception", "MIT", "Unicode-3.0"):
        yield f"The Rust standard library: {name}", read(directory / f"licenses/{name}.txt")


def notices() -> Iterator[tuple[str, str]]:
    for name in ("LICENSE-MIT", "LICENSE-APACHE"):
        yield f"Quorate (MIT OR Apache-2.0): {name}", read(ROOT / name)
    for path in sorted(ROOT.glob("crates/*/web/vendor/LICENSE-*")):
        yield f"{path.name.removeprefix('LICENSE-')} (JavaScript)", read(path)
    host = output("rustc", "--print", "host-tuple")
    packages = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", host))["packages"]
    yield lua_notice(packages)
    # Unlike `cargo metadata`, this resolves features as the build of the binary does.
    tree = output("cargo", "tree", "--locked", "--color=never", "--package=quorate", "--edges=normal,no-proc-macro", "--prefix=none")
    by_version = {(package["name"], f"v{package['version']}"): package for package in packages}
    for name, version in sorted({tuple(line.split()[:2]) for line in tree.splitlines()}):
        if not name.startswith("quorate"):
            yield from crate_notices(by_version[name, version])
    yield from rust_notices()


def main() -> None:
    titles: dict[str, list[str]] = {}
    for title, text in notices():
        titles.setdefault(text, []).append(title)
    lines = ["Licences of Quorate and of the software in its binary. Each text follows the components that it applies to."]
    for text, components in titles.items():
        lines += ["", "=" * 80, *components, "=" * 80, "", text]
    sys.stdout.buffer.write("\n".join([*lines, ""]).encode())


if __name__ == "__main__":
    main()

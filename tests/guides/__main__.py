"""Runs each procedure of the operating guides in private namespaces, and fails if a command is neither executed nor exempt."""

import argparse
import os
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kit.folders import Folder

from .hosts import Cluster, Skipped
from .pages import GUIDES, Page, sections
from .scenarios import EXEMPT, SCENARIOS, Scenario

SKIPPED = 77
# When the first process of a PID namespace exits, the kernel kills all nodes in the namespace.
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc"]


def run_scenario(binary: Path, name: str, root: Path) -> int:
    assert os.getpid() == 1, "a scenario must run in private namespaces"
    scenario = next(scenario for scenario in SCENARIOS if scenario.name == name)
    page = Page(scenario.page, *scenario.headings)
    try:
        scenario.run(Cluster(root, binary), page)
    except Skipped as reason:
        print(reason)
        return SKIPPED
    for command in page.remaining():
        print(f"tests/guides/scenarios.py does not execute this command of {page.name}.md: {command.text}")
    return 1 if page.remaining() else 0


def check_coverage(name: str) -> int:
    """Fails if a section of the page contains commands, but has neither a scenario nor an exemption."""
    if name in EXEMPT:
        print(f"exempt  {name}: {EXEMPT[name]}")
        return 0
    covered = {heading for scenario in SCENARIOS if scenario.page == name for heading in scenario.headings}
    code = 0
    for heading in sections(name):
        section = f"{name}#{heading}"
        if section in EXEMPT:
            print(f"exempt  {section}: {EXEMPT[section]}")
        elif heading not in covered and Page(name, heading).commands:
            print(f"FAILED  {section}: the section contains commands; add a scenario or an exemption to tests/guides/scenarios.py")
            code = 1
    return code


def check_scenario(binary: Path, scenario: Scenario) -> int:
    started = time.monotonic()
    with Folder("quorate-guides-") as folder:
        root = str(folder.path)
        result = subprocess.run([*UNSHARE, sys.executable, "-Bum", "guides", str(binary), scenario.name, "--inside", root],
                                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        verdict = {0: "ok", SKIPPED: "skipped"}.get(result.returncode, "FAILED")
        report = [f"{verdict:7} {scenario.page}: {scenario.name} ({time.monotonic() - started:.0f} s)"]
        if verdict == "skipped":
            report += result.stdout.splitlines()[-1:]
        if verdict == "FAILED":
            folder.keep = True
            for log in sorted(Path(root).glob("*/output.log")):
                report += [f"{log.parent.name}: {line}" for line in log.read_text().splitlines()[-5:]]
            report += result.stdout.splitlines()[-60:]
    print("\n    ".join(report))
    return result.returncode


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/guides/run", description=__doc__)
    parser.add_argument("binary", type=Path, help="the quorate binary")
    parser.add_argument("pages", nargs="*", help="pages in docs/operate, such as `backup`; default: all pages")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    binary = arguments.binary.resolve()
    if arguments.inside:
        return run_scenario(binary, arguments.pages[0], arguments.inside)

    existing = sorted(path.stem for path in GUIDES.glob("*.md"))
    expected = [scenario.page for scenario in SCENARIOS] + [section.partition("#")[0] for section in EXEMPT]
    names = [Path(page).stem for page in arguments.pages] or sorted({*expected, *existing})
    if unknown := [name for name in names if name not in existing]:
        parser.error(f"no such page in docs/operate: {', '.join(unknown)}")
    if not binary.is_file():
        parser.error(f"no such binary: {binary}")
    if missing := [tool for tool in ["unshare", "ip", "hostname", "curl", "redis-cli", "openssl"] if not shutil.which(tool)]:
        print(f"skipped: requires {', '.join(missing)}")
        return SKIPPED
    if subprocess.run([*UNSHARE, "true"]).returncode != 0:
        print("skipped: creating namespaces requires root")
        return SKIPPED
    codes = {check_coverage(name) for name in names}
    selected = [scenario for scenario in SCENARIOS if scenario.page in names]
    with ThreadPoolExecutor(2) as pool:
        codes.update(pool.map(lambda scenario: check_scenario(binary, scenario), selected))
    return 1 if codes - {0, SKIPPED} else max(codes)


if __name__ == "__main__":
    sys.exit(main())

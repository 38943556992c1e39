"""case.py CASE BINARY ENGINE SEED: runs one case. `tests/jobs/run` starts this program in new network and PID namespaces."""

import random
import sys

from kit.commands import output_of
from kit.errors import Dead, Failed

from . import applications, counts


def main(case: str, binary: str, engine: str, seed: str) -> int:
    if output_of("ip", "link", "show", "up"):
        sys.exit("a case changes the firewall, so it needs a new network namespace: use tests/jobs/run --only CASE")
    output_of("ip", "link", "set", "lo", "up")
    chance = random.Random(f"{seed} {case}")
    try:
        has_passed = counts.run(case, binary, engine, chance) if case in counts.CASES else applications.run(case, binary, chance)
        return 0 if has_passed else 1
    except (Dead, Failed) as failure:
        print(failure)
        return 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

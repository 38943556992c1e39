"""Compares the list of limits with the manual and with limits.rs, so that every limit has a case and all values agree."""

import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence

from .limit import Limit, figures
from .stated import HTTP_PAGE, LIMITS_PAGE, PACES

CONSTANTS = "crates/api/src/limits.rs"
# The manual's tables of limits: the page, the heading, and the columns that contain values.
TABLES = [(LIMITS_PAGE, "## Sizes and counts", slice(1, 2)), (LIMITS_PAGE, "## Clients that have not logged in", slice(1, None)),
          (HTTP_PAGE, "## Limits", slice(1, 2))]
# Text whose numbers are not limits: links, code, and the HTTP status 503.
NO_FIGURES = re.compile(r"\[\d+\]\([^)]*\)|\]\([^)]*\)|`[^`]*`|\b503\b")

Read = Callable[[str], str]


def table(text: str, heading: str, columns: slice) -> dict[str, list[int]]:
    """Returns the numbers in each row of a table, keyed by the row's first cell."""
    section = text.split(f"\n{heading}\n")[1].split("\n#")[0]
    rows = [[cell.strip() for cell in line.strip("|").split("|")] for line in section.splitlines() if line.startswith("|")]
    return {cells[0]: figures(NO_FIGURES.sub("", " ; ".join(cells[columns]))) for cells in rows[2:]}


def constants(read: Read) -> dict[str, int]:
    expressions = dict(re.findall(r"^pub const (\w+): \w+ =\s+([^;]+);", read(CONSTANTS), re.MULTILINE))

    def value(name: str) -> int:
        operands = {other: value(other) for other in re.findall(r"\b[A-Z]\w+", expressions[name])}
        # Rust's integer arithmetic has the same syntax as Python's, except for division.
        return int(eval(expressions[name].replace("/", "//"), {"__builtins__": {}}, operands))
    return {name: value(name) for name in expressions}


def in_pages(limits: Sequence[Limit], read: Read) -> Iterator[str]:
    rows = {(page, words): stated for page, heading, columns in TABLES for words, stated in table(read(page), heading, columns).items()}
    covered = {row: Counter[int]() for row in rows}
    for limit in limits:
        for place in limit.places:
            if (place.page, place.words) in covered:
                stated, terms = rows[place.page, place.words], figures(place.terms)
                covered[place.page, place.words].update([limit.size, *terms])
                # A row of the manual's table may refer to another row instead of stating a number, or state only the end of a range.
                is_same = not stated or (set(terms) <= set(stated) and (limit.size in stated or terms == stated))
            else:
                lines = [line for line in read(place.page).splitlines() if place.words in line]
                is_same = any(limit.size in figures(line) for line in lines)
            if not is_same:
                yield f"{limit.name} is {limit.figure} in stated.py, but {place.page} does not say so at `{place.words}`"
    for (page, words), has in covered.items():
        if (lacking := Counter(rows[page, words]) - has) or not has:
            yield f"{page}: the row `{words}` has a limit that stated.py lacks: {list(lacking)}. Add it there, and give it a case"


def in_code(limits: Sequence[Limit], read: Read) -> Iterator[str]:
    values = constants(read)
    named = {name: limit for limit in limits for name in limit.constants.split()}
    for name in sorted(values.keys() - named.keys() - PACES.keys()):
        yield f"{CONSTANTS}: {name} is not in stated.py. Add it there, and give it a case"
    for name in sorted(PACES.keys() - values.keys()):
        yield f"stated.py names {name}, which {CONSTANTS} lacks"
    for name, limit in named.items():
        if values.get(name) != limit.size:
            yield f"{limit.name} is {limit.figure} in stated.py, but {name} is {values.get(name)}"


def in_cases(limits: Sequence[Limit], read: Read) -> Iterator[str]:
    for limit in limits:
        if limit.elsewhere:
            path, test = limit.elsewhere[0].split("::")
            if f"fn {test}(" not in read(path):
                yield f"{limit.name}: {path} has no test {test}"
        elif lacking := set(limit.protocols) - {protocol for case in limit.cases for protocol in case.protocols}:
            yield f"{limit.name} has no case for {', '.join(sorted(lacking))}"


def differences(limits: Sequence[Limit], read: Read) -> list[str]:
    return [*in_pages(limits, read), *in_code(limits, read), *in_cases(limits, read)]


def overlooked(limits: Sequence[Limit], read: Read) -> Iterator[str]:
    """Tests the check itself, and yields the deliberate changes that the check fails to detect."""
    page, databases = LIMITS_PAGE, "| databases | 16 | |"
    changes = [(page, databases, f"{databases}\n| tables | 3 |"), (page, databases, "| databases | 17 |"),
               (page, databases, "| databases | 16, and 16 in a script |"), (page, databases + "\n", ""),
               (CONSTANTS, "DATABASES: u8 = 16;", "DATABASES: u8 = 17;"), (CONSTANTS, "\npub const ", "\npub const NEW_MAX: u8 = 1;\npub const ")]
    for path, old, new in changes:
        if not differences(limits, lambda it: read(it).replace(old, new, 1) if it == path else read(it)):
            yield f"pages.py does not notice `{new}` in the place of `{old}`"
    if not differences([*limits, Limit("new", "1", ["resp"])], read):
        yield "pages.py does not notice a limit without a case"

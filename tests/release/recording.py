"""Normalizes responses for recording, and compares later responses with the recorded ones."""

import hashlib
import json
import re
from typing import Any

SHOWN_MAX = 300
ANY, MASKED = "(any)", "≈"


def masked(text):
    """Replaces numbers and long identifiers with `#`, so that they are not compared."""
    text = re.sub(r"\b[0-9a-f]{12,}\b", "#", text)
    return re.sub(r"\d+(\.\d+)?(e-\d+)?", "#", text)


def merge(old, new):
    """Keeps what the results of two runs have in common, and marks the rest as variable."""
    if old == new or old in (ANY, f"({type(new).__name__})"):
        return old
    if isinstance(old, dict) and isinstance(new, dict):
        return {key: merge(old[key], new[key]) for key in old if key in new}
    if isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        return [merge(one, other) for one, other in zip(old, new, strict=True)]
    if type(old) is not type(new) and not (isinstance(old, str) and old.startswith(MASKED)):
        return ANY
    if isinstance(old, str):
        before = old[1:] if old.startswith(MASKED) else masked(old)
        return MASKED + before if before == masked(new) else ANY
    return f"({type(new).__name__})"


def are_categories(value):
    """True for the ACL categories of a command. They are a set: no client may rely on their order."""
    return isinstance(value, list) and all(isinstance(one, str) and one.startswith(("+@", "*", "~")) for one in value) \
        and any(one.startswith("+@") for one in value)


def compare(old, new, where):
    """Yields a line for each difference. Additional keys of an object and additional lines of a text are not differences."""
    if old == ANY or old == new or old == f"({type(new).__name__})":
        return
    if are_categories(old) and are_categories(new):
        old, new = sorted(old), sorted(new)
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            if key in new:
                yield from compare(value, new[key], f"{where} {key}")
            else:
                yield f"{where} {key}: is missing"
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for at, (one, other) in enumerate(zip(old, new, strict=True)):
            yield from compare(one, other, f"{where} {at}" if isinstance(one, (list, dict)) else where)
    else:
        if isinstance(old, str) and isinstance(new, str) and old.startswith(MASKED):
            new = MASKED + masked(new)
        if old != new:
            yield f"{where}: was {shown(old)}, is {shown(new)}"


def shown(value: Any) -> str:
    """Formats a value. A long value is truncated and ends with its hash, so that a line of allowed.txt matches only that value."""
    text = json.dumps(value)
    return text if len(text) <= SHOWN_MAX else f"{text[:SHOWN_MAX]}... sha256 {hashlib.sha256(text.encode()).hexdigest()[:16]}"


def shape(value):
    """Reduces a JSON value to its field names and types, for responses that differ between machines."""
    if isinstance(value, dict):
        return {key: shape(one) for key, one in value.items()}
    if isinstance(value, list):
        return {"each": shape(value[0])} if value else ANY
    return ANY if value is None else f"type {'number' if type(value) in (int, float) else type(value).__name__}"


def without_figures(value):
    if isinstance(value, dict):
        return {key: without_figures(one) for key, one in value.items()}
    if isinstance(value, list):
        return [without_figures(one) for one in value]
    return "a number" if type(value) in (int, float) else value


def without_numbers(reply: Any) -> Any:
    """Masks all numbers in a reply that contains times and sizes."""
    if isinstance(reply, dict):
        return {key: without_numbers(one) for key, one in reply.items()}
    return [without_numbers(one) for one in reply] if isinstance(reply, list) else masked(reply)

"""Formats the results of a scene."""

import textwrap

from .results import Figure, Results

ERROR_TEXTS_MAX = 20


def cell(figure: Figure | None) -> str:
    if figure is None:
        return ""
    return f"{figure.value:.0f}" if figure.value >= 20 or figure.value == int(figure.value) else f"{figure.value:.2f}"


def verdict(figure: Figure) -> str:
    if figure.most is None and figure.least is None:
        return ""
    bound = f"<= {figure.most:g}" if figure.most is not None else f">= {figure.least:g}"
    kind, mark = ("limit", "FAILED") if figure.is_limit else ("aim", "missed")
    return f"{kind:6}{bound:9}{mark if figure.is_missed else ''}"


def table(columns: list[Results]) -> str:
    """The first column is Quorate's, and is the only column that is judged."""
    lines = [" " * 42 + "".join(f"{results.system:>9}" for results in columns)]
    for name, figure in sorted(columns[0].figures.items(), reverse=True):
        cells = "".join(f"{cell(results.figures.get(name)):>9}" for results in columns)
        lines.append(f"  {name:40}{cells}  {verdict(figure)}".rstrip())
    return "\n".join(lines)


def details(results: Results) -> str:
    """The most frequent error texts, followed by the transcript."""
    lines = []
    for client, errors in ("victim", results.victim_errors), ("noisy", results.noisy_errors):
        lines += [f"{results.system}, {client}: {count} x {text}" for text, count in errors.most_common(ERROR_TEXTS_MAX) if count]
    return "".join(textwrap.indent(text.rstrip(), "  ") + "\n" for text in lines + results.transcript)

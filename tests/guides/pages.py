"""Extracts the commands from a guide, and tracks which of them a scenario has executed."""

import re
import textwrap
from pathlib import Path

GUIDES = Path(__file__).resolve().parents[2] / "docs/operate"
CODE_BLOCK = re.compile(r"^ *```(\w*)[^\n]*\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
# A block in any other language counts as shell code, so that a new or missing label cannot hide commands.
DATA_LANGUAGES = {"text", "toml", "yaml", "json", "ini", "promql"}


class Command:
    """A shell command from a guide. Executing a variant counts as executing the original command."""

    def __init__(self, text: str, original: "Command | None" = None) -> None:
        self.text = text
        self.original: Command = original or self
        self.was_executed = False

    def replace(self, old: str, new: str) -> "Command":
        assert old in self.text, f"`{self.text}` does not contain `{old}`"
        return Command(self.text.replace(old, new), self.original)

    def plus(self, flags: str) -> "Command":
        return Command(f"{self.text} {flags}", self.original)


def sections(name: str) -> dict[str, str]:
    """Returns the text under each second-level heading of a page. The introduction has an empty heading."""
    parts = ["", *re.split(r"^## (.*)$", (GUIDES / f"{name}.md").read_text(), flags=re.MULTILINE)]
    texts = dict(zip(parts[::2], parts[1::2], strict=True))
    assert 2 * len(texts) == len(parts), f"{name}.md repeats a heading"
    return texts


class Page:
    """The commands and the TOML settings in some sections of a page."""

    def __init__(self, name: str, *headings: str) -> None:
        self.name = name
        self.commands: list[Command] = []
        self.toml = ""
        texts = sections(name)
        for language, indented in CODE_BLOCK.findall("".join(texts[heading] for heading in headings)):
            block = re.sub(r" *\\\n *", " ", textwrap.dedent(indented))
            prompted = re.findall(r"^\$ (.*?)(?: +# .*)?$", block, re.MULTILINE)
            if prompted:
                self.commands += map(Command, prompted)
            elif language == "toml":
                self.toml += block
            elif language not in DATA_LANGUAGES:
                self.commands.append(Command(block))

    def __getitem__(self, pattern: str) -> Command:
        """Returns the only command that matches the regular expression."""
        matches = [command for command in self.commands if re.search(pattern, command.text)]
        assert len(matches) == 1, f"{len(matches)} commands in {self.name}.md match `{pattern}`"
        return matches[0]

    def remaining(self) -> list[Command]:
        return [command for command in self.commands if not command.was_executed]

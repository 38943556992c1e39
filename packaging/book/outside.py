"""A preprocessor for mdBook, for the links that work on a code host and would be dead in the book.

A link to a file outside of docs/ becomes its text and the file's path. A link to a README gets the name that mdBook gives that page.
"""

import json
import posixpath
import re
import sys

# Code comes first, so that what looks like a link in it stays as it is.
CODE_OR_LINK = re.compile(r"```.*?```|`[^`\n]*`|\[(?P<text>(?:`[^`\n]*`|[^\[\]`])*)\]\((?P<file>[^)#:\s]+)(?P<anchor>#[^)\s]*)?\)", re.DOTALL)


def for_the_book(match: re.Match[str], page: str) -> str:
    text, file = match["text"], match["file"]
    if file is None:
        return match[0]
    path = posixpath.normpath(posixpath.join("docs", posixpath.dirname(page), file))
    if path == "docs/SUMMARY.md":
        # mdBook renders SUMMARY.md as the sidebar and not as a page, so drop the link.
        return text
    if not path.startswith("docs/"):
        return f"`{path}`" if path.endswith(text.strip("`")) and "." in text else f"{text} (`{path}`)"
    return f"[{text}]({re.sub(r'README[.]md$', 'index.md', file)}{match['anchor'] or ''})"


def change(items: list) -> None:
    for chapter in (item["Chapter"] for item in items if "Chapter" in item):
        chapter["content"] = CODE_OR_LINK.sub(lambda match: for_the_book(match, chapter["path"]), chapter["content"])
        change(chapter["sub_items"])


# With arguments, mdBook only asks whether a renderer is supported.
if len(sys.argv) == 1:
    _, book = json.load(sys.stdin)
    change(book["items"])
    json.dump(book, sys.stdout)

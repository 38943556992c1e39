"""Checks that every link and picture of a built book leads to a file of the book, and to an anchor that this file has.

Usage: links.py DIRECTORY
"""

import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[str] = []
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src") and tag != "base":
                self.links.append(value)


def dead_links(book: Path) -> list[str]:
    pages = {path: Page(path) for path in sorted(book.rglob("*.html"))}
    dead = [] if book / "index.html" in pages else ["there is no index.html"]
    for path, page in pages.items():
        for link in page.links:
            url = urlsplit(link)
            if url.scheme or url.netloc:
                continue
            target = (path.parent / unquote(url.path)).resolve() if url.path else path
            if not (target.is_file() and target.is_relative_to(book)):
                dead.append(f"{path.relative_to(book)}: {link} is not in the book")
            elif url.fragment and target in pages and unquote(url.fragment) not in pages[target].anchors:
                dead.append(f"{path.relative_to(book)}: {link} has no such anchor")
    print(f"{len(pages)} pages, {sum(len(page.links) for page in pages.values())} links, {len(dead)} dead")
    return dead


sys.exit("\n".join(dead_links(Path(sys.argv[1]).resolve())) or None)

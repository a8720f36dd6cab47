"""Hooks of mkdocs that turn the manual into a site.

The pages in docs/ are written to be read in the repository, so they have no front matter, and they link to source files. These
hooks take the navigation from the index page, send links to source files to the repository, and fail the build for a broken link.
"""

import logging
import re
from html.parser import HTMLParser
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.pages import Page

# In strict mode, a warning of this logger fails the build.
log = logging.getLogger("mkdocs.plugins.skep")
try:
    from mkdocs.utils import warning_filter

    log.addFilter(warning_filter)
except ImportError:  # newer versions count warnings without it
    pass
# Otherwise mkdocs lists each design decision as missing from the navigation. Its option --quiet would also hide the warnings.
logging.getLogger("mkdocs").setLevel(logging.WARNING)

SECTION = re.compile(r"## (.+)")
ENTRY = re.compile(r"- \[([^]]+)\]\(([^)#]+\.md)\)")
CODE_OR_LINK = re.compile(r"(?ms)^ *```.*?^ *```$|\]\((?P<path>\.\./[^)#\s]*)(?P<anchor>#[^)\s]*)?\)")


def on_config(config: MkDocsConfig) -> MkDocsConfig:
    """Sets the navigation, and gives headings the ids that they have in the repository."""
    config["nav"] = navigation(Path(config["docs_dir"]))
    config["mdx_configs"]["toc"]["slugify"] = heading_id
    return config


def navigation(docs: Path) -> list[dict[str, Any]]:
    """Returns a section for each heading of the index page, with the page that each item of its list links to first."""
    sections: list[dict[str, Any]] = [{"Overview": "README.md"}]
    entries: list[dict[str, str]] = []
    for line in (docs / "README.md").read_text(encoding="utf-8").splitlines():
        if section := SECTION.match(line):
            entries = []
            sections.append({section[1]: entries})
        elif (entry := ENTRY.match(line)) and not entry[2].startswith("../"):
            entries.append({entry[1].replace("`", ""): entry[2]})
    return sections


def heading_id(heading: str, separator: str) -> str:
    """Returns the id that GitHub generates for a heading."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", separator)


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, **_: Any) -> str:
    """Replaces each link that leaves docs/ by the address of that file in the repository."""
    docs = Path(config["docs_dir"]).resolve()

    def replace(match: re.Match[str]) -> str:
        if match["path"] is None:
            return match[0]
        target = (Path(page.file.abs_src_path).parent / match["path"]).resolve()
        if target.is_relative_to(docs):
            return match[0]
        if not target.exists():
            log.warning("%s links to %s, which does not exist", page.file.src_path, match["path"])
            return match[0]
        return f"]({config['extra']['source_url']}{target.relative_to(docs.parent).as_posix()}{match['anchor'] or ''})"

    return CODE_OR_LINK.sub(replace, markdown)


class Links(HTMLParser):
    """The ids of a page, and the addresses that it refers to."""

    def __init__(self, html: str) -> None:
        super().__init__()
        self.ids: set[str] = set()
        self.links: set[str] = set()
        self.feed(html)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.ids.add(value)
            elif value and name in ("href", "src"):
                self.links.add(value)


def on_post_build(config: MkDocsConfig) -> None:
    """Checks each link within the finished site. mkdocs itself does not check links to headings."""
    site = Path(config["site_dir"]).resolve()
    pages = {path: Links(path.read_text(encoding="utf-8")) for path in site.rglob("*.html") if path.name != "404.html"}
    for path, page in sorted(pages.items()):
        for link in sorted(page.links):
            url = urlsplit(link)
            if url.scheme:
                continue
            target = (path.parent / unquote(url.path)).resolve() if url.path else path
            if not target.is_file() or url.fragment and target in pages and unquote(url.fragment) not in pages[target].ids:
                log.warning("%s has a broken link to %s", path.relative_to(site), link)

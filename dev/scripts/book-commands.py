"""An mdBook preprocessor: adds a page for each of muster's commands, with its `--help` and that of its subcommands.

The variable MUSTER names the program. The default is target/debug/muster, which `make book` builds.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from typing import Any

# The page below which the generated ones appear.
PARENT = "reference/cli.md"

PROGRAM = os.path.abspath(os.environ.get("MUSTER", "target/debug/muster"))


def muster(*words: str) -> str:
    """The program's output. It gets no variables, because a help text shows their values."""
    return subprocess.run([PROGRAM, *words], env={}, check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout


def commands() -> list[list[str]]:
    """The words of each command, sorted. Hidden commands have no manual page, and are left out."""
    with tempfile.TemporaryDirectory() as folder:
        muster("man", "--out", folder)
        pages = set(os.listdir(folder))
    # Such as `command muster ctl get`, or `name muster drain = muster registrator drain` for a shortcut.
    listed = re.findall(r"^(?:command|name) muster ([a-z0-9 -]+?)(?: = .*)?$", muster("reference"), re.MULTILINE)
    return sorted(words for words in map(str.split, listed) if f"muster-{words[0]}.1" in pages)


def help_block(words: list[str]) -> str:
    return f"```text\n{muster(*words, '--help').rstrip()}\n```\n"


def is_listed(words: list[str]) -> bool:
    """Whether a line in the help of the command above begins with this one. No line does for an alias or a hidden command."""
    return re.search(rf"^(  | +- ){words[-1]}(:| |$)", muster(*words[:-1], "--help"), re.MULTILINE) is not None


def page(name: str, subcommands: list[list[str]]) -> str:
    own = help_block([name])
    parts = [f"# muster {name}\n", own]
    for words in subcommands:
        # A word such as the backend in `muster confd consul` has no help of its own.
        if is_listed(words) and (block := help_block(words)) != own:
            parts += [f"## muster {' '.join(words)}\n", block]
    return "\n".join(parts)


def add_pages(parent: dict[str, Any]) -> None:
    every = commands()
    names = [words[0] for words in every if len(words) == 1]
    for number, name in enumerate(names, 1):
        chapter = {
            "name": f"muster {name}",
            "content": page(name, [words for words in every if words[0] == name and len(words) > 1]),
            "number": parent["number"] + [number],
            "sub_items": [],
            "path": f"reference/commands/{name}.md",
            "source_path": None,
            "parent_names": parent["parent_names"] + [parent["name"]],
        }
        parent["sub_items"].append({"Chapter": chapter})
    links = " · ".join(f"[{name}](commands/{name}.md)" for name in names)
    parent["content"] += f"\n{links}\n\n{help_block([])}"


def main() -> None:
    # mdBook first asks whether its renderer is supported. All are.
    if sys.argv[1:2] == ["supports"]:
        return
    if not os.access(PROGRAM, os.X_OK):
        sys.exit(f"error: there is no program {PROGRAM}\nhint: run `make book`, or set MUSTER")
    _, book = json.load(sys.stdin.buffer)
    chapters = (item["Chapter"] for item in book["items"] if "Chapter" in item)
    add_pages(next(chapter for chapter in chapters if chapter["path"] == PARENT))
    json.dump(book, sys.stdout)


main()

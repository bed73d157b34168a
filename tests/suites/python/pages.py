"""The examples on the pages of docs/use, which the suite copies beside the tests."""

from pathlib import Path


def _text(page):
    return (Path(__file__).parent / f"{page}.md").read_text()


def program(page, number=0):
    return _text(page).split("```python\n")[number + 1].partition("```")[0]


def commands(page, beginning, replaced):
    text = _text(page)
    for old, new in replaced.items():
        text = text.replace(old, new)
    return [line.strip() for line in text.splitlines() if line.startswith(f"    {beginning}")]

"""The examples on the pages of docs/use, which the suite copies beside the tests."""

from pathlib import Path


def _text(page):
    return (Path(__file__).parent / f"{page}.md").read_text()


def program(page, number=0):
    """A Python block of the page, for the volume that HOLDFAST_META names."""
    block = _text(page).split("```python\n")[number + 1].partition("```")[0]
    return block.replace('Volume("data")', "Volume()")


def commands(page, beginning, replaced):
    text = _text(page)
    for old, new in replaced.items():
        text = text.replace(old, new)
    blocks = [rest.partition("```")[0] for rest in text.split("```sh\n")[1:]]
    return [line for block in blocks for line in block.splitlines() if line.startswith(beginning)]

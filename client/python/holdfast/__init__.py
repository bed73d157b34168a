"""Files of a Holdfast volume, without a mount. fsspec knows them as holdfast://host:port/volume/path."""

from ._core import VERSION as __version__
from ._core import ScanAgain
from .file import File
from .records import Change, Stat, Usage
from .volume import Volume
from .watch import Watch

__all__ = ["Change", "File", "ScanAgain", "Stat", "Usage", "Volume", "Watch", "__version__"]

"""`./dev image`: build the image that tests/node runs, unless it is cached, and print the path of its archive."""

from __future__ import annotations

import sys

from tests.environment import Unavailable
from tests.node.image import built_image

if __name__ == "__main__":
    try:
        print(built_image())
    except (Unavailable, OSError) as problem:
        sys.exit(f"dev image: {problem} (the build needs root or sudo)")

"""`python -m netqos.cluster` runs netqos-controller."""

import sys

from netqos.cluster.runtime.main import main

sys.exit(main())

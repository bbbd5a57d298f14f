"""Tell a kind that the API server does not serve from a proxy's 404, by API discovery. No I/O.

For an unknown path the API server sends the same plain 404 as a proxy that has lost its route.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, replace

from netqos.kube.responses import Failure


@dataclass(frozen=True, slots=True, kw_only=True)
class Lookup:
    """A discovery document, and the group, group version or resource to look for in it."""

    path: str
    name: str

    def shows_absence(self, data: bytes) -> bool:
        """Return whether a response is a valid discovery document that lacks the name."""
        try:
            document = json.loads(data)
            if self.path != "/apis":
                names = [resource["name"] for resource in document["resources"]]
                return document["kind"] == "APIResourceList" and self.name not in names
            groups = document["groups"]
            names = [version["groupVersion"] for group in groups for version in group["versions"]]
            names += [group["name"] for group in groups]
            return document["kind"] == "APIGroupList" and self.name not in names
        except (ValueError, RecursionError, TypeError, KeyError):
            return False


def lookups_for(path: str) -> list[Lookup]:
    """Return the lookups of which one must show an absence to confirm a 404. The core group is always served."""
    prefix, *steps = path.strip("/").split("/")
    if prefix != "apis" or not steps:
        return []
    group_version = "/".join(steps[:2])
    plurals = steps[4:5] if steps[2:3] == ["namespaces"] else steps[2:3]
    return [
        Lookup(path="/apis", name=group_version),
        *(Lookup(path=f"/apis/{group_version}", name=plural) for plural in plurals),
    ]


def unconfirmed(failure: Failure) -> Failure:
    """Remove the code from an error that a proxy may have sent, so that no caller draws a conclusion from it."""
    return replace(failure, code=0, detail=f"{failure.detail} (possibly from a proxy)")

"""Scrape a daemon whose `metrics.listen` is `LISTEN`, in a rig's node."""

import urllib.request

from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from netqos.rig.node import Rig

LISTEN = "127.0.0.1:9435"


def scrape_samples(rig: Rig, direction: str | None) -> list[Sample]:
    """Return the samples whose label `direction` has this value, or with None those without that label."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with rig.node.entered(), opener.open(f"http://{LISTEN}/metrics") as response:
        families = text_string_to_metric_families(response.read().decode())
    samples = (sample for family in families for sample in family.samples)
    return [sample for sample in samples if sample.labels.get("direction") == direction]

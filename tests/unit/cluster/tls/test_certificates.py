"""Rotation never leaves a certificate in use that the bundle does not cover."""

from __future__ import annotations

import pytest

from netqos.cluster.tls.certificates import create_material, decode_material, host_names, next_step

DAY_S = 86400
START_S = 1_800_000_000
NAMES = host_names("netqos-system", "https://[::1]:9443")


def step(material, day, *, published_s=1000, names=NAMES):
    return next_step(material, names, now_s=START_S + day * DAY_S, published_s=published_s, settle_s=15)


def test_the_leaf_is_renewed_at_sixty_days_by_the_same_ca():
    material = create_material(NAMES, START_S)
    assert step(material, 59.9) is None
    name, renewed = step(material, 60.1)
    assert (name, renewed.authorities) == ("leaf-renewed", material.authorities)
    assert step(renewed, 60.1) is None


def test_certificates_are_valid_from_a_day_before_their_issue():
    material = create_material(NAMES, START_S)
    starts = {
        certificate.not_valid_before_utc.timestamp() for certificate in (material.leaf, *material.authorities)
    }
    assert starts == {START_S - DAY_S}


def test_a_new_name_renews_the_leaf():
    assert step(create_material(NAMES, START_S), 0, names=(*NAMES, "hook.example.org"))[0] == "leaf-renewed"


def test_a_new_ca_waits_for_the_bundle_before_each_step():
    first = create_material(NAMES, START_S)
    name, both = step(first, 3300)
    assert (name, both.leaf, both.authorities[1:]) == ("ca-added", first.leaf, first.authorities)
    assert step(both, 3300, published_s=14) is None
    name, switched = step(both, 3300, published_s=15)
    assert (name, switched.authorities, switched.issuer) == (
        "leaf-switched",
        both.authorities,
        both.authorities[0],
    )
    assert step(switched, 3300, published_s=59) is None
    name, last = step(switched, 3300, published_s=60)
    assert (name, last.authorities, last.leaf) == ("ca-dropped", both.authorities[:1], switched.leaf)
    assert step(last, 3300) is None


@pytest.mark.parametrize("key", ["ca.crt", "ca.key", "tls.crt", "tls.key"])
def test_a_secret_with_a_missing_garbled_or_foreign_entry_is_unusable(key):
    entries, foreign = (create_material(NAMES, START_S).encode() for _ in range(2))
    assert decode_material(entries).encode() == entries
    assert decode_material({**entries, key: b"text"}) is None
    assert decode_material({**entries, key: foreign[key]}) is None
    assert decode_material({name: value for name, value in entries.items() if name != key}) is None

"""Refuse the creation of an object that exists, as the API server would after admission.

Operators often create first and treat `AlreadyExists` as success. Judged as a new object, such a request would get a
403 at a full quota, and otherwise hold a reservation that nothing ever uses.
"""

from __future__ import annotations

from dataclasses import replace
from http import HTTPStatus

from netqos.cluster.admission.review import Verdict
from netqos.cluster.api.client import ApiError
from netqos.cluster.model.documents import text
from netqos.cluster.model.resources import Resource
from netqos.cluster.model.review import CREATE, Review
from netqos.cluster.state.context import Context

_READ_S = 1.0


async def refuse_existing(context: Context, review: Review, resource: Resource) -> Verdict | None:
    """Return a 409 if a read finds the object. The view spares most creations that read, but may lack a deletion."""
    view = context.view
    name = review.name
    namespace = review.namespace
    if review.operation != CREATE or review.subresource or not view.may_exist(resource, name, namespace):
        return None
    # The request's own version is served, and may be the only one that needs no conversion.
    requested = replace(resource, version=text(review.request, "resource", "version") or resource.version)
    try:
        existing = await context.home.find(requested.path(name, namespace), timeout_s=_READ_S)
    except ApiError:
        return None
    refusal = f'{resource.full_name} "{name}" already exists'
    return None if existing is None else Verdict(refusals=(refusal,), code=HTTPStatus.CONFLICT)

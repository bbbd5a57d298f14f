"""Parse the parts of a NetworkProject that tests need."""

from netqos.cluster.model.kinds import ProjectSpec


def parse_defaults(defaults):
    return ProjectSpec.model_validate({"grants": {}, "defaults": defaults}).defaults

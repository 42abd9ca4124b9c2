"""The status of a cluster, from given answers of its nodes."""

from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.monitor.collect import merge_statuses_in_steps


def merge_statuses(config, answers):
    return finish(merge_statuses_in_steps(config, answers))

"""Finds the jobs that a worker has taken and not run, in the records of its library.

With any server, an error can leave a job there. The library deals with it minutes or hours later.
"""

import base64
import json

from rq import Queue
from rq.job import Job


def of_celery(server):
    bodies = [json.loads(entry)[0]["body"] for entry in server.hvals("unacked")]
    return [json.loads(base64.b64decode(body))[0][0] for body in bodies]


def of_dramatiq(server):
    taken = [it for key in server.keys("dramatiq:__acks__.*") for it in server.smembers(key)]
    messages = [server.hget("dramatiq:default.msgs", name) for name in taken]
    return [json.loads(message)["args"][0] for message in messages if message]


def of_rq(server):
    queue = Queue(connection=server)
    taken = queue.intermediate_queue.get_job_ids()
    for registry in (queue.started_job_registry, queue.failed_job_registry):
        taken += registry.get_job_ids(cleanup=False)
    return [job.args[0] for job in Job.fetch_many(taken, server) if job]


FINDERS = {"celery": of_celery, "dramatiq": of_dramatiq, "rq": of_rq}

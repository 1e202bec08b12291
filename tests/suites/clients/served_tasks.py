"""The job of served_app.py as a Celery task.

Only Celery's parent process talks to the broker, so one in its memory serves a real prefork pool.
"""

import os

import served_app
from celery import Celery, signals

app = Celery(broker="memory://")
job = app.task(served_app.job)


@signals.worker_ready.connect
def give_each_worker_a_job(**_: object) -> None:
    for _worker in range(int(os.environ["WORKERS"])):
        job.delay()

"""Gunicorn's hooks for jobs.py.

Gunicorn's master reads this file, so import `jobs` only inside the hook. Otherwise the workers keep
the old jobs after a reload, and jobs.py cannot import Django's models.
"""

from contextlib import ExitStack

in_worker = ExitStack()


def post_worker_init(worker: object) -> None:  # in each worker, once it has loaded the application
    from jobs import scheduling  # type: ignore[import-not-found]

    in_worker.enter_context(scheduling())


def worker_exit(server: object, worker: object) -> None:
    in_worker.close()

"""A Celery task that keeps its reservation from one attempt to the next.

Output:
    exported 7 with token 312
"""

from celery import Celery

from coord import client

zk = client.blocking.shared()
app = Celery("exports", set_as_current=False)
app.conf.task_always_eager = True  # for this example: no worker, no broker
outages = [ConnectionError("the database is away")]  # for this example: one attempt fails
NO_TICKET = {"argsrepr": "(...)"}  # Celery logs this instead of the arguments


def write_export(number, token):
    """Stand in for the real work."""
    if outages:
        raise outages.pop()
    print("exported", number, "with token", token)


@app.task(
    bind=True,
    autoretry_for=(ConnectionError,),
    max_retries=3,
    default_retry_delay=20,
    retry_kwargs=NO_TICKET,
)
def export(task, number, ticket):
    """Work under the reservation, and keep it if Celery will retry."""
    with zk.reservation(f"/exports/{number}", ticket, timeout=60) as held:
        try:
            write_export(number, held.token)
        except ConnectionError:
            if task.request.retries < task.max_retries:  # the last attempt releases
                held.keep()
            raise


def start_export(number):
    """Reserve the export, and pass the ticket to a worker."""
    ticket = zk.reserve(f"/exports/{number}", 600, timeout=0)
    export.apply_async((number, ticket.id), **NO_TICKET)


if __name__ == "__main__":
    start_export(7)

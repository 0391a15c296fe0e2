"""A Celery task under a lock. The shared client connects again in each forked worker.

Output:
    monday with token 194
"""

from celery import Celery

from coord import client

zk = client.blocking.shared()
app = Celery("reports", set_as_current=False)
app.conf.task_always_eager = True  # for this example: no worker, no broker


@app.task
def report(day: str) -> str:
    with zk.lock(f"/locks/reports/{day}") as held:
        return f"{day} with token {held.token}"


print(report.delay("monday").get())

"""A queue's worker, which stores its result and removes the entry in one transaction.

A worker that polls should call `claim(timeout=1)`: a cancellation from outside can use up one of
the entry's attempts.

Output:
    0 left
"""

from coord import client

with client.blocking.connect() as zk:
    zk.ensure_path("/results")
    queue = zk.queue("/thumbnails")
    queue.put(b"image-7")
    while queue.size():  # for this example; without it `claim` waits for more
        with queue.claim() as claim, claim.finish() as both:
            both.create(f"/results/{claim.id}", b"small " + claim.data)
    print(queue.size(), "left")

"""`coord http`: data, watches and locks over HTTP. It is a client, and stores nothing.

`connections` accepts callers for uvicorn, and `heads` checks what they send. `application` parses a
request by `parameters`, finds its client in `logins`, and calls `data`, `locks` or `contenders`.
All reads go through `topics`. `metrics` and `logs` record how each request has ended.

HTTP runs in asyncio. A function that takes a `Client` runs in the client's Trio thread instead (see
`Login.run`), so that a request changes threads once, however many steps it has.
"""

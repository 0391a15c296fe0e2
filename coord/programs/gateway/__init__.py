"""`coord http`: data, watches and locks over HTTP. The gateway is a stateless coord client.

`connections` accepts HTTP connections for uvicorn, and `heads` enforces limits on their headers.
`application` parses a request with `parameters`, gets the user's coord client from `logins`, and
calls a handler in `data`, `locks` or `contenders`. `topics` shares reads and watches between
requests. `metrics` and `logs` record the outcome. A *caller* is the program that sends a request.
`uvicorn_check` tries the installed uvicorn at the start.

HTTP runs in asyncio. A function that takes a `Client` runs in the client's Trio thread instead (see
`Login.run`), so that a request switches threads only once, however many steps it has.
"""

"""The driver for Redis 7 and 8, and Valkey.

driver    the steps
position  the key that lets a position survive a restart
settings  which of a server's settings would break a promise
process   kills a server that hangs
link      sends commands with redis-py, and can be cancelled
"""

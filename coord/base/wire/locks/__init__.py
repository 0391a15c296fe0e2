"""The conventions by which znodes form a lock: how contenders are named, and which of them hold it.

The client, the command line and the console each read the znodes in their own way, and then call
`states.lock_states`. Nothing here sends a request or reads a tree.
"""

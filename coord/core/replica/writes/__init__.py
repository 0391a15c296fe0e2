"""The way of a write from its client's replica into a log entry: batching and forwarding."""

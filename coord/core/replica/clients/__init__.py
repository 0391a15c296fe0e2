"""A replica's side of its clients: admission, requests, replies, watch events and limits."""

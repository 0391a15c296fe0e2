"""What each request does. `table` lists the requests, and `machine` runs them."""

"""What the tests of the client share: the fake ensemble, injected faults and sample data."""

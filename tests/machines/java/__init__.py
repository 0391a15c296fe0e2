"""Kafka, Curator and ZooKeeper from Maven Central on coord: `python3 -m tests.machines java`."""

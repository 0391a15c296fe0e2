"""Tests of the clients for threads and asyncio, also beside kazoo, Curator and go-zookeeper."""

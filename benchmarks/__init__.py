"""Benchmarks of coord, many beside ZooKeeper and etcd. `python -m benchmarks` lists them."""

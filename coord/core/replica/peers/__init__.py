"""A replica's side of the other replicas: links, snapshots, digests and changes of members."""

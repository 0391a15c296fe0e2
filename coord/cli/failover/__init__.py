"""The commands of `coord failover`.

commands  the group, with `status`, `switch` and `forget`
running   what all sidecars share: their options, and their process
hooks     `coord failover run`
redis     `coord failover redis run`
postgres  `coord failover postgres run` and `rewind`
"""

"""Agreement on a log of opaque entries, without I/O, clock or chance.

The protocol is Zab with flexible quorums, for any number of replicas. `docs/design/protocol.md`
explains it with an example. Read the modules in this order:

- `checks`: which quorum each decision needs.
- `log`, `messages` and `journal`: what a replica stores and sends.
- `follower`, `candidate` and `leader`: the three roles. Each module opens with its numbered rules.
- `node` and `effects`: the interface for the *driver*, the code that brings time, disk and network.
- `configuration` and `repair`: changing the members, and getting damaged entries back.
- `fast_path`: commits without the leader. Only quorum systems with `F=` run the modules `fast_*`.
"""

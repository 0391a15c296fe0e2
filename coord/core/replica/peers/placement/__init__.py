"""Where the leader runs. A replica uses all of this through `leader_placement.LeaderPlacement`."""

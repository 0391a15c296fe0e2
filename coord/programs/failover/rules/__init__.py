"""What a sidecar does next, given the znodes, its memory and the time. There is no I/O here.

`state` has what the sidecars share, `memory` what each one knows alone, and `timing` all durations.
`decisions.decide` is the entry. T is the session timeout.

The rules have the numbers of docs/guarantees.md. To find all code of one, search for "Rule 5".

 1. PATH names the primary only between its promotion and the end of its term. Tokens rise.
    `term.next_step`, `vacancy.new_term`
 2. Only a copy whose last check has passed is promoted. Three failed checks end a term.
    `candidates.objection`, `term.must_end`
 3. The greatest position wins, read after the old term has ended.
    `candidates.rank`, `vacancy.awaits_positions`, `vacancy.awaits_cold_hosts`,
    `vacancy.starting_candidates`
 4. Only the last primary and its followers are candidates, and only if they are not far behind.
    `candidates.lag`, `term.refreshed`, `Memory.has_lost_data`
 5. A primary is demoted before another is promoted, also when it loses coord.
    `decisions.must_demote`
 6. A failed promotion is followed by a demotion, and that copy then ranks last.
    `term.next_step`, `candidates.rank`
 7. A restarted sidecar continues its term. A primary whose sidecar vanishes is unfenced.
    `succession`
 8. Standbys follow a healthy primary. A starting sidecar demotes its copy.
    `decisions.may_follow`, `decisions.must_demote`
 9. A switch promotes the standby once that has the primary's final position.
    `term.must_end`, `term.last_position`, `vacancy.is_switch_ready`
10. At an unused PATH, sidecars only check until an operator names the first primary.
    `first_primary`
11. Foreign data end no term. A PATH that was deleted or restored is unused again.
    `decisions.wanted`, `term.next_step`, `vacancy.awaits_forgotten_primary`

The others are for a `VotingDriver`.

12. A promotion stores a mark, which tells its history from all others.
    `vacancy.new_term`, `lineage.Mark`, and the driver
13. A standby that has diverged does not connect. Any other acknowledges only with this term's mark.
    `lineage.course`, `lineage.divergence`
14. With voters, a detached voter is promoted only if another has voted, and is not ahead.
    `voting.shortfall`, `vacancy.must_detach`, `term.abandoned`
15. Only a switch changes the voters.
    `voting.of_term`, `candidates.refusal`
16. Without coord, a primary with voters stays while its test commits succeed.
    `term.may_stay`, `vacancy.awaits_primary`
17. With voters, a diverged copy is rewound, and nothing interrupts that.
    `decisions.wanted`, `lineage.can_be_rewound`, and the driver
"""

/* Voters: a fail-over loses no acknowledged write. The rules are 12 to 17 of coord/programs/failover/rules.

What is modelled. Three copies of a database with a log, and the election. Copy 0 is the first
primary. There are up to ELECTIONS further terms, and WRITES writes to any copy that takes them.
  - A pause, a partition or a failing step is a step that is not taken. A restart keeps the log and
    the source.
  - A term may end at any time, and its primary goes on. So nothing relies on a clock or a demotion,
    and a primary may stay without coord.
  - Two promotions may choose one timeline. A standby receives entries of another history whenever
    the timelines' numbers allow it, which is worse than PostgreSQL.
  - GAP     Clients write between a promotion and its mark.
  - FORCE   One term is forced. Only the writes of that term and of later ones count.
  - CHANGE  There is a fourth copy, and one switch replaces the voter 0 with it.

What is left out. tests/failover checks the real rules under the first three.
  - That commits resume.
  - How the target of a switch catches up. Here a switch is an election like any other.
  - A voter that loses data, and a restore of coord.
  - Whether a rewind finds the true fork. Here it copies the whole log.

The invariants.
  I1  The holder of the term has every acknowledged write.
  I2  A standby has every write that it acknowledges.
  I3  All acknowledged writes belong to one history.

Each other macro leaves out a rule, or a part of one.
*/

#ifdef CHANGE
#define N 4
#else
#define N 3
#endif
#define LENGTH (1 + ELECTIONS + WRITES)
#define NOBODY 7
#define OLD_VOTERS 7
#define NEW_VOTERS 14
#define IN(set, member) (((set) >> (member)) & 1)
#define KEEPS(n, holds) assert((n) && (holds))  /* invariant n; the checker prints it */

/* An entry of a log is a write or a mark. */
#define ENTRY(term, line, is_mark) ((term) * 16 + (line) * 2 + (is_mark))
#define TERM(entry) ((entry) / 16)
#define LINE(entry) ((entry) / 2 % 8)
#define IS_MARK(entry) ((entry) % 2)

typedef Copy {
    byte log[LENGTH], length, timeline;
    byte marks, mark, marked_timeline;  /* the set of its marks' terms, and its newest mark */
    byte claimed, leads, rewinds;       /* each is a term, or 0 */
    byte source, acknowledges;          /* a copy, and the term in which it may acknowledge */
    byte vote;                          /* 0 until it has voted in this vacancy */
    byte late_source, late_term         /* what a step that was cut off may still set */
};
Copy copy[N];
#define me copy[_pid]

/* The election */
#define VACANT 0
#define PROMOTING 1
#define PRIMARY 2
byte phase = PRIMARY, token = 1, holder, voters = OLD_VOTERS, since = 1, forced;
bit is_changing;

byte writes, acknowledged[LENGTH], acknowledged_length;

hidden byte k, p, s, end, known, fits;

inline append(entry) {
    me.log[me.length] = entry;
    me.timeline = LINE(entry);
    if
    :: IS_MARK(entry) ->
        me.mark = TERM(entry); me.marks = me.marks | 1 << me.mark; me.marked_timeline = me.timeline
    :: else
    fi;
    me.length++
}

inline empty_log() {
    for (k : 0 .. LENGTH - 1) { me.log[k] = 0 };
    me.length = 0; me.marks = 0;
    append(ENTRY(1, 1, 1))
}

inline point_at(other) { me.leads = 0; me.claimed = 0; me.source = other; me.acknowledges = 0 }

/* Sets `fits`: all that the database itself checks before it replicates. */
inline compare_numbers(other) {
    end = 0; known = 0;
    for (k : 0 .. copy[other].length - 1) {
        known = known || LINE(copy[other].log[k]) == me.timeline;
        end = end + (LINE(copy[other].log[k]) <= me.timeline)
    };
    fits = me.timeline <= copy[other].timeline && me.length <= end &&
        (known || me.timeline == copy[other].timeline)
}

/* The clients of the primary p learn of its writes up to the end of the log of s. */
inline acknowledge() {
    end = 0;
    for (k : 0 .. copy[s].length - 1) {
        end = (TERM(copy[p].log[k]) == copy[p].leads && !IS_MARK(copy[p].log[k]) -> k + 1 : end)
    };
    for (k : 0 .. end - 1) {
        KEEPS(2, copy[s].log[k] == copy[p].log[k]);
        KEEPS(3, k >= acknowledged_length || acknowledged[k] == copy[p].log[k]);
        acknowledged[k] = copy[p].log[k]
    };
    acknowledged_length = (end > acknowledged_length -> end : acknowledged_length)
}

/* Rule 12: the voters for which a primary's writes wait. */
#define AWAITED(term) (voters == NEW_VOTERS && (term) >= since -> NEW_VOTERS : OLD_VOTERS)

inline check() {
    for (s : 0 .. N - 1) {
        p = copy[s].source;
#ifdef WAITS_LATE
        if
        :: copy[s].leads > copy[s].mark -> p = s; acknowledge(); p = NOBODY
        :: else
        fi;
#endif
        if
        :: p != NOBODY && copy[s].acknowledges && copy[s].acknowledges == copy[p].leads &&
            copy[p].leads >= forced && IN(AWAITED(copy[p].leads), s) -> acknowledge()
        :: else
        fi
    };
    for (k : 0 .. acknowledged_length - 1) {
        KEEPS(1, phase == VACANT || copy[holder].log[k] == acknowledged[k])
    }
}

/* Rule 13 */
#ifdef ANY_MARKS
#define MARKS_FIT 1
#elif defined(ANY_TIMELINE)
#define MARKS_FIT ((me.marks & ~copy[holder].marks) == 0)
#else
#define MARKS_FIT ((me.marks & ~copy[holder].marks) == 0 && me.timeline == me.marked_timeline)
#endif
#ifdef ACKNOWLEDGES_EARLY
#define HAS_THE_MARK 1
#else
#define HAS_THE_MARK (me.mark == token)
#endif

inline follow() {
    compare_numbers(holder);
    if
    :: fits && MARKS_FIT && me.source != holder -> point_at(holder); printf("%d connects\n", _pid)
    :: fits && MARKS_FIT && me.source == holder && HAS_THE_MARK ->
        me.acknowledges = token; printf("%d may acknowledge\n", _pid)
    :: !fits && me.timeline != copy[holder].timeline ->  /* Rule 17 */
        point_at(NOBODY); empty_log(); me.rewinds = token; printf("%d begins a rewind\n", _pid)
    :: else
    fi
}

inline end_rewind() {
    for (p : 0 .. N - 1) {
        if
        :: me.rewinds && copy[p].leads == me.rewinds ->
            for (k : 1 .. copy[p].length - 1) { append(copy[p].log[k]) };
            me.rewinds = 0; printf("%d is rewound\n", _pid)
        :: else
        fi
    }
}

/* Rule 14 */
#ifdef POSITIONS_ONLY
#define VOTE(position) (position)
#else
#define VOTE(position) (me.mark * 16 + (position))
#endif
#ifdef VOTES_IN_A_REWIND
#define MAY_VOTE (phase == VACANT)
#else
#define MAY_VOTE (phase == VACANT && !me.rewinds)
#endif
#ifdef ONE_VOTE
#define QUORUM 1
#else
#define QUORUM 2
#endif
#define SUPPORTS(other) (IN(voters, other) && copy[other].vote && copy[other].vote <= me.vote)
#define SUPPORT (SUPPORTS(0) + SUPPORTS(1) + SUPPORTS(2) + (N > 3 && SUPPORTS(N - 1)))

/* Rule 15 */
#ifdef NO_SINCE
#define IS_CURRENT 1
#else
#define IS_CURRENT (me.mark >= since)
#endif
#define IS_ELECTED (phase == VACANT && SUPPORTS(_pid) && SUPPORT >= QUORUM && IS_CURRENT)

inline cast(position) {
#ifdef LATE_STATEMENT
    if
    :: me.acknowledges -> me.late_source = me.source; me.late_term = me.acknowledges
    :: else
    fi;
#endif
#ifdef NOT_DETACHED
    me.leads = 0; me.claimed = 0;
#else
    point_at(NOBODY);
#endif
    me.vote = VOTE(position); printf("%d votes\n", _pid)
}

inline claim() {
    token++; phase = PROMOTING; holder = _pid; me.claimed = token;
    for (k : 0 .. N - 1) { copy[k].vote = 0 };
    printf("%d claims the term %d\n", _pid, token)
}

inline promote() {
    k = me.claimed; point_at(NOBODY); me.leads = k; me.timeline++;
#ifndef GAP
    append(ENTRY(me.leads, me.timeline, 1));
#endif
    printf("%d is promoted\n", _pid)
}

inline announce() {
    phase = PRIMARY;
    if
    :: is_changing -> voters = NEW_VOTERS; since = token; is_changing = 0
    :: forced == token -> since = token
    :: else
    fi;
    printf("%d is announced\n", _pid)
}

#define HOLDS (phase != VACANT && holder == _pid)
#define STEP(guard, effect) :: d_step { guard -> effect; check(); skip }

active [N] proctype Host() {
    d_step {
        empty_log();
        if
        :: _pid == 0 -> point_at(NOBODY); me.leads = 1
        :: else -> me.acknowledges = 1
        fi
    };
    copy[0].length && copy[1].length && copy[2].length && copy[N - 1].length;
end_of_run:
    do
    STEP(HOLDS && token <= ELECTIONS,
        phase = VACANT; holder = 0; is_changing = 0; printf("%d loses its term\n", _pid))
    STEP(me.leads && writes < WRITES,
        append(ENTRY(me.leads, me.timeline, 0)); writes++; printf("%d writes\n", _pid))
    STEP(me.claimed, promote())
    STEP(me.leads > me.mark, append(ENTRY(me.leads, me.timeline, 1)); printf("%d marks\n", _pid))
    STEP(HOLDS && phase == PROMOTING && me.mark == token, announce())
    STEP(me.source != NOBODY && me.length < copy[me.source].length,
        compare_numbers(me.source);
        if
        :: fits -> k = copy[me.source].log[me.length]; append(k); printf("%d receives\n", _pid)
        :: else
        fi)
    STEP(phase == PRIMARY && !HOLDS && !me.rewinds && copy[holder].leads == token, follow())
    STEP(me.rewinds, end_rewind())
    STEP(MAY_VOTE, cast(me.length))
    STEP(IS_ELECTED && !me.rewinds, claim())
#ifdef CHANGE
    STEP(IS_ELECTED && IN(NEW_VOTERS, _pid) && voters == OLD_VOTERS, claim(); is_changing = 1)
#endif
#ifdef FORCE
    STEP(me.vote && !forced,
        claim(); forced = token; acknowledged_length = 0;
        for (k : 0 .. LENGTH - 1) { acknowledged[k] = 0 })
#endif
#ifdef VOTES_EARLY
    STEP(MAY_VOTE && me.length > 1, cast(me.length - 1))
#endif
#ifdef LATE_STATEMENT
    STEP(me.late_term && !me.claimed && !me.leads,
        me.source = me.late_source; me.acknowledges = me.late_term; me.late_term = 0;
        printf("%d gets a late statement\n", _pid))
#endif
#ifdef GOAL
    :: GOAL -> assert(false)
#endif
    od
}

/* Flexible broadcast: elections, synchronisation, broadcast, read barriers, changes of quorums.

What is modelled. N replicas, E epochs, logs of at most K entries, at most two changes of quorums in
a history, any number of crashes. Every pair of replica and epoch is a process without a state of
its own: the branches of `Pair` are all that can happen. A branch is one atomic step, so its writes
are durable before any other replica learns of them.

Quorums. A set of replicas is a mask, and a quorum system is a table with one bit for each mask:
ELECTION_OLD, REPLICATION_OLD, BARRIER_OLD, and the same for NEW if CHANGE is defined. A change of
members is a change of quorums too: the masks cover every replica that is a member before or after
it. A member is a disk. A replica whose disk is replaced is two members, and the first is silent
from then on (REPLACED).

Messages. They may be late, lost, duplicated and out of order.
  - The requests of a candidate or leader can still arrive after it has crashed: `stage`, `hist`.
  - An answer is counted when it is given. The replica that counts may decide at any later time,
    which is the same as an answer that comes late. A promise may be lost, because it changes what a
    candidate knows. A lost acknowledgement is the same as a decision that is never made.
  - A crash between two steps loses the replica's role and the answers that it had counted, and
    nothing else.

Rules.
  R1  An epoch has one owner. The owner uses it once, also across restarts, and only if it is above
      every epoch that the owner has promised.
  R2  A promise is durable before it is sent. A replica then accepts nothing from older epochs.
  R3  A candidate leads with promises of an election quorum, and with the newest history among them:
      the greatest (current epoch, length).
  R4  A replica stores a leader's initial history and its epoch in one step. It appends further
      entries of an epoch, in order, only while that epoch is both its promised and its current one.
  R5  A leader is established, and its initial history committed, when a replication quorum stored
      it with the epoch. Before that it proposes, commits and confirms nothing.
  R6  An entry is committed when a replication quorum stored it in the leader's own epoch, and all
      before it are. The leader's own disk is one among others, and need not be in the quorum.
  R7  A read notes the commit index. It is answered with that index once a set that intersects every
      election quorum has replied, after the read was requested, that the leader's epoch is the
      newest that they have promised.
  R8  A change of quorums is an entry. An established leader proposes it once the last change is
      committed. It is under way in a history that holds it until it is known to be committed. While
      it is under way, an election, the commit of the change, and the commit of an initial history
      that holds it need quorums of both systems. Entries before it need only the old system's. A
      read needs a set that intersects every election quorum of the old system AND every one of the
      new. (It is not enough to intersect every set that is a quorum of both: a replica that has not
      seen the change is elected by the old system alone.)
  R9  Once the change is known to be committed, only the new system's quorums are needed. A replica
      learns that from a leader that has committed it, and reports it in its promises: `knows`.

With REQUESTS, these two rules take the place of R7.
  R10 An established leader announces what its own disk stored. A follower commits that by itself
      if the two disks are a replication quorum.
  R11 A replica's request names the newest epoch that it has promised, and covers the reads that it
      has received by then. That epoch's leader answers at once if the two replicas are a set as in
      R7 and R8, by the quorums in force when it answers. Its answer is its commit index or its
      announced index, whichever is greater.

Invariants, asserted where they could break.
  I1  A replica never promises, or stores for, an epoch below one which it promised.
  I2  At most one value is committed in a slot, whichever leaders commit there.
  I3  What any older epoch committed is in the history of every leader.
  I4  A read is not answered with less than what was committed before it was asked for.
  I5  A confirmed read shows that no later leader had begun when it was asked for. (Stronger than
      I4, which holds as well if the set meets every replication quorum. Leases need I5.)

Reductions, none of which hides a bug.
  - Reads change nothing, so one at a time is enough. A read that is requested before a later leader
    began can break neither I4 nor I5, so only later reads are modelled. None may be confirmed.
  - A request is sent in the step in which its read arrives, because an earlier read demands less.
    It is sent only if the leader's commit index at that moment would be a wrong answer, or if a
    later leader has begun.
  - A history that no replica can adopt any more is cut down to what its leader has committed.
  - If replicas are interchangeable (ALIKE), they own their first epochs in the order of their ids.

Each broken variant is a macro, marked "broken" below, and the search finds each. (Quorums that do
not intersect, and a read barrier that misses an election quorum, are given as tables instead.)
*/

#ifndef N
#define N 3
#endif
#ifndef E
#define E 3
#endif
#ifndef K
#define K 2
#endif

/* Stages of an epoch. */
#define UNUSED   0
#define OVER     1  /* its owner never led, or no replica can accept its messages any more */
#define ASKING   2  /* its owner, a candidate, gathers promises */
#define SYNCING  3  /* its owner leads and is not established */
#define LEADING  4  /* its owner is established */
#define GONE     5  /* it had a leader, whose messages are still under way */

/* A log is a number: four bits an entry, the first one lowest. An entry is the epoch in which it
 * was proposed, plus CHANGES if it changes the quorums; no leader proposes a slot twice. */
#define CHANGES        8
#define ENTRY(l, i)    (((l) >> (4 * (i))) & 15)
#define PREFIX(l, n)   ((l) & ((1 << (4 * (n))) - 1))
#define LEN(l)         (((l) > 0) + ((l) > 15) + ((l) > 255))
#define OF(l, i, e)    ((ENTRY(l, i) & 7) == (e))
#define INITIAL(e)     (LEN(hist[e]) - OF(hist[e], 0, e) - OF(hist[e], 1, e) - OF(hist[e], 2, e))
#define CHANGE_AT(l)   (((l) & 8) -> 1 : (((l) & 128) -> 2 : (((l) & 2048) -> 3 : 0)))
#define LAST_EPOCH(l)  (((l) -> ENTRY(l, LEN(l) - 1) : 0) & 7)

#define EXTENDS(e, f)  (PREFIX(hist[e], com[f]) == PREFIX(hist[f], com[f]))

#ifdef UNOWNED            /* broken R1: two epochs have one number, and only that is compared */
#define NUM(e)         (((e) + 1) / 2)
#else
#define NUM(e)         (e)
#endif

#ifdef RANK_BY_LAST_ENTRY /* broken R3: histories compared by the epoch of the last entry */
#define RANK(r)        LAST_EPOCH(log[r])
#else
#define RANK(r)        cur[r]
#endif

byte owner[E + 1];        /* the replica that owns each epoch */

/* The durable state of each replica. */
byte prom[N];             /* the newest epoch promised */
byte cur[N];              /* the epoch of the last leader whose history it stored */
short log[N];
bit knows[N];             /* whether it knows that the change in its log is committed */
byte said[N];             /* for I1 only: the newest epoch that it ever claimed to have promised */
#ifdef EPOCH_BEFORE_HISTORY
bit half[N];
#endif

#ifdef DISK_LOST
bit lost;
#endif

/* For each epoch: its leader's memory, and what that leader has sent. */
byte stage[E + 1];
short hist[E + 1];        /* the best history promised so far, then the leader's */
byte com[E + 1];          /* how many entries its leader committed; kept after the leader is gone */
byte mask[E + 1];         /* the replicas that have promised */
byte best[E + 1];         /* the rank of the best history promised */
bit known[E + 1];         /* some promiser knows that the change is committed */
byte acked[(E + 1) * N];  /* 1 + how many entries a replica stored in this epoch; 0 for none */

byte i, j;                /* counters within a step, 0 between steps */

byte reader;              /* the epoch whose leader was asked for a read */
bit behind;               /* another leader had committed more than the read noted */
byte answers;             /* the replicas that have confirmed that epoch since the read */

#ifdef REQUESTS
byte announced[E + 1];    /* how many entries its leader has announced as stored on its own disk */
byte done;                /* for the checks: the most entries that any replica has committed */
byte begun;               /* ... and the newest epoch that had a leader */
byte wanted, newest;      /* those two when the read arrived; `answers` is the request's sender */
#endif

#define LEADS(f, e)    ((f) > (e) && stage[f] >= SYNCING)
#if E == 4
#define BEHIND(e)      (com[1] > com[e] || com[2] > com[e] || com[3] > com[e] || com[4] > com[e])
#define HAS_LATER(e)   (LEADS(2, e) || LEADS(3, e) || LEADS(4, e))
#elif E == 3
#define BEHIND(e)      (com[1] > com[e] || com[2] > com[e] || com[3] > com[e])
#define HAS_LATER(e)   (LEADS(2, e) || LEADS(3, e))
#else
#define BEHIND(e)      (com[1] > com[e] || com[2] > com[e])
#define HAS_LATER(e)   LEADS(2, e)
#endif

#define IN(table, m)   (((table) >> (m)) & 1)
#define HOLDS(e, n, r) ((acked[(e) * N + r] > (n)) << r)
#if N == 4
#define STORED(e, n)   (HOLDS(e, n, 0) | HOLDS(e, n, 1) | HOLDS(e, n, 2) | HOLDS(e, n, 3))
#define UNPROMISED(e)  (prom[0] <= e || prom[1] <= e || prom[2] <= e || prom[3] <= e)
#else
#define STORED(e, n)   (HOLDS(e, n, 0) | HOLDS(e, n, 1) | HOLDS(e, n, 2))
#define UNPROMISED(e)  (prom[0] <= e || prom[1] <= e || prom[2] <= e)
#endif

#ifdef CHANGE
#ifdef ONE_STEP           /* broken R8: the new quorums rule alone once the change is stored */
#define UNDER_WAY(e)   0
#else
#define UNDER_WAY(e)   (com[e] < CHANGE_AT(hist[e]) && !known[e])
#endif
#define IS_OLD(e, n)   (CHANGE_AT(hist[e]) == 0 || (n) < CHANGE_AT(hist[e]))
#define BY_ONE(e, n, m, old, new)  (IS_OLD(e, n) -> IN(old, m) : IN(new, m))
#define JOINTLY(e, n, m, old, new) \
    (IS_OLD(e, n) -> IN(old, m) : (IN(new, m) && (!UNDER_WAY(e) || IN(old, m))))
#ifdef SECOND             /* the second change in a history proves that the first is committed */
#define CHANGES_IN(l)  ((((l) & 8) > 0) + (((l) & 128) > 0) + (((l) & 2048) > 0))
#define BY(e, n, m, role) (CHANGES_IN(hist[e]) == 2 -> \
    (IN(role##_NEW, m) && IN(role##_NEXT, m)) : JOINTLY(e, n, m, role##_OLD, role##_NEW))
#ifdef TOO_EARLY          /* broken R8: ... but it is proposed before that */
#define MAY_CHANGE(e)  (CHANGES_IN(hist[e]) < 2)
#else
#define MAY_CHANGE(e)  (CHANGES_IN(hist[e]) < 2 && CHANGE_AT(hist[e]) <= com[e])
#endif
#else
#define BY(e, n, m, role) JOINTLY(e, n, m, role##_OLD, role##_NEW)
#define MAY_CHANGE(e)  (!CHANGE_AT(hist[e]))
#endif
#ifdef DUAL_OF_BOTH       /* broken R8: a read confirmed by a set that meets the quorums of both */
#define CONFIRMS(e, m) (UNDER_WAY(e) -> (IN(BARRIER_OLD, m) || IN(BARRIER_NEW, m)) : \
    BY(e, K, m, BARRIER))
#elif defined(NEW_CONFIRM)   /* ... by the new quorums alone */
#define CONFIRMS(e, m) BY_ONE(e, K, m, BARRIER_OLD, BARRIER_NEW)
#elif defined(OLD_CONFIRM)   /* ... by the old quorums alone */
#define CONFIRMS(e, m) (UNDER_WAY(e) -> IN(BARRIER_OLD, m) : BY(e, K, m, BARRIER))
#else
#define CONFIRMS(e, m) BY(e, K, m, BARRIER)
#endif
#ifdef NEW_ELECT          /* broken R8: an election needs only the new quorums */
#define ELECTS(e, m)         BY_ONE(e, K, m, ELECTION_OLD, ELECTION_NEW)
#elif defined(OWN_QUORUMS)   /* broken R8: by the candidate's own log, not by the best history */
#define ELECTS(e, m) \
    (CHANGE_AT(log[owner[e]]) -> BY(e, K, m, ELECTION) : IN(ELECTION_OLD, m))
#else
#define ELECTS(e, m)         BY(e, K, m, ELECTION)
#endif
#ifdef NEW_REPLICATE      /* broken R8: a commit needs only the new quorums */
#define REPLICATES(e, n, m)  BY_ONE(e, n, m, REPLICATION_OLD, REPLICATION_NEW)
#else
#define REPLICATES(e, n, m)  BY(e, n, m, REPLICATION)
#endif
#else
#define CONFIRMS(e, m)       IN(BARRIER_OLD, m)
#define ELECTS(e, m)         IN(ELECTION_OLD, m)
#define REPLICATES(e, n, m)  IN(REPLICATION_OLD, m)
#endif

#ifdef LONE_SYNC          /* broken R5: one acknowledgement establishes */
#define ESTABLISHES(e, m)    (m)
#else
#define ESTABLISHES(e, m)    REPLICATES(e, INITIAL(e), m)
#endif

#ifdef HOLDER_COUNTS      /* broken R6: any replica that holds an old entry counts for it */
#define IS_NEWS(e, r)  (stage[e] == GONE || acked[(e) * N + r] == 0)
#define FOLLOWS(e, r)  (LEN(log[r]) >= INITIAL(e) && PREFIX(hist[e], LEN(log[r])) == log[r])
#else
#define IS_NEWS(e, r)  true
#ifdef EPOCH_BEFORE_HISTORY
#define FOLLOWS(e, r)  (NUM(cur[r]) == NUM(e) && !half[r])
#else
#define FOLLOWS(e, r)  (NUM(cur[r]) == NUM(e))
#endif
#endif

#ifdef EARLY_ANSWERS      /* broken R7: answers count even if they were given before the read */
#define MAY_ASK(e)     true
#define NOTED_LESS(e)  BEHIND(e)
#else
#define NOTED_LESS(e)  behind
#ifdef READS_ONLY         /* not broken: I4 without I5 */
#define MAY_ASK(e)     BEHIND(e)
#else
#define MAY_ASK(e)     HAS_LATER(e)
#endif
#endif
#ifdef READS_ONLY
#define MAY_NOT(e)     NOTED_LESS(e)
#else
#define MAY_NOT(e)     HAS_LATER(e)
#endif

#ifdef NO_EPOCH           /* broken R11: a leader takes any request that reaches it */
#define NAMES(r, e)    true
#elif defined(OLD_EPOCH)  /* broken R11: it names the epoch adopted, though a later is promised */
#define NAMES(r, e)    (cur[r] == e)
#else
#define NAMES(r, e)    (prom[r] == e)
#endif
#ifdef LATER_READ         /* broken R11: it also covers a read that its sender gets afterwards */
#define JOINS(r)       IN(answers, r)
#elif defined(OTHERS_READ) /* broken R11: ... or a read of another replica */
#define JOINS(r)       (!IN(answers, r))
#endif
#if defined(JOINS) || defined(AS_CONTACT)
#define MAY_REQUEST(e) true
#else
#define MAY_REQUEST(e) (begun > e || done > com[e])
#endif
#ifdef UNANNOUNCED        /* broken R11: the answer is the leader's commit index */
#define COVERS(e, n)   (com[e] >= n)
#else
#define COVERS(e, n)   (com[e] >= n || announced[e] >= n)
#endif

#define KEEPS(n, holds)         assert((n) && (holds))  /* invariant n; the checker prints it */
#ifdef OUTCOME_ONLY       /* not broken: without I1, which fails before any entry is lost */
#define KEEPS_PROMISES(holds)  skip
#else
#define KEEPS_PROMISES(holds)  KEEPS(1, holds)
#endif

#ifdef GOAL               /* a state that should be reached: its "violation" shows that it is */
active proctype Goal() {
end:
    d_step { GOAL -> assert(false) }
}
#endif

/* The leader of an epoch is gone, with all it counted; what it sent may still arrive. */
inline leave(p) {
    if
    :: stage[p] == ASKING -> stage[p] = OVER; hist[p] = 0; mask[p] = 0; best[p] = 0; known[p] = 0
    :: stage[p] == SYNCING || stage[p] == LEADING ->
        stage[p] = GONE;
        for (i : 0 .. N - 1) { acked[p * N + i] = 0 };
        i = 0
    :: else
    fi;
    if
    :: reader == p -> reader = 0; answers = 0; behind = 0
#ifdef REQUESTS
        ; wanted = 0; newest = 0
#endif
    :: else
    fi
}

/* Promise the epoch e, which ends the replica's role as candidate or leader (R1, R2). */
inline promise() {
    KEEPS_PROMISES(NUM(said[r]) < NUM(e));
    if
    :: prom[r] && owner[prom[r]] == r -> leave(prom[r])
    :: else
    fi;
    prom[r] = e;
    said[r] = e;
#ifdef EPOCH_BEFORE_HISTORY
    half[r] = 0;
#endif
    for (j : 1 .. E) {
        if
        :: stage[j] == GONE && !UNPROMISED(j) ->
            stage[j] = OVER; hist[j] = PREFIX(hist[j], com[j]); known[j] = 0
        :: else
        fi
    };
    j = 0
}

/* The leader of e commits n entries. */
inline commit(n) {
    com[e] = n;
#ifdef REQUESTS
    done = (com[e] > done -> com[e] : done);
#endif
    for (j : 1 .. E) {
        if
        :: j != e ->
            i = (com[j] < com[e] -> com[j] : com[e]);
            KEEPS(2, PREFIX(hist[j], i) == PREFIX(hist[e], i));
            KEEPS(3, j < e || stage[j] < SYNCING || EXTENDS(j, e))
        :: else
        fi
    };
    i = 0;
    j = 0
}

inline acknowledge(n) {
    if
    :: stage[e] == SYNCING || stage[e] == LEADING -> acked[e * N + r] = (n) + 1
    :: else
    fi
}

#ifdef REPLACED           /* the last replica replaces the first, whose disk is lost by then */
#define LIVES provided (_pid > E || !prom[N - 1])
#else
#define LIVES
#endif

proctype Pair(byte r; byte e) LIVES {
end:
    do
    /* Elections (R1 to R3). */
    :: d_step { owner[e] == r && stage[e] == UNUSED && NUM(prom[r]) < NUM(e) ->
        promise();
        stage[e] = ASKING; mask[e] = 1 << r;
        hist[e] = log[r]; best[e] = RANK(r); known[e] = knows[r];
        printf("%d stands in epoch %d\n", r, e) }
    :: d_step { owner[e] != r && stage[e] == ASKING && NUM(prom[r]) < NUM(e) ->
        promise();
        mask[e] = mask[e] | (1 << r);
        known[e] = known[e] | knows[r];
#ifndef OWN_HISTORY       /* broken R3: a candidate leads with its own log */
        if
        :: NUM(RANK(r)) > NUM(best[e]) ||
           (NUM(RANK(r)) == NUM(best[e]) && LEN(log[r]) > LEN(hist[e])) ->
            hist[e] = log[r]; best[e] = RANK(r)
        :: else
        fi;
#endif
        printf("%d promises epoch %d to %d\n", r, e, owner[e]) }
    :: d_step { owner[e] != r && stage[e] != UNUSED && NUM(prom[r]) < NUM(e) ->
        promise();
        printf("%d promises epoch %d, not counted\n", r, e) }
    :: d_step { owner[e] == r && stage[e] == ASKING && ELECTS(e, mask[e]) ->
        stage[e] = SYNCING; mask[e] = 0; best[e] = 0;
#ifdef REQUESTS
        begun = (e > begun -> e : begun);
#endif
        for (j : 1 .. e - 1) {
            KEEPS(3, EXTENDS(e, j))
        };
        j = 0;
        printf("%d leads epoch %d with %x\n", r, e, hist[e]) }

    /* Synchronisation (R4, R5). */
    :: d_step { stage[e] >= SYNCING && NUM(prom[r]) == NUM(e) && NUM(cur[r]) < NUM(e) &&
        IS_NEWS(e, r) ->
        KEEPS_PROMISES(NUM(said[r]) <= NUM(e));
#ifdef EPOCH_BEFORE_HISTORY /* broken R4: the epoch is durable, and then the history */
        half[r] = 1;
#else
        log[r] = PREFIX(hist[e], INITIAL(e));
        acknowledge(INITIAL(e));
#endif
#ifndef HOLDER_COUNTS
        cur[r] = e;
#endif
        printf("%d stores the history of epoch %d: %x\n", r, e, PREFIX(hist[e], INITIAL(e))) }
#ifdef EPOCH_BEFORE_HISTORY
    :: d_step { stage[e] >= SYNCING && prom[r] == e && cur[r] == e && half[r] ->
        half[r] = 0; log[r] = PREFIX(hist[e], INITIAL(e)); acknowledge(INITIAL(e)) }
#endif
    :: d_step { owner[e] == r && stage[e] == SYNCING &&
        ESTABLISHES(e, STORED(e, INITIAL(e))) ->
        stage[e] = LEADING;
        commit(INITIAL(e));
        printf("%d is established in epoch %d\n", r, e) }

    /* Broadcast (R4, R6). */
    :: d_step { owner[e] == r && stage[e] == LEADING && LEN(hist[e]) < K ->
        hist[e] = hist[e] | (e << (4 * LEN(hist[e])));
        printf("%d proposes in epoch %d: %x\n", r, e, hist[e]) }
    :: d_step { stage[e] >= SYNCING && NUM(prom[r]) == NUM(e) && LEN(log[r]) < LEN(hist[e]) &&
        FOLLOWS(e, r) ->
        KEEPS_PROMISES(NUM(said[r]) <= NUM(e));
        log[r] = log[r] | (ENTRY(hist[e], LEN(log[r])) << (4 * LEN(log[r])));
        cur[r] = e;
        acknowledge(LEN(log[r]));
        printf("%d stores of epoch %d: %x\n", r, e, log[r]) }
    :: d_step { owner[e] == r && stage[e] == LEADING && com[e] < LEN(hist[e]) &&
        REPLICATES(e, com[e] + 1, STORED(e, com[e] + 1)) ->
        commit(com[e] + 1);
        printf("%d commits %d entries in epoch %d\n", r, com[e], e) }

#ifdef REQUESTS
    /* Followers that commit (R10), and requests in place of a heartbeat (R11). */
    :: d_step { owner[e] == r && stage[e] == LEADING && cur[r] == e && LEN(log[r]) > com[e] &&
        LEN(log[r]) > announced[e] ->
        announced[e] = LEN(log[r]);
        printf("%d announces %d entries in epoch %d\n", r, announced[e], e) }
    :: d_step { owner[e] != r && prom[r] == e && cur[r] == e && LEN(log[r]) > com[e] &&
        LEN(log[r]) <= announced[e] && REPLICATES(e, LEN(log[r]), (1 << r | 1 << owner[e])) ->
        done = (LEN(log[r]) > done -> LEN(log[r]) : done);
        knows[r] = (CHANGE_AT(log[r]) > 0);
        printf("%d commits %d entries by itself in epoch %d\n", r, LEN(log[r]), e) }
    :: d_step { reader == 0 && stage[e] >= ASKING && stage[e] != GONE && NAMES(r, e) &&
        MAY_REQUEST(e) ->
        reader = e; answers = 1 << r; wanted = done; newest = begun;
        printf("%d sends a request to the leader of epoch %d\n", r, e) }
#ifdef JOINS
    :: d_step { reader == e && JOINS(r) ->
        wanted = done; newest = begun;
        printf("a read arrives at %d, and relies on that request\n", r) }
#endif
    :: d_step { owner[e] == r && reader == e && stage[e] == LEADING &&
        CONFIRMS(e, (answers | 1 << r)) ->
        printf("the request is confirmed in epoch %d\n", e);
        KEEPS(4, COVERS(e, wanted));
#ifdef AS_CONTACT         /* broken R11: for leases, the leader assumes that it is still alone */
        KEEPS(5, begun <= e);
#endif
#ifndef READS_ONLY
        KEEPS(5, newest <= e)
#endif
    }
#else
    /* Reads (R7). Only reads that must not be confirmed are requested (I4, I5). */
    :: d_step { owner[e] == r && stage[e] == LEADING && reader == 0 && MAY_ASK(e) ->
        reader = e; behind = BEHIND(e);
        printf("a read in epoch %d notes %d entries\n", e, com[e]) }
    :: d_step { reader == e && prom[r] == e && !IN(answers, r) ->
        answers = answers | (1 << r);
        printf("%d answers that epoch %d is the newest it promised\n", r, e) }
    :: d_step { owner[e] == r && reader == e && MAY_NOT(e) && CONFIRMS(e, answers) ->
        printf("the read in epoch %d is confirmed\n", e);
        KEEPS(4, !NOTED_LESS(e));
        KEEPS(5, !HAS_LATER(e)) }
#endif

#ifdef CHANGE
    /* The change of quorums (R8, R9). */
    :: d_step { owner[e] == r && stage[e] == LEADING && LEN(hist[e]) < K && MAY_CHANGE(e) ->
        hist[e] = hist[e] | ((e | CHANGES) << (4 * LEN(hist[e])));
        printf("%d proposes the change in epoch %d: %x\n", r, e, hist[e]) }
    :: d_step { stage[e] >= LEADING && prom[r] == e && cur[r] == e && !knows[r] &&
        CHANGE_AT(log[r]) && CHANGE_AT(log[r]) <= com[e] ->
        knows[r] = 1;
        printf("%d learns in epoch %d that the change is committed\n", r, e) }
#endif

    /* Crashes. */
    :: d_step { owner[e] == r && prom[r] == e && stage[e] >= ASKING && stage[e] != GONE ->
        leave(e);
        printf("%d crashes as the owner of epoch %d\n", r, e) }
#ifdef DISK_LOST          /* broken R2: a lost disk comes back empty, and still counts in quorums */
    :: d_step { owner[e] == r && !lost && prom[r] ->
        lost = 1;
        if
        :: owner[prom[r]] == r -> leave(prom[r])
        :: else
        fi;
        prom[r] = 0; cur[r] = 0; log[r] = 0; knows[r] = 0; said[r] = 0;
        printf("%d loses its disk\n", r) }
#endif
#ifdef PROMISE_FORGOTTEN  /* broken R2: a promise is kept in memory only */
    :: d_step { owner[e] != r && prom[r] == e && cur[r] < e -> prom[r] = cur[r] }
#endif
    od
}

init {
    d_step { owner[0] = N }
    atomic {
#ifdef ALIKE
        owner[1] = 0;
#elif defined(FIRST_OWNER) /* a part of a long search */
        owner[1] = FIRST_OWNER;
#else
        select(i : 0 .. N - 1); owner[1] = i;
#endif
        for (j : 2 .. E) {
#ifdef ALIKE
            select(i : 0 .. (j < N -> j : N) - 1);
#else
            select(i : 0 .. N - 1);
#endif
            owner[j] = i
        }
        for (i : 0 .. N - 1) { for (j : 1 .. E) { run Pair(i, j) } };
        i = 0;
        j = 0
    }
}

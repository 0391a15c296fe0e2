/* The fast path: voters append without the leader, within windows that the leader opens and closes.

What is modelled. N replicas, E epochs, W windows in an epoch, logs of at most K entries. The
underlying log is that of `broadcast.pml`, whose rules hold here too. Epoch 1 begins with all
replicas in it, and with empty logs. Every pair of replica and epoch is a process without a state of
its own: the branches of `Pair` are all that can happen. Each is one atomic step, so its writes are
durable before any other replica learns of them. A message may be late, lost, duplicated or out of
order, and can arrive at any time after it was sent.

The model allows more than the code: a leader may act before it is established, and a voter may vote
for any entry. So an invariant that holds here also holds for the code's stricter rules.

A log is *settled* up to some index, and the entries after that are votes. An entry's chain covers
all entries before it, so two votes are equal only if the logs are equal up to there. A log is
therefore a number here too.

Rules.
  V1  Opening. In a window only voters append. A voter joins it with a log that ends where the
      leader's ended while the window was open, or goes on from there with votes of this window.
  V2  Voting. A voter that has promised and adopted the epoch appends any entry to its log, and
      sends that vote. It never takes the vote back within the window.
  V3  Deciding. A fast quorum of equal votes of one window decides an entry. A voter with a vote at
      that index settles the entry, replaces its vote if that differs, and keeps voting. The leader
      does the same.
  V4  Taking. An entry from the leader that is not a voter's first vote replaces all its votes. A
      voter that has no votes left after an entry from the leader votes again only if V1 lets it
      join again.
  V5  Closing. The leader asks for final words. A voter that has answered neither joins nor votes
      again. An entry that a fast quorum may have decided, judging by those words, is forced: the
      leader appends it. If an entry that no word names may be decided, or two entries may be, the
      leader waits for more words. Then it proposes as usual.
  V6  Electing. A promise also reports the votes. The candidate extends the best settled history by
      the entries that the same promises force. These keep the epoch of that history, and do not get
      the candidate's.
  V7  Reading (with REQUESTS). A request of a replica that has promised no later epoch is answered
      if that replica and the leader meet every election quorum, and no window is open. Replica 0
      leads in epoch 1, and gets the requests.

Invariants.
  I1  At most one entry is decided in a slot, by a replication quorum that has settled it or by a
      fast quorum. All decided entries are part of one history.
  I2  What any older epoch decided is in the history of every leader.
  I3  What is decided when the leader closes a window is in its log from then on. So a read that it
      confirms after that misses nothing.
  I4  A leader that answers a request has all that was decided when the request was sent.
*/

#ifndef N
#define N 3
#endif
#ifndef E
#define E 2
#endif
#ifndef K
#define K 1
#endif
#ifndef W
#define W 1
#endif
#ifndef FAST_EPOCHS       /* only these have windows */
#define FAST_EPOCHS 1
#endif

/* An entry is its epoch and one of two batches, in four bits. A log has its first entry lowest. */
#define PREFIX(l, n)   ((l) & ((1 << (4 * (n))) - 1))
#define LEN(l)         (((l) > 0) + ((l) > 15) + ((l) > 255))
#define MADE(e, b)     ((e) << 2 | (b))
#define AND(l, x)      ((l) | (x) << (4 * LEN(l)))
#define HAS(l, p)      (PREFIX(l, LEN(p)) == (p))

#define IN(table, m)   (((table) >> (m)) & 1)
#define ALL            ((1 << N) - 1)
#define KEEPS(n, holds)         assert((n) && (holds))  /* invariant n; the checker prints it */

/* The durable state of each replica. */
byte prom[N];
byte cur[N];
short log[N];
byte settled[N];          /* how many of its entries are settled; the others are votes */
byte window[N];           /* the window that it voted in last */
bit votes[N];             /* whether it is still in that window */

/* The state of each epoch. */
bit leads[E + 1];
short hist[E + 1];        /* its leader's log */
byte initial[E + 1];      /* the length of that log when the epoch began */
byte opened[E + 1];       /* windows so far */
bit is_open[E + 1];       /* whether the last of those windows is open */
byte promisers[E + 1];
#if E > 2                 /* the state that each promise reported; with E = 2 it has not changed */
byte told_cur[(E + 1) * N];
short told_log[(E + 1) * N];
byte told_settled[(E + 1) * N];
#define TOLD(of, e, r) told_##of[(e) * N + r]
#else
#define TOLD(of, e, r) of[r]
#endif
byte stored[(E + 1) * N]; /* 1 + how many entries of this epoch's history a replica has settled */

/* The state of each window. */
#define WIN(e, w)      (((e) - 1) * W + (w))
byte first[E * W + 1];    /* how long the leader's log was when it opened the window */
byte last[E * W + 1];     /* ... and is, or was when it closed it */
byte finals[E * W + 1];   /* the replicas that have given a final word, and so vote there no more */
short cast[(E * W + 1) * N];    /* the log of a replica as of its last vote there */
#define CAST(e, w, r)  cast[WIN(e, w) * N + (r)]

bit used;                 /* whether batch 1 was used; until then batch 2 would be symmetric */
short fixed;              /* the longest log that is decided */
byte by;                  /* ... and in which epoch it was */
byte i, j, m, k, b1, b2, seen;  /* within a step, 0 between steps */
short path;
#ifdef REQUESTS
byte pair;                /* the mask of the leader and the sender of a request */
short wanted;             /* what was decided by then */
#endif

#define IS_OVER(e)     (prom[0] > e && prom[1] > e && prom[N - 2] > e && prom[N - 1] > e)
#define IS_ALONE(e)    (prom[0] <= e && prom[1] <= e && prom[N - 2] <= e && prom[N - 1] <= e)

#define IS_FINAL(r)    IN(finals[WIN(e, opened[e])], r)

inline decide(e, l) {
    KEEPS(1, HAS(l, fixed) || HAS(fixed, l));
    if
    :: LEN(l) > LEN(fixed) -> fixed = l; by = e
    :: else
    fi;
    for (j : (e) + 1 .. E) {
        KEEPS(2, !leads[j] || !hist[j] || HAS(hist[j], l))
    };
    j = 0
}

/* A replica has settled one more entry of its epoch's history. */
inline acknowledge(e, r) {
    stored[(e) * N + r] = settled[r] + 1;
    for (i : 0 .. N - 1) { m = m | ((stored[(e) * N + i] > settled[r]) << i) };
    i = 0;
    if
    :: settled[r] && IN(REPLICATION, m) -> decide(e, PREFIX(log[r], settled[r]))
    :: else
    fi;
    m = 0
}

/* Set m to the replicas whose votes in window w of epoch e include the log l. */
inline agree(e, w, l) {
    for (i : 0 .. N - 1) {
#ifdef BATCH_ALONE        /* broken V3: equal batches count, whatever is before them */
        m = m | ((LEN(CAST(e, w, i)) >= LEN(l) &&
            CAST(e, w, i) >> (4 * (LEN(l) - 1)) == (l) >> (4 * (LEN(l) - 1))) << i)
#elif defined(ACROSS_WINDOWS) /* broken V3: votes of all windows count together */
        m = m | (((HAS(CAST(e, 1, i), l) || HAS(CAST(e, W, i), l))) << i)
#else
        m = m | (HAS(CAST(e, w, i), l) << i)
#endif
    };
    i = 0
}

/* Reset the state of each epoch in which no replica can act any more, to save states. */
inline forget() {
    for (j : 1 .. E) {
        if
        :: prom[0] > j && prom[1] > j && prom[N - 2] > j && prom[N - 1] > j ->
            for (i : 0 .. N - 1) {
                stored[j * N + i] = 0;
#if E > 2
                TOLD(cur, j, i) = 0; TOLD(log, j, i) = 0; TOLD(settled, j, i) = 0;
#endif
                for (k : 1 .. W) { CAST(j, k, i) = 0 }
            };
            for (k : WIN(j, 1) .. WIN(j, W)) { first[k] = 0; last[k] = 0; finals[k] = 0 };
            hist[j] = 0; initial[j] = 0; opened[j] = 0; is_open[j] = 0; promisers[j] = 0;
            leads[j] = 1
        :: else
        fi
    };
    i = 0; j = 0; k = 0
}

/* Extend `path` by the entries that may be decided after it. b1 and b2 are the replicas that have
 * voted for each batch, and `seen` those whose vote in this slot is final. All other replicas may
 * have voted for anything, or may still do so. */
#ifdef SILENT_IS_NO       /* broken V5, V6: a silent replica counts as one that did not vote */
#define MAY(m)         IN(FAST, m)
#else
#define MAY(m)         IN(FAST, (m) | (ALL & ~seen))
#endif
#ifdef ONE_VOTE_IS_ALL    /* broken V5: a replica with a vote in another log counts as final */
#define IS_CAST_AFTER(p) (LEN(CAST(e, opened[e], i)) > LEN(p) || !HAS(p, CAST(e, opened[e], i)))
#else
#define IS_CAST_AFTER(p) (LEN(CAST(e, opened[e], i)) > LEN(p) && HAS(CAST(e, opened[e], i), p))
#endif
#define IS_FORCED      (!MAY(0) && (MAY(b1) || MAY(b2)) && !(MAY(b1) && MAY(b2)))
#define IS_OPEN        (MAY(0) || (MAY(b1) && MAY(b2)))

inline settle(e) {         /* uses all messages; a leader that got fewer would force more */
    path = hist[e];
    do
    :: LEN(path) < K ->
        b1 = 0; b2 = 0; seen = 0;
        for (i : 0 .. N - 1) {
            seen = seen | ((IS_FINAL(i) || IS_CAST_AFTER(path)) << i);
#ifdef LEARNED_IS_NONE    /* broken V5: a replica no longer reports a vote that it has settled */
            if
            :: settled[i] > LEN(path) -> skip
            :: else ->
#endif
            b1 = b1 | (HAS(CAST(e, opened[e], i), AND(path, MADE(e, 1))) << i);
            b2 = b2 | (HAS(CAST(e, opened[e], i), AND(path, MADE(e, 2))) << i)
#ifdef LEARNED_IS_NONE
            fi
#endif
        };
        if
        :: IS_FORCED -> path = AND(path, MADE(e, (MAY(b1) -> 1 : 2)))
        :: else -> break
        fi
    :: else -> break
    od;
    i = 0
}

#ifdef LATE_PROMISE       /* broken V6: a promise after the history is chosen adds only votes */
#define IS_EARLY       (i < N - 1 || !IN(ELECTION, promisers[e] & ~(1 << (N - 1))))
#define TELLS          (IS_EARLY || TOLD(settled, e, i) <= LEN(path))
#else
#define IS_EARLY       true
#define TELLS          true
#endif

#ifdef PICKS_ONE          /* broken V6: of two entries that may be decided, one is chosen */
#define IS_TAKEN       (!MAY(0) && (MAY(b1) || MAY(b2)))
#else
#define IS_TAKEN       IS_FORCED
#endif

inline elect(e) {
    for (i : 0 .. N - 1) {      /* k: the best epoch; m: how much of its history is settled */
        if
        :: IN(promisers[e], i) && IS_EARLY && TOLD(cur, e, i) > k ->
            k = TOLD(cur, e, i); m = 0; path = 0
        :: else
        fi;
        if
        :: IN(promisers[e], i) && IS_EARLY && TOLD(cur, e, i) == k && TOLD(settled, e, i) > m ->
            m = TOLD(settled, e, i); path = PREFIX(TOLD(log, e, i), m)
        :: else
        fi
    };
    m = 0; seen = promisers[e];
    do
    :: LEN(path) < K ->
        b1 = 0; b2 = 0;
        for (i : 0 .. N - 1) {
            if
#ifdef VOTES_IGNORED      /* broken V6 */
            :: false ->
#else
            :: IN(seen, i) && TELLS && TOLD(cur, e, i) == k ->
#endif
                b1 = b1 | (HAS(TOLD(log, e, i), AND(path, MADE(k, 1))) << i);
                b2 = b2 | (HAS(TOLD(log, e, i), AND(path, MADE(k, 2))) << i)
            :: else
            fi
        };
        if
#ifdef RELABELLED         /* broken V6: what is forced gets the new epoch */
        :: IS_TAKEN -> path = AND(path, MADE(e, (MAY(b1) -> 1 : 2))); break
#else
        :: IS_TAKEN -> path = AND(path, MADE(k, (MAY(b1) -> 1 : 2)))
#endif
        :: else -> break
        fi
    :: else -> break
    od;
    i = 0; k = 0
}

#ifdef VOTE_AFTER_PROMISE /* broken V2 */
#define MAY_VOTE       (cur[r] == e)
#else
#define MAY_VOTE       (cur[r] == e && prom[r] == e)
#endif
#ifdef JOINS_ANYWHERE     /* broken V1, V4: wherever its log ends */
#define FITS(n)        ((n) >= first[WIN(e, opened[e])])
#else
#define FITS(n)        ((n) >= first[WIN(e, opened[e])] && (n) <= last[WIN(e, opened[e])])
#endif
#define IS_IN_WINDOW   (opened[e] && !IS_FINAL(r) && \
    (window[r] == opened[e] && votes[r] || \
     FITS(settled[r]) && HAS(hist[e], PREFIX(log[r], settled[r]))))

inline vote(b) {
    if
    :: window[r] != opened[e] -> log[r] = PREFIX(log[r], settled[r]); window[r] = opened[e]
    :: else
    fi;
    used = 1;
    votes[r] = 1;
    log[r] = AND(log[r], MADE(e, b));
    CAST(e, window[r], r) = log[r];
    printf("%d votes in epoch %d: %x\n", r, e, log[r]);
    agree(e, window[r], log[r]);
    if
    :: IN(FAST, m) -> m = 0; decide(e, log[r])
    :: else -> m = 0
    fi
}

#ifdef APPENDS_EARLY      /* broken: a replica appends entries of an epoch before adopting it */
#define HAS_HISTORY    HAS(hist[e], PREFIX(log[r], settled[r]))
#else
#define HAS_HISTORY    (cur[r] == e)
#endif

proctype Pair(byte r; byte e) {
end:
    do
    /* The log without the fast path: promising, adopting, taking what the leader has. */
    :: d_step { !leads[e] && prom[r] < e ->
        prom[r] = e;
        promisers[e] = promisers[e] | (1 << r);
#if E > 2
        TOLD(cur, e, r) = cur[r]; TOLD(log, e, r) = log[r]; TOLD(settled, e, r) = settled[r];
#endif
        printf("%d promises epoch %d, with %x of epoch %d, %d settled\n", r, e, log[r], cur[r],
            settled[r]);
        forget() }
    :: d_step { leads[e] && prom[r] <= e && cur[r] < e ->
        prom[r] = e; cur[r] = e;
        settled[r] = initial[e]; log[r] = PREFIX(hist[e], initial[e]);
        window[r] = 0; votes[r] = 0;
        acknowledge(e, r);
        printf("%d adopts epoch %d with %x\n", r, e, log[r]);
        forget() }
    :: d_step { leads[e] && prom[r] == e && HAS_HISTORY && settled[r] < LEN(hist[e]) ->
        settled[r] = settled[r] + 1;
        if
        :: HAS(log[r], PREFIX(hist[e], settled[r])) -> skip
        :: else -> log[r] = PREFIX(hist[e], settled[r])
        fi;
        votes[r] = votes[r] && settled[r] < LEN(log[r]);
        acknowledge(e, r);
        printf("%d takes from the leader of epoch %d: %x\n", r, e, log[r]) }

    /* The fast path (V1 to V5). */
    :: d_step { MAY_VOTE && IS_IN_WINDOW && LEN(log[r]) < K -> vote(1) }
    :: d_step { MAY_VOTE && IS_IN_WINDOW && LEN(log[r]) < K && used -> vote(2) }
    :: d_step { prom[r] == e && cur[r] == e && settled[r] < LEN(log[r]) ->
        for (k : 1 .. 2) {
            agree(e, window[r], AND(PREFIX(log[r], settled[r]), MADE(e, k)));
            if
            :: IN(FAST, m) && !path -> path = AND(PREFIX(log[r], settled[r]), MADE(e, k))
            :: else
            fi;
            m = 0
        };
        k = 0;
        if
        :: path ->
            settled[r] = settled[r] + 1;
            log[r] = (HAS(log[r], path) -> log[r] : path);
            printf("%d settles by votes %x in epoch %d\n", r, path, e);
            acknowledge(e, r)
        :: else
        fi;
        path = 0 }
    :: d_step { is_open[e] && prom[r] == e && cur[r] == e && !IS_FINAL(r) ->
        finals[WIN(e, opened[e])] = finals[WIN(e, opened[e])] | (1 << r);
        printf("%d gives its final word on window %d of epoch %d\n", r, opened[e], e) }
#ifdef ANSWERS_LATER      /* broken V5: a replica in a later epoch answers that it has no votes */
    :: d_step { is_open[e] && cur[r] > e && !IS_FINAL(r) ->
        CAST(e, opened[e], r) = 0;
        finals[WIN(e, opened[e])] = finals[WIN(e, opened[e])] | (1 << r) }
#endif
#ifdef REQUESTS           /* only a request for more than the leader has can get a wrong answer */
    :: d_step { e == 1 && !pair && prom[0] == e && prom[r] == e && !HAS(hist[e], fixed) ->
        pair = 1 | 1 << r; wanted = fixed;
        printf("%d sends a request when %x is decided\n", r, fixed) }
#endif

#ifdef VOTES_FORGOTTEN    /* broken V2 */
    :: d_step { settled[r] < LEN(log[r]) && cur[r] == e -> log[r] = PREFIX(log[r], settled[r]);
        printf("%d crashes and forgets its votes\n", r) }
#endif
    od
}

#ifdef PROPOSES_WHILE_OPEN /* broken V1 */
#define MAY_PROPOSE    true
#else
#define MAY_PROPOSE    !is_open[e]
#endif

#ifdef ANSWERS_WHILE_OPEN /* broken V7 */
#define MAY_ANSWER     true
#else
#define MAY_ANSWER     !is_open[e]
#endif

proctype Leader(byte e) {
end:
    do
    :: d_step { !leads[e] && IN(ELECTION, promisers[e]) ->
        elect(e);
        if
        :: IS_OPEN && LEN(path) < K -> skip      /* more promises are needed */
        :: else ->
            leads[e] = 1; hist[e] = path; initial[e] = LEN(path);
            KEEPS(2, HAS(path, fixed) || by > e);
            printf("epoch %d is led with %x\n", e, path)
        fi;
        path = 0; b1 = 0; b2 = 0; seen = 0 }
    :: d_step { leads[e] && MAY_PROPOSE && LEN(hist[e]) < K ->
        hist[e] = AND(hist[e], MADE(e, 1)); used = 1;
        printf("the leader of epoch %d proposes: %x\n", e, hist[e]) }
    :: d_step { leads[e] && MAY_PROPOSE && LEN(hist[e]) < K && used ->
        hist[e] = AND(hist[e], MADE(e, 2));
        printf("the leader of epoch %d proposes: %x\n", e, hist[e]) }
    :: d_step { leads[e] && !is_open[e] && opened[e] < W && e <= FAST_EPOCHS &&
        LEN(hist[e]) < K && !IS_OVER(e) ->
        opened[e] = opened[e] + 1; is_open[e] = 1;
        first[WIN(e, opened[e])] = LEN(hist[e]); last[WIN(e, opened[e])] = LEN(hist[e]);
        printf("the leader of epoch %d opens window %d\n", e, opened[e]) }
    :: d_step { is_open[e] && LEN(hist[e]) < K ->
        for (j : 1 .. 2) {
            agree(e, opened[e], AND(hist[e], MADE(e, j)));
            if
            :: IN(FAST, m) && !path -> path = AND(hist[e], MADE(e, j))
            :: else
            fi;
            m = 0
        };
        j = 0;
        if
        :: path -> hist[e] = path; last[WIN(e, opened[e])] = LEN(path);
            printf("the leader of epoch %d learns %x\n", e, path)
        :: else
        fi;
        path = 0 }
    :: d_step { is_open[e] ->
        settle(e);
        if
        :: IS_OPEN && LEN(path) < K -> skip      /* more words are needed */
        :: else ->
            is_open[e] = 0; hist[e] = path;
            KEEPS(3, HAS(path, fixed) || by > e);
            printf("the leader of epoch %d closes window %d with %x\n", e, opened[e], path)
        fi;
        path = 0; b1 = 0; b2 = 0; seen = 0 }
#ifdef READS_WHILE_OPEN   /* broken V5: a read is confirmed without closing the window */
    :: d_step { is_open[e] && IS_ALONE(e) -> KEEPS(3, HAS(hist[e], fixed)) }
#endif
#ifdef REQUESTS
    :: d_step { e == 1 && pair && prom[0] == e && MAY_ANSWER && !IN(ELECTION, ALL & ~pair) ->
        KEEPS(4, HAS(hist[e], wanted)) }
#endif
    od
}

init {
    atomic {
        for (i : 0 .. N - 1) { prom[i] = 1; cur[i] = 1 };
        leads[1] = 1;
        for (j : 1 .. E) {
            for (i : 0 .. N - 1) { run Pair(i, j) };
            run Leader(j)
        };
        i = 0;
        j = 0
    }
}

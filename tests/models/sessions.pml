/* Sessions: a leader must not expire a session that its client still trusts. The rules are those of
coord/core/replica/session_expiry.py, which also covers the drift of clocks.

What is modelled. One session, one replica, and the one leader whose decision is checked. Time passes
in whole units, at the same rate for all. Other replicas are left out because their claims can only
delay an expiry; so what holds for this replica holds for each.
  - The replica applies entries arbitrarily late, and never the expiry.
  - A report or an echo takes up to DELAY units, or is lost. One of them is on its way at a time.
  - A paused process takes no step while time passes. A replica cuts connections before its next one.
  - The client shakes hands with the replica once. It then pings and reads, or falls silent.
  - MOVES     A handshake that the client has abandoned at another replica commits at any time. A bar
              and an upgrade are attachments of the same kind.
  - TIMEOUTS  Handshakes ask for different timeouts.
  - WRITES    The client writes. The write commits and is answered arbitrarily late, without a lease.
              A sync behaves alike.
  - LEADERS   The leader has a predecessor and a successor. A deposed leader echoes for L more. It may
              decide at any later time, and its expiry takes effect.
  - BEGINS    The client's handshake begins the session, in the leader's own epoch.
  - RESTARTS  The replica's link is replaced, or the replica restarts.

What is assumed. A replica reports at least once in L before it forwards a write, and the write does
not overtake that report (OVERTAKES shows the need). All replicas have the same L.

What is left out. Invariant 29 of the simulation checks the real code under most of these.
  - That sessions do end. The simulation's liveness run checks that.
  - Changes of members and quorums, and replaced disks. Here the leader knows exactly until when no
    successor existed; the code derives that time from its quorums.
  - A time in which the leader has no quorum. Here it never forgets a claim within its epoch.
  - Snapshots, a state that is reloaded, and a restart that sets the applied index back.
  - The fast path, and any other way in which a replica gets ahead of its leader.
  - Replicas of different releases.
  - The drift of clocks, a clock that stands still, and a process that is paused between reading its
    clock and reading its sockets.
  - Closing, release_on_crash, local and read-only sessions, reservations, and restores.
  - What only delays an expiry: rule 11, and listings beyond rule 2. The code also lists its
    connections when it regains its leader on the same link, and repeats unechoed sessions to a new
    leader.

The invariant. The expiry may take effect at any time after the leader's decision. So
  I1  the client holds no promise when the leader decides, and gets none afterwards.

Each other macro leaves out a rule, or a part of one. HOMES stands for the leader of release 0.7,
which trusted only the one replica that had last reported the session with its newest attachment
applied.
*/

#define L 1
#define SHORT (T - 1)
#define UP(age, most) age = (age < (most) -> age + 1 : age)
#define MAX(one, other) (one > other -> one : other)
#define KEEPS(n, holds) assert((n) && (holds))  /* invariant n; the checker prints it */

/* The client */
byte promise;       /* how long the client still trusts its session */

/* The replica */
#define CLOSED 0
#define GREETING 1
#define OPEN 2
#define NO_LEASE_LONG (T + L)
byte connection, told, silent, applied;
byte own;           /* the index of its ATTACH, once that is committed */
bit has_asked, is_listed;
byte echoed = NO_LEASE_LONG;  /* the age of its newest echoed report */
byte follows;

/* The message on its way */
#define REPORT 1
#define ECHO 2
byte message, age, index, gap;
bit lists, covers;  /* covers: it was sent after the client was last heard */

/* The write */
#define BEHIND_REPORT 1
#define FORWARDED 2
#define COMMITTED 3
byte write, write_age;
byte fresh = L + 1; /* the age of the newest report that has arrived */

/* The log, and who leads */
#define PREDECESSOR 0
#define LEADER 1
#define SUCCESSOR 2
byte committed, leads;
byte granted = T;   /* the session's timeout */
byte led;           /* for how long the newest leader has led */
bit has_moved;

/* The leader */
#define GRACE (T + 2 * L)
#define LACKING_MAX (2 * T + 2 * L)
byte begun, attached, heard;
byte quiet = T;     /* for how long the replica has reported without the session */
byte unlisted = T;  /* the age of the last report that arrived with the session */
byte received = GRACE, reported_index;
bit is_gone = 1, is_link_replaced, has_decided;

#ifdef NO_CONTACT
#define COUNTS (leads == LEADER || leads == SUCCESSOR && led <= 2 * L)
#define LED_MAX (2 * L + 1)
#else
#define LED_MAX (L + 1)
#define COUNTS (leads == LEADER)                                                       /* rule 8 */
#endif

#ifdef NO_LEASE_TO_WAIT
#define SILENCE granted
#else
#define SILENCE (granted + L)                                                          /* rule 5 */
#endif

#ifdef NO_LACKING
#define LACKS false
#else
#define LACKS (reported_index < committed && attached < 2 * granted + 2 * L)           /* rule 6 */
#endif

#ifdef BEGINS
bit has_reported;
#define HAS_WAITED (own > 0)
#define MAY_ATTACH has_reported  /* the ATTACH is a write */
#define MAY_MOVE (own > 0)
#else
#define MAY_ATTACH true
#define MAY_MOVE true
#endif

#ifdef SHORT_GRACE
#define HAS_WAITED (begun >= granted + L)
#elif !defined(BEGINS)
#define HAS_WAITED (begun >= granted + 2 * L)                                          /* rule 7 */
#endif

#define IS_DECIDING (leads != PREDECESSOR && !has_decided)
#define CLAIMS (quiet < granted || LACKS)

#ifdef HOMES
#define NOWHERE 0
#define HERE 1
#define ELSEWHERE 2
#define HEARD_MAX LACKING_MAX
byte home, needed;
#define IS_CURRENT (reported_index >= needed)
#define OVERDUE ( \
  home == HERE && (is_gone || quiet >= granted && heard >= granted) || \
  home == ELSEWHERE && heard >= granted || \
  home == NOWHERE && heard >= granted + 2 * L && \
    (IS_CURRENT || received >= granted + 2 * L || heard >= 2 * granted + 2 * L))
#else
#define HEARD_MAX T
#define OVERDUE (HAS_WAITED && heard >= granted && (is_gone || !CLAIMS))
#endif

#ifdef NO_LEASE
#define MAY_ANSWER true
#else
#define MAY_ANSWER (echoed <= L)                                                       /* rule 1 */
#endif

#ifdef NO_HANDSHAKE_CUT
#define WAITS_FOR_EVER (connection == GREETING)
#elif defined(NO_SILENCE_CUT)
#define WAITS_FOR_EVER (connection == OPEN)
#else
#define WAITS_FOR_EVER false
#endif

inline drop_message() { message = 0; age = 0; index = 0; gap = 0; lists = 0; covers = 0 }
inline drop_write() { write = 0; write_age = 0 }
inline cut() { connection = CLOSED; silent = 0; told = 0; drop_write() }
inline hear() { silent = 0; is_listed = 1; covers = 0 }                                /* rule 2 */

inline succeed(since) {
  if
  :: since < told -> promise = MAX(promise, told - since); KEEPS(1, !has_decided)
  :: else
  fi
}

inline start_link() {
  drop_message();
  fresh = L + 1;
  write = (write == FORWARDED -> BEHIND_REPORT : write);
#ifndef NO_RELISTING
  is_listed = connection == OPEN                                                       /* rule 2 */
#endif
}

inline commit_attach(asked) {
  committed++;
#ifdef SHORTENS
  granted = asked;
#else
  granted = MAX(granted, asked);                                                       /* rule 9 */
#endif
#ifdef HOMES
  home = NOWHERE; needed = committed;
#endif
  is_gone = received >= SILENCE;  /* by the new timeout */
  attached = 0; heard = 0
}

inline take_report() {
  if
  :: is_link_replaced ->
#ifndef LINK_FORGOTTEN
     if                                                                                /* rule 7 */
     :: CLAIMS && received < heard + L -> heard = MAX(received, L) - L
     :: else
     fi;
#endif
     is_link_replaced = 0; unlisted = T; gap = T
  :: else
  fi;
  received = 0; is_gone = 0; reported_index = index;
#ifdef BEGINS
  has_reported = 1;
#endif
#ifdef HOMES
  lists = lists && IS_CURRENT;
  home = (lists -> HERE : home);
#elif defined(LAGGING_IGNORED)
  lists = lists && index == committed;
#endif
  if
  :: lists -> quiet = 0; heard = 0; unlisted = (age < T -> age : T)
  :: else -> quiet = gap
  fi
}

inline pass_time(may_cut) {
  promise = (promise -> promise - 1 : 0);
  UP(echoed, NO_LEASE_LONG); UP(led, LED_MAX); UP(fresh, L + 1);
  if
  :: message && age == DELAY -> drop_message()
  :: else -> age = age + (message != 0)
  fi;
  if
  :: write && write_age == T - 1 -> drop_write()
  :: else -> write_age = write_age + (write != 0)
  fi;
  if
  :: connection -> UP(silent, T);
     if
     :: silent >= told && !WAITS_FOR_EVER -> cut()                                     /* rule 3 */
     :: may_cut && echoed > L + told * 2 / 3 -> cut()                                  /* rule 4 */
     :: else
     fi
  :: else
  fi;
  if
  :: IS_DECIDING -> UP(heard, HEARD_MAX); UP(unlisted, T); UP(received, GRACE)
  :: else
  fi;
  if
  :: IS_DECIDING && COUNTS -> UP(begun, GRACE); UP(attached, LACKING_MAX); is_gone = received >= SILENCE
  :: else
  fi;
  attached = (reported_index < committed -> attached : 0)  /* fewer states */
}

/* A run ends when the client trusts nothing, and can get no further promise. */
#define GO (promise || connection || !has_asked && !has_decided)
#define IS_IN_OFFICE (leads == follows)
#define MAY_COMMIT (leads != SUCCESSOR && !has_decided)  /* a later ATTACH voids the expiry */

active proctype world() {
  d_step {
#ifdef TIMEOUTS
    granted = SHORT;
#endif
#ifndef LEADERS
    leads = LEADER; follows = LEADER; begun = GRACE; led = LED_MAX;
#endif
    skip
  };
end:
  do
  :: d_step { GO -> pass_time(true); printf("time passes\n") }
#ifdef PAUSE_UNCOUNTED
  :: d_step { GO -> pass_time(false); printf("time passes while the replica is paused\n") }
#endif

  /* The client */
  :: d_step { GO && !has_asked && echoed <= L -> has_asked = 1; connection = GREETING; told = T;
       printf("handshake\n") }
#ifdef TIMEOUTS
  :: d_step { GO && !has_asked && echoed <= L -> has_asked = 1; connection = GREETING; told = SHORT;
       printf("handshake for a short timeout\n") }
#endif
  :: d_step { GO && connection == OPEN -> hear(); printf("read\n") }
  :: d_step { GO && connection == OPEN && MAY_ANSWER -> hear(); printf("ping\n"); succeed(0) }
#ifdef WRITES
  :: d_step { GO && connection == OPEN && !write -> hear(); printf("write\n");
#ifdef OVERTAKES
       write = FORWARDED
#else
       write = (fresh <= L -> FORWARDED : BEHIND_REPORT)
#endif
     }
  :: d_step { GO && write == FORWARDED && IS_IN_OFFICE && committed == own -> write = COMMITTED;
       printf("the write commits\n") }
  :: d_step { GO && write == COMMITTED -> printf("the write is answered\n"); succeed(write_age);
       drop_write() }
#endif

  /* The log */
  :: d_step { GO && connection == GREETING && !own && MAY_COMMIT && MAY_ATTACH ->
       commit_attach(told); own = committed; told = granted; printf("its ATTACH commits\n") }
#ifdef MOVES
  :: d_step { GO && !has_moved && MAY_COMMIT && MAY_MOVE -> has_moved = 1; commit_attach(T);
       printf("an ATTACH of another replica commits\n") }
#ifdef TIMEOUTS
  :: d_step { GO && !has_moved && MAY_COMMIT && MAY_MOVE -> has_moved = 1; commit_attach(SHORT);
       printf("an ATTACH of another replica commits, with a short timeout\n") }
#endif
#endif
  :: d_step { GO && applied < committed -> applied++; printf("the replica applies entry %d\n", applied);
       if
       :: applied == own && connection == GREETING -> connection = OPEN; succeed(silent);
#ifdef ATTACH_UNLISTED
          silent = 0
#else
          hear()
#endif
       :: applied != own && connection == OPEN -> cut();
#ifdef WITHDRAWS
          is_listed = 0
#endif
       :: else
       fi }

  /* Reports and echoes */
  :: d_step { GO && !message -> message = REPORT; lists = is_listed; covers = 1; index = applied;
       gap = unlisted;
#ifdef LISTED_ONCE
       is_listed = 0;
#endif
       printf("report, which lists %d sessions\n", lists) }
  :: d_step { GO && message -> drop_message(); printf("the message is lost\n") }
  :: d_step { GO && message == REPORT -> printf("the report arrives\n");
       if
       :: follows == LEADER && IS_DECIDING -> take_report()
       :: else
       fi;
#ifdef WRITES
       fresh = (age <= L -> age : L + 1);
       write = (write == BEHIND_REPORT && age <= write_age + L -> FORWARDED : write);
#endif
       if
       :: IS_IN_OFFICE || leads == follows + 1 && led <= L ->
          message = ECHO; index = 0; gap = 0; lists = 0
       :: else -> drop_message()
       fi }
  :: d_step { GO && message == ECHO -> echoed = (age < echoed -> age : echoed);
       is_listed = is_listed && !covers; drop_message(); printf("the echo arrives\n") }
#ifdef RESTARTS
  :: d_step { GO -> start_link(); is_link_replaced = follows == LEADER; printf("new link\n") }
  :: d_step { GO -> cut(); is_listed = 0; echoed = NO_LEASE_LONG; start_link();
       is_link_replaced = follows == LEADER; printf("the replica restarts\n") }
#endif

  /* The leaders */
#ifdef LEADERS
  :: d_step { GO && leads < SUCCESSOR -> leads++; led = 0; printf("leader %d begins\n", leads);
#ifdef HOMES
       needed = (leads == LEADER -> 0 : needed)
#endif
     }
  :: d_step { GO && follows < leads -> follows++; start_link(); printf("it follows %d\n", follows) }
#endif
#if defined(HOMES) && defined(LEADERS)
  :: d_step { GO && leads == LEADER && !needed -> home = ELSEWHERE; heard = 0;
       printf("a former replica reports an old ping\n") }
#endif
  :: d_step { GO && IS_DECIDING && OVERDUE -> has_decided = 1;
       printf("the leader decides on the expiry\n"); KEEPS(1, !promise);
#ifdef GOAL
       assert(!GOAL);
#endif
       begun = 0; attached = 0; heard = 0; quiet = 0; unlisted = 0; received = 0;  /* fewer states */
       reported_index = 0; is_gone = 0
     }
  od
}

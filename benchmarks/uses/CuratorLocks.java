import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryNTimes;

/**
 * Takes and releases Curator's InterProcessMutex in loops, for curator.py.
 *
 * <p>Each line of input orders one round: WARM_UP_S SECONDS BODY_MS, then ADDRESS,PATH,PATH... for
 * each session, which gets one thread for each path. A round prints two lines of JSON: the begin
 * and the end of its measured period, and then each thread's holds. Times are nanoseconds of the
 * system's monotonic clock. Any error ends the process.
 */
public class CuratorLocks {
    static final int SESSION_MS = 40_000;

    record Span(long begin, long end) {
        @Override
        public String toString() {
            return "[" + begin + "," + end + "]";
        }
    }

    public static void main(String[] arguments) {
        try (var input = new BufferedReader(new InputStreamReader(System.in))) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                round(line.split(" "));
            }
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    static void round(String[] words) throws Exception {
        var sessions = new ArrayList<CuratorFramework>();
        var locks = new ArrayList<InterProcessMutex>();
        for (String word : List.of(words).subList(3, words.length)) {
            var parts = List.of(word.split(","));
            var session = connect(parts.get(0));
            sessions.add(session);
            for (String path : parts.subList(1, parts.size())) {
                locks.add(new InterProcessMutex(session, path));
            }
        }
        long begin = System.nanoTime() + nanoseconds(words[0]);
        var measured = new Span(begin, begin + nanoseconds(words[1]));
        System.out.println(measured);
        var holds = repeatAll(locks, measured, Long.parseLong(words[2]));
        sessions.forEach(CuratorFramework::close);
        System.out.println(holds);
    }

    static long nanoseconds(String seconds) {
        return (long) (1e9 * Double.parseDouble(seconds));
    }

    static CuratorFramework connect(String address) throws Exception {
        // The tracker would tell the session of the other servers, and it must stay at this one.
        var session = CuratorFrameworkFactory.builder().connectString(address).ensembleTracker(false)
            .sessionTimeoutMs(SESSION_MS).retryPolicy(new RetryNTimes(0, 0)).build();
        session.start();
        session.checkExists().forPath("/");
        return session;
    }

    static List<List<Span>> repeatAll(List<InterProcessMutex> locks, Span measured, long bodyMs)
            throws Exception {
        var threads = Executors.newFixedThreadPool(locks.size());
        var running = new ArrayList<Future<List<Span>>>();
        for (var lock : locks) {
            running.add(threads.submit(() -> repeat(lock, measured, bodyMs)));
        }
        var holds = new ArrayList<List<Span>>();
        for (var each : running) {
            holds.add(each.get());
        }
        threads.shutdown();
        return holds;
    }

    /** A hold lasts for bodyMs before the measured period, so that two holders would overlap. */
    static List<Span> repeat(InterProcessMutex lock, Span measured, long bodyMs) throws Exception {
        var holds = new ArrayList<Span>();
        while (System.nanoTime() < measured.end()) {
            lock.acquire();
            long entered = System.nanoTime();
            if (bodyMs > 0 && entered < measured.begin()) {
                Thread.sleep(bodyMs);
            }
            holds.add(new Span(entered, System.nanoTime()));
            lock.release();
        }
        return holds;
    }
}

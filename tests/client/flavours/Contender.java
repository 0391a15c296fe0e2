import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayDeque;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderSelector;
import org.apache.curator.framework.recipes.leader.LeaderSelectorListenerAdapter;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreMutex;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.locks.Lease;
import org.apache.curator.retry.RetryOneTime;

/** A Curator client that runs one command for each line of input, and then prints one line. */
public class Contender {
    public static void main(String[] arguments) throws Exception {
        var curator = CuratorFrameworkFactory.newClient(arguments[0], new RetryOneTime(100));
        curator.start();
        var mutex = new InterProcessMutex(curator, "/x");
        var shared = new InterProcessReadWriteLock(curator, "/x");
        var semaphore = new InterProcessSemaphoreV2(curator, "/s", 1);
        Lease lease = null;
        var holds = new ArrayDeque<AutoCloseable>();
        var latch = new LeaderLatch(curator, "/svc", "theirs");
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            if (line.startsWith("take ")) {
                var words = line.split(" ");
                var hold = take(curator, words[1], words[2]);
                if (hold != null) holds.add(hold);
                System.out.println(hold != null);
            }
            if (line.startsWith("enter ")) {
                var words = line.split(" ");
                holds.add(enter(curator, words[1], words[2]));
                System.out.println("entered");
            }
            switch (line) {
                case "give back" -> {
                    while (!holds.isEmpty()) holds.pop().close();
                    System.out.println("given back");
                }
                case "try" -> System.out.println(mutex.acquire(0, TimeUnit.SECONDS));
                case "acquire" -> { mutex.acquire(); System.out.println("acquired"); }
                case "release" -> { mutex.release(); System.out.println("released"); }
                case "try read" -> System.out.println(shared.readLock().acquire(0, TimeUnit.SECONDS));
                case "try write" -> System.out.println(shared.writeLock().acquire(0, TimeUnit.SECONDS));
                case "read" -> { shared.readLock().acquire(); System.out.println("reads"); }
                case "write" -> { shared.writeLock().acquire(); System.out.println("writes"); }
                case "unread" -> { shared.readLock().release(); System.out.println("released"); }
                case "unwrite" -> { shared.writeLock().release(); System.out.println("released"); }
                case "try permit" -> {
                    lease = semaphore.acquire(300, TimeUnit.MILLISECONDS);
                    System.out.println(lease != null);
                }
                case "return" -> { semaphore.returnLease(lease); System.out.println("returned"); }
                case "stand" -> { latch.start(); System.out.println("standing"); }
                case "leader" -> System.out.println(latch.getLeader().getId());
                case "await" -> { latch.await(); System.out.println("leading"); }
                case "leave" -> { latch.close(); System.out.println("left"); }
            }
        }
        curator.close();
    }

    /** Tries once to acquire a recipe; returns a handle that releases it, or null. */
    static AutoCloseable take(CuratorFramework curator, String recipe, String path) throws Exception {
        if (recipe.equals("semaphore")) {
            return new InterProcessSemaphoreV2(curator, path, 10).acquire(60, TimeUnit.SECONDS);
        }
        if (recipe.equals("semaphore_mutex")) {
            var mutex = new InterProcessSemaphoreMutex(curator, path);
            return mutex.acquire(60, TimeUnit.SECONDS) ? mutex::release : null;
        }
        if (recipe.equals("latch")) {
            var latch = new LeaderLatch(curator, path, "theirs");
            latch.start();
            while (latch.getOurPath() == null) Thread.sleep(5);
            if (latch.getLeader().getId().equals("theirs")) return latch;
            latch.close();
            return null;
        }
        var lock = lock(curator, recipe, path);
        return lock.acquire(0, TimeUnit.SECONDS) ? lock::release : null;
    }

    /** Waits until a recipe is acquired; returns a handle that releases it. */
    static AutoCloseable enter(CuratorFramework curator, String recipe, String path) throws Exception {
        if (recipe.equals("latch")) {
            var latch = new LeaderLatch(curator, path, "theirs");
            latch.start();
            latch.await();
            return latch;
        }
        if (recipe.equals("selector")) {
            CountDownLatch leads = new CountDownLatch(1), ends = new CountDownLatch(1);
            new LeaderSelector(curator, path, new LeaderSelectorListenerAdapter() {
                public void takeLeadership(CuratorFramework unused) throws Exception {
                    leads.countDown();
                    ends.await();
                }
            }).start();
            leads.await();
            return ends::countDown;
        }
        if (recipe.equals("semaphore_mutex")) {
            var mutex = new InterProcessSemaphoreMutex(curator, path);
            mutex.acquire();
            return mutex::release;
        }
        var lock = lock(curator, recipe, path);
        lock.acquire();
        return lock::release;
    }

    static InterProcessMutex lock(CuratorFramework curator, String recipe, String path) {
        var shared = new InterProcessReadWriteLock(curator, path);
        return recipe.equals("mutex") ? new InterProcessMutex(curator, path)
            : recipe.equals("reader") ? shared.readLock() : shared.writeLock();
    }
}

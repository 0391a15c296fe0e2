import java.io.File;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.StandardLockInternalsDriver;
import org.apache.curator.retry.RetryNTimes;

/**
 * Acquires one lock repeatedly with Curator, and logs each interval in which it surely held it,
 * as `by_kazoo` in mixed_holders.py does. Arguments: hosts, session timeout in seconds, path.
 */
public class CuratorHolder extends InterProcessMutex {
    /** Recognizes the lock znodes of kazoo, which Curator otherwise sorts wrongly. */
    static class SeeingKazoo extends StandardLockInternalsDriver {
        @Override
        public String fixForSorting(String child, String lockName) {
            return super.fixForSorting(child.replace("__lock__", lockName), lockName);
        }
    }

    CuratorHolder(CuratorFramework curator, String path) {
        super(curator, path, new SeeingKazoo());
    }

    public static void main(String[] arguments) {
        double timeout = Double.parseDouble(arguments[1]);
        int ms = (int) (1000 * timeout);
        while (true) {
            try (var curator = CuratorFrameworkFactory.newClient(arguments[0], ms, ms, new RetryNTimes(5, 100))) {
                curator.start();
                while (true) new CuratorHolder(curator, arguments[2]).hold(curator, arguments[2], timeout);
            } catch (Exception error) {
                System.out.println("a new session after " + error);
            }
        }
    }

    void hold(CuratorFramework curator, String path, double timeout) throws Exception {
        acquire();
        double start = now(), until = start + 0.02, sent;
        String znode = getLockPath();
        long token = curator.checkExists().forPath(znode).getCzxid();
        do {
            sent = now();
            var op = curator.transactionOp();
            curator.transaction().forOperations(op.check().forPath(znode), op.setData().forPath(path, new byte[0]));
            System.out.println("claim [\"curator\", " + token + ", " + start + ", " + sent + "]");
            if (new File("curator").delete()) until = now() + 1.5 * timeout;
            Thread.sleep(20);
        } while (sent < until);
        release();
    }

    /** Linux's monotonic clock, as in Python. */
    static double now() {
        return System.nanoTime() / 1e9;
    }
}

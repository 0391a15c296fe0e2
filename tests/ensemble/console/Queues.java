import java.util.ArrayList;
import java.util.concurrent.Callable;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.retry.RetryOneTime;

/** For each line of the input, one more thread queues at each of Curator's recipes. */
public class Queues {
    public static void main(String[] arguments) throws Exception {
        CuratorFramework curator = CuratorFrameworkFactory.newClient(arguments[0], new RetryOneTime(100));
        curator.start();
        var input = new java.util.Scanner(System.in);
        for (int turn = 0; input.hasNextLine(); turn++) {
            String name = input.nextLine();
            var shared = new InterProcessReadWriteLock(curator, "/curator/shared");
            InterProcessMutex side = turn < 2 ? shared.readLock() : shared.writeLock();
            var tasks = new ArrayList<Callable<?>>();
            tasks.add(() -> { new InterProcessMutex(curator, "/curator/lock").acquire(); return null; });
            tasks.add(() -> { side.acquire(); return null; });
            tasks.add(() -> new InterProcessSemaphoreV2(curator, "/curator/semaphore", 2).acquire());
            tasks.add(() -> { new LeaderLatch(curator, "/curator/election", name).start(); return null; });
            for (var task : tasks) new Thread(new java.util.concurrent.FutureTask<>(task)).start();
            System.out.println("queued");
        }
        curator.close();
        System.exit(0);
    }
}

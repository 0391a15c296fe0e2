import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;

/** Reads lines of a verb and a path, runs each with Curator, and prints "done" or the error. */
public class TeamHost {
    public static void main(String[] arguments) throws Exception {
        System.setProperty("zookeeper.client.secure", "true");
        System.setProperty("zookeeper.clientCnxnSocket", "org.apache.zookeeper.ClientCnxnSocketNetty");
        System.setProperty("zookeeper.ssl.trustStore.location", arguments[2]);
        var curator = CuratorFrameworkFactory.builder().connectString(arguments[0])
            .authorization("digest", arguments[1].getBytes()).retryPolicy(new RetryOneTime(100)).build();
        curator.start();
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            try {
                obey(curator, line.split(" ")[0], line.split(" ")[1]);
                System.out.println("done");
            } catch (Exception error) {
                System.out.println(error);
            }
        }
        curator.close();
        System.exit(0);
    }

    static void obey(CuratorFramework curator, String verb, String path) throws Exception {
        switch (verb) {
            case "lock" -> {
                var mutex = new InterProcessMutex(curator, path);
                mutex.acquire();
                mutex.release();
            }
            case "elect" -> {
                try (var latch = new LeaderLatch(curator, path)) {
                    latch.getParticipants();  // `await` would not report a refusal
                    latch.start();
                    latch.await();
                }
            }
            case "publish" -> curator.create().orSetData().creatingParentsIfNeeded().forPath(path, "1".getBytes());
            default -> curator.getData().forPath(path);
        }
    }
}

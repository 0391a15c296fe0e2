import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.zip.CRC32;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.OpResult;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;

/** Writes 50,000 names and a znode of 9 MiB with ZooKeeper's client, and prints what it reads. */
public class LargeAnswers {
    public static void main(String[] arguments) throws Exception {
        var zk = new ZooKeeper(arguments[0], 120_000, event -> {});
        zk.create("/topics", null, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        for (int first = 0; first < 50_000; first += 2000) {
            var creates = new ArrayList<Op>();
            for (int number = first; number < first + 2000; number++) {
                String path = "/topics/orders-partition-" + number;
                creates.add(Op.create(path, null, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT));
            }
            zk.multi(creates);
        }
        print(zk.multi(List.of(Op.getData("/none"), Op.getChildren("/topics"), Op.getData("/topics"))));

        var data = new byte[9 << 20];
        var random = new Random(1);
        var stat = new Stat();
        random.nextBytes(data);
        zk.create("/state", data, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        System.out.println(shown(zk.getData("/state", false, stat), stat));
        random.nextBytes(data);
        zk.multi(List.of(Op.check("/state", 0), Op.setData("/state", data, 0)));
        print(zk.multi(List.of(Op.getData("/state"), Op.getChildren("/state"))));
        zk.close();
    }

    static void print(List<OpResult> results) {
        for (OpResult result : results) {
            if (result instanceof OpResult.GetDataResult) {
                var read = (OpResult.GetDataResult) result;
                System.out.println(shown(read.getData(), read.getStat()));
            } else if (result instanceof OpResult.GetChildrenResult) {
                var names = new ArrayList<>(((OpResult.GetChildrenResult) result).getChildren());
                names.sort(null);
                System.out.println(names.size() + " names, hash " + names.hashCode());
            } else {
                System.out.println("error " + ((OpResult.ErrorResult) result).getErr());
            }
        }
    }

    static String shown(byte[] data, Stat stat) {
        var sum = new CRC32();
        sum.update(data == null ? new byte[0] : data);
        return (data == null ? "null" : data.length + " bytes") + ", sum " + sum.getValue()
            + ", length " + stat.getDataLength() + ", version " + stat.getVersion()
            + ", children " + stat.getNumChildren();
    }
}

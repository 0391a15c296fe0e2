import java.util.Properties;
import org.apache.zookeeper.server.quorum.QuorumPeer.QuorumServer;
import org.apache.zookeeper.server.quorum.flexible.QuorumMaj;

/** Reads /zookeeper/config with ZooKeeper's own classes, and prints each member. */
public class ReadConfiguration {
    public static void main(String[] arguments) throws Exception {
        var text = new Properties();
        text.load(System.in);
        var read = new QuorumMaj(text);
        for (QuorumServer server : read.getAllMembers().values()) {
            System.out.println(server.id + " " + server.type + " " + server.clientAddr.getHostString()
                + " " + server.clientAddr.getPort());
        }
        System.out.println("version " + read.getVersion());
    }
}

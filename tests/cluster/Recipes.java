// Curator's recipes against a server.  test_cell_java.py runs this.

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.Watcher;

public class Recipes {
    static CuratorFramework ann, bob;

    /** Arguments: the addresses of two nodes. */
    public static void main(String[] args) {
        try {
            ann = connect(args[0]);
            bob = connect(args[1]);
            mutex();
            readWriteLock();
            latch();
            cache();
            containersAndTtl();
            reconnect();
            System.exit(0);
        } catch (Throwable error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    static CuratorFramework connect(String address) throws Exception {
        var client = CuratorFrameworkFactory.newClient(address, 60_000, 60_000, new RetryNTimes(5, 500));
        client.start();
        check(client.blockUntilConnected(60, SECONDS));
        return client;
    }

    static void check(boolean holds) {
        if (!holds) throw new AssertionError();
    }

    static void await(Callable<Boolean> holds) throws Exception {
        for (int tries = 0; !holds.call(); tries++) {
            check(tries < 3000);
            Thread.sleep(20);
        }
    }

    static boolean has(String path) throws Exception {
        return ann.checkExists().forPath(path) != null;
    }

    /** The path of the sequencer of Ann's claim, which must be the only one. */
    static String sequencer(String mode, String lock) throws Exception {
        var claim = lock + "/" + ann.getChildren().forPath(lock).get(0);
        return "/ringleader/held/" + mode + "-" + ann.checkExists().forPath(claim).getCzxid() + lock;
    }

    static void mutex() throws Exception {
        var first = new InterProcessMutex(ann, "/mutex");
        var second = new InterProcessMutex(bob, "/mutex");
        check(first.acquire(60, SECONDS));
        var held = sequencer("x", "/mutex");
        check(!second.acquire(100, MILLISECONDS) && has(held));
        first.release();
        check(second.acquire(60, SECONDS) && !has(held));
    }

    static void readWriteLock() throws Exception {
        var first = new InterProcessReadWriteLock(ann, "/rw");
        var second = new InterProcessReadWriteLock(bob, "/rw");
        check(first.readLock().acquire(60, SECONDS) && has(sequencer("s", "/rw")));
        check(second.readLock().acquire(60, SECONDS));
        second.readLock().release();
        check(!second.writeLock().acquire(100, MILLISECONDS));
        first.readLock().release();
        check(second.writeLock().acquire(60, SECONDS));
        check(!first.readLock().acquire(100, MILLISECONDS));
    }

    static void latch() throws Exception {
        var first = new LeaderLatch(ann, "/latch", "ann");
        var second = new LeaderLatch(bob, "/latch", "bob");
        first.start();
        check(first.await(60, SECONDS) && has(sequencer("x", "/latch")));
        second.start();
        await(() -> first.getParticipants().size() == 2);
        check(!second.hasLeadership());
        first.close();
        check(second.await(60, SECONDS));
    }

    static void cache() throws Exception {
        try (var cache = CuratorCache.build(ann, "/cache")) {
            cache.start();
            bob.create().creatingParentsIfNeeded().forPath("/cache/a/b", new byte[1]);
            await(() -> cache.size() == 3);
            bob.setData().forPath("/cache/a/b", new byte[2]);
            await(() -> cache.get("/cache/a/b").get().getData().length == 2);
            bob.delete().deletingChildrenIfNeeded().forPath("/cache");
            await(() -> cache.size() == 0);
        }
    }

    /** An empty container stays for a minute.  tests/services/locks sees it go. */
    static void containersAndTtl() throws Exception {
        var op = ann.transactionOp();
        ann.create().withMode(CreateMode.CONTAINER).forPath("/box");
        ann.create().withTtl(100).withMode(CreateMode.PERSISTENT_WITH_TTL).forPath("/box/brief");
        ann.transaction().forOperations(
            op.create().withMode(CreateMode.CONTAINER).forPath("/box/inner"),
            op.create().withTtl(3_600_000).withMode(CreateMode.PERSISTENT_WITH_TTL).forPath("/box/long"));
        await(() -> !has("/box/brief"));
        check(has("/box/inner") && has("/box/long"));
    }

    static void ask(String wish) throws Exception {
        System.out.println(wish);
        check(System.in.read() == '\n');
    }

    static void reconnect() throws Exception {
        var zk = ann.getZookeeperClient().getZooKeeper();
        Set<String> seen = ConcurrentHashMap.newKeySet();
        Watcher note = event -> seen.add(event.getType() + " " + event.getPath());
        ann.create().creatingParentsIfNeeded().forPath("/w/early");
        ann.create().withMode(CreateMode.EPHEMERAL).forPath("/w/late");
        zk.getData("/w/early", note, null);
        zk.getData("/w/late", note, null);
        zk.exists("/w/new", note);
        zk.getChildren("/w", note);
        zk.addWatch("/deep", note, AddWatchMode.PERSISTENT_RECURSIVE);
        ask("kill");
        bob.setData().forPath("/w/early");
        bob.create().orSetData().forPath("/w/new");
        ask("start");
        var missed = Set.of("NodeDataChanged /w/early", "NodeCreated /w/new", "NodeChildrenChanged /w");
        await(() -> seen.containsAll(missed));
        check(zk.exists("/w/late", false).getEphemeralOwner() == zk.getSessionId());
        check(!seen.contains("NodeDataChanged /w/late"));
        bob.setData().forPath("/w/late");
        bob.create().creatingParentsIfNeeded().forPath("/deep/down");
        await(() -> seen.containsAll(Set.of("NodeDataChanged /w/late", "NodeCreated /deep/down")));
    }
}

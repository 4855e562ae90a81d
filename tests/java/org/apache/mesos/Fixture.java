package org.apache.mesos;

import static org.apache.mesos.Checks.await;

import com.sun.net.httpserver.HttpHandler;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;

/** Starts the nodes, schedulers and mock servers of one test, and ends them in reverse order. */
final class Fixture implements AutoCloseable {
    private final List<AutoCloseable> started = new ArrayList<>();

    Fixture() {
        connectTimeout(Checks.TIMEOUT_SECONDS);
    }

    /** Applies to the drivers that the test creates afterwards. With 0, they ask each master once. */
    void connectTimeout(long seconds) {
        System.setProperty("mesita.connectTimeoutSeconds", Long.toString(seconds));
    }

    /** Starts a cluster of one node. */
    Node node() throws Exception {
        Node node = startNode("--bootstrap");
        await("a leader", node::isLeader);
        return node;
    }

    /** Starts a cluster of three nodes, and lists the leader last. */
    List<Node> threeNodes() throws Exception {
        Node first = node();
        List<Node> nodes = Arrays.asList(join(first, "master"), join(first, "master"), first);
        for (Node node : nodes) {
            await("three voters", () -> node.voters() == 3);
        }
        await("a leader", () -> {
            Collections.rotate(nodes, 1);
            return nodes.get(2).isLeader();
        });
        return nodes;
    }

    Node join(Node first, String role) throws Exception {
        String token = first.data.resolve("identity/secrets/join-token-" + role).toString();
        return startNode("--roles", role, "--join", first.address("peer"), "--token-file", token);
    }

    TestScheduler scheduler(Node node) {
        return scheduler(node.master(), Node.TOKEN);
    }

    TestScheduler scheduler(String address, String token) {
        TestScheduler scheduler = new TestScheduler(address, token);
        started.add(scheduler::abort);
        return scheduler;
    }

    /** Starts an HTTP server, and returns its address. */
    String mockServer(HttpHandler handler) throws IOException {
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", handler);
        server.start();
        started.add(() -> server.stop(0));
        return "127.0.0.1:" + server.getAddress().getPort();
    }

    /** Reserves an address that refuses connections. */
    String closedPort() throws IOException {
        Socket socket = new Socket();
        started.add(socket);
        socket.bind(new InetSocketAddress("127.0.0.1", 0));
        return "127.0.0.1:" + socket.getLocalPort();
    }

    @Override
    public void close() {
        IllegalStateException failure = new IllegalStateException("the clean-up has failed");
        for (int i = started.size() - 1; i >= 0; i--) {
            try {
                started.get(i).close();
            } catch (Exception e) {
                failure.addSuppressed(e);
            }
        }
        if (failure.getSuppressed().length > 0) {
            throw failure;
        }
    }

    private Node startNode(String... arguments) throws Exception {
        Node node = new Node();
        started.add(node::destroy);
        node.start(arguments);
        return node;
    }
}

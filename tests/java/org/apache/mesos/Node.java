package org.apache.mesos;

import static org.apache.mesos.Checks.await;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A process of {@code mesita node} on free ports of loopback. */
final class Node {
    static final String TOKEN = "mesita-api-of-the-tests-of-the-jvm-driver";
    private static final HttpClient CLIENT = Endpoint.clientBuilder().build();

    private final Path folder = Files.createTempDirectory("node-");
    final Path data = Files.createDirectory(folder.resolve("data"));
    private Process process;

    Node() throws IOException {
        Files.writeString(data.resolve("api-token"), TOKEN);
    }

    void start(String... arguments) throws Exception {
        ProcessBuilder builder = program("node", "--json", "--log-level", "info", "--data-dir", data.toString());
        builder.command().addAll(List.of(arguments));
        for (String listener : List.of("MASTER", "AGENT", "MARATHON", "PEER", "TLS", "DNS")) {
            builder.environment().put("MESITA_" + listener + "_ADDR", "127.0.0.1:0");
        }
        builder.environment().put("MESITA_AGENT_RESOURCES", "cpus:2;mem:4096;disk:1024");
        // A busy machine must not change the leader, or lose an agent.
        builder.environment().put("MESITA_MASTER_ELECTION_TIMEOUT", "4s");
        builder.environment().put("MESITA_MASTER_AGENT_UNREACHABLE_AFTER", "10m");
        process = builder.redirectOutput(folder.resolve("ready").toFile())
                .redirectError(folder.resolve("log").toFile())
                .start();
        findAddress("ready", "");
    }

    /** Starts a killed node at the addresses that schedulers and executors know. */
    void restart() throws Exception {
        start("--master-addr", master(), "--agent-addr", address("agents"));
    }

    void kill() throws InterruptedException {
        process.destroyForcibly().waitFor();
    }

    /** Ends the node and its tasks. */
    void destroy() throws Exception {
        kill();
        run(program("reap", "--data-dir", data.toString()));
    }

    String master() {
        return address("masters");
    }

    /** Reads an address from the line that the node prints when it is ready. */
    String address(String key) {
        return findAddress("ready", "\"" + key + "\"");
    }

    String tlsAddress() {
        return findAddress("log", "accept TLS");
    }

    String authority() throws Exception {
        return command("context", "authority");
    }

    /** The certificates of the node and of its authority. */
    X509Certificate[] certificates() throws Exception {
        String pem = Files.readString(data.resolve("identity/identity.pem"));
        byte[] chain = pem.substring(pem.indexOf("-----BEGIN CERTIFICATE")).getBytes(StandardCharsets.UTF_8);
        CertificateFactory factory = CertificateFactory.getInstance("X.509");
        return factory.generateCertificates(new ByteArrayInputStream(chain)).toArray(new X509Certificate[0]);
    }

    boolean isLeader() throws Exception {
        return Pattern.compile("\"master/elected\": ?1").matcher(get("/metrics/snapshot")).find();
    }

    long voters() throws Exception {
        String status = command("cluster", "status", "--json");
        return Pattern.compile("\"role\": ?\"(leader|follower|voter)\"").matcher(status).results().count();
    }

    String get(String path) throws Exception {
        HttpRequest request = HttpRequest.newBuilder(URI.create("http://" + master() + path))
                .header("Authorization", "Bearer " + TOKEN)
                .build();
        return CLIENT.send(request, HttpResponse.BodyHandlers.ofString()).body();
    }

    /** Runs a command of mesita against this node until it succeeds, and returns its output. */
    String command(String... arguments) throws Exception {
        ProcessBuilder builder = program(arguments);
        builder.environment().putAll(Map.of("MESITA_ADDR", master(), "MESITA_TOKEN", TOKEN));
        return run(builder);
    }

    private static String run(ProcessBuilder builder) throws Exception {
        return await(builder.command(), () -> {
            Process command = builder.redirectError(ProcessBuilder.Redirect.DISCARD).start();
            String output = new String(command.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
            return command.waitFor() == 0 ? output.trim() : null;
        });
    }

    private String findAddress(String file, String label) {
        Pattern pattern = Pattern.compile(label + ".*?(127\\.0\\.0\\.1:\\d+)\\D");
        try {
            return await(label, () -> {
                Matcher found = pattern.matcher(Files.readString(folder.resolve(file)));
                if (found.find()) {
                    return found.group(1);
                }
                if (!process.isAlive()) {
                    throw new AssertionError("the node has ended: " + Files.readString(folder.resolve("log")));
                }
                return null;
            });
        } catch (Exception e) {
            throw new AssertionError(e);
        }
    }

    /** Ignores the configuration of this machine and of this user. */
    private ProcessBuilder program(String... arguments) {
        ProcessBuilder builder = new ProcessBuilder(System.getenv("MESITA_BIN"));
        builder.command().addAll(List.of(arguments));
        builder.environment().keySet().removeIf(name -> name.startsWith("MESITA_") && !name.equals("MESITA_RUN_ID"));
        for (String name : List.of("MESITA_CONFIG_DIR", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_RUNTIME_DIR")) {
            builder.environment().put(name, folder.toString());
        }
        return builder;
    }
}

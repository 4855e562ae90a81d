package org.apache.mesos;

import java.net.URI;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.mesos.Protos.ExecutorID;
import org.apache.mesos.Protos.FrameworkID;

/** The settings that an agent gives to its executor in environment variables. */
final class ExecutorEnvironment {
    private static final Map<String, Double> NANOS_PER_UNIT = Map.of(
            "ns", 1.0, "us", 1e3, "ms", 1e6, "secs", 1e9,
            "mins", 60e9, "hrs", 3600e9, "days", 86400e9, "weeks", 604800e9);

    final URI agent = URI.create("http://" + variable("MESOS_AGENT_ENDPOINT") + "/api/v1/executor");
    final String token = System.getenv("MESOS_EXECUTOR_AUTHENTICATION_TOKEN");
    final FrameworkID frameworkId = FrameworkID.newBuilder().setValue(variable("MESOS_FRAMEWORK_ID")).build();
    final ExecutorID executorId = ExecutorID.newBuilder().setValue(variable("MESOS_EXECUTOR_ID")).build();
    final long gracePeriodNanos = nanos("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD");
    /** Time to wait for a restarting agent, which recovers only the executors of checkpointing frameworks. */
    final long recoveryTimeoutNanos = variable("MESOS_CHECKPOINT").equals("1") ? nanos("MESOS_RECOVERY_TIMEOUT") : 0;

    private static String variable(String name) {
        String value = System.getenv(name);
        if (value == null) {
            throw new IllegalStateException(name + " is not set: only an agent can start an executor");
        }
        return value;
    }

    private static long nanos(String name) {
        Matcher parts = Pattern.compile("([0-9.]+)([a-z]+)").matcher(variable(name));
        if (!parts.matches() || !NANOS_PER_UNIT.containsKey(parts.group(2))) {
            throw new IllegalStateException(name + " is not a duration such as 5secs");
        }
        return (long) (Double.parseDouble(parts.group(1)) * NANOS_PER_UNIT.get(parts.group(2)));
    }
}

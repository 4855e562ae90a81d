package org.apache.mesos;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.mesos.Protos.SlaveInfo;
import org.apache.mesos.Protos.Status;
import org.apache.mesos.Protos.TaskID;
import org.apache.mesos.Protos.TaskInfo;
import org.apache.mesos.Protos.TaskStatus;
import org.apache.mesos.executor.Protos.Call;
import org.apache.mesos.executor.Protos.Event;

/** Keeps an executor subscribed at its agent, and repeats what a restarted agent may have missed. */
final class ExecutorSession {
    /** The agent runs on the same machine, so its end closes the stream. Silence means nothing. */
    private static final Duration NO_TIMEOUT = Duration.ofMillis(Long.MAX_VALUE);

    private final ExecutorEnvironment environment = new ExecutorEnvironment();
    private final Map<TaskID, TaskInfo> unacknowledgedTasks = new LinkedHashMap<>();
    private final Map<ByteBuffer, Call.Update> unacknowledgedUpdates = new LinkedHashMap<>();
    private final Executor executor;
    private final ExecutorDriver driver;
    private final Lifecycle lifecycle;
    /** The latest subscription that the agent has confirmed, which may have ended. Null before the first one. */
    private Subscription current;

    ExecutorSession(Executor executor, ExecutorDriver driver, Lifecycle lifecycle) {
        this.executor = executor;
        this.driver = driver;
        this.lifecycle = lifecycle;
    }

    /** Runs until the driver ends, the agent asks for a shutdown, or the agent stays away for too long. */
    void run() throws InterruptedException {
        Endpoint agent = new Endpoint(Endpoint.clientBuilder().build(), environment.agent, environment.token);
        long failingSince = System.nanoTime();
        while (lifecycle.isRunning()) {
            Subscription before = current;
            try {
                follow(agent.subscribe(subscribeCall()));
                break;
            } catch (IOException e) {
                if (current != before) {
                    current.close();
                    failingSince = System.nanoTime();
                    lifecycle.callback(() -> executor.disconnected(driver));
                }
                boolean isRefused = e instanceof Endpoint.Refusal && ((Endpoint.Refusal) e).isPermanent();
                if (isRefused || System.nanoTime() - failingSince >= environment.recoveryTimeoutNanos) {
                    lifecycle.callback(() -> Lifecycle.LOG.warning("giving up on " + environment.agent + ": " + e));
                    break;
                }
            }
            lifecycle.pause();
        }
        if (lifecycle.isRunning()) {
            // Executors rely on the driver to end the process, and a lost agent cannot kill it.
            CompletableFuture.delayedExecutor(environment.gracePeriodNanos, TimeUnit.NANOSECONDS, Runnable::run)
                    .execute(() -> Runtime.getRuntime().halt(1));
            lifecycle.callback(() -> executor.shutdown(driver));
        }
    }

    synchronized Status update(TaskStatus status) {
        UUID id = UUID.randomUUID();
        ByteBuffer uuid = ByteBuffer.allocate(16);
        uuid.putLong(id.getMostSignificantBits()).putLong(id.getLeastSignificantBits()).flip();
        TaskStatus.Builder complete = BytesFields.set(status.toBuilder(), "Uuid", uuid.array())
                .setExecutorId(environment.executorId)
                .setSource(TaskStatus.Source.SOURCE_EXECUTOR)
                .setTimestamp(System.currentTimeMillis() / 1000.0);
        Call.Update update = Call.Update.newBuilder().setStatus(complete).build();
        unacknowledgedUpdates.put(uuid, update);
        return send(call(Call.Type.UPDATE).setUpdate(update));
    }

    Status message(byte[] data) {
        return send(call(Call.Type.MESSAGE).setMessage(BytesFields.set(Call.Message.newBuilder(), "Data", data)));
    }

    /** Reads events until a SHUTDOWN. The subscription stays open then, for the last updates. */
    private void follow(Subscription subscription) throws IOException {
        lifecycle.closeAtEnd(subscription);
        Event event = Event.parseFrom(subscription.next(NO_TIMEOUT));
        while (event.getType() != Event.Type.SHUTDOWN) {
            receive(event, subscription);
            event = Event.parseFrom(subscription.next(NO_TIMEOUT));
        }
    }

    private synchronized void receive(Event event, Subscription subscription) {
        switch (event.getType()) {
            case SUBSCRIBED:
                subscribed(event.getSubscribed(), subscription);
                break;
            case LAUNCH:
                TaskInfo task = event.getLaunch().getTask();
                unacknowledgedTasks.put(task.getTaskId(), task);
                lifecycle.callback(() -> executor.launchTask(driver, task));
                break;
            case LAUNCH_GROUP:
                lifecycle.fail("the Executor interface cannot run task groups");
                break;
            case KILL:
                lifecycle.callback(() -> executor.killTask(driver, event.getKill().getTaskId()));
                break;
            case ACKNOWLEDGED:
                unacknowledgedTasks.remove(event.getAcknowledged().getTaskId());
                unacknowledgedUpdates.remove(ByteBuffer.wrap(BytesFields.get(event.getAcknowledged(), "Uuid")));
                break;
            case MESSAGE:
                byte[] data = BytesFields.get(event.getMessage(), "Data");
                lifecycle.callback(() -> executor.frameworkMessage(driver, data));
                break;
            case ERROR:
                lifecycle.fail(event.getError().getMessage());
                break;
            default:
                // A heartbeat.
        }
    }

    private void subscribed(Event.Subscribed event, Subscription subscription) {
        SlaveInfo agent = event.getSlaveInfo();
        if (current == null) {
            lifecycle.callback(
                    () -> executor.registered(driver, event.getExecutorInfo(), event.getFrameworkInfo(), agent));
        } else {
            lifecycle.callback(() -> executor.reregistered(driver, agent));
        }
        current = subscription;
        // Some updates may be newer than the SUBSCRIBE. The agent recognizes the others by their UUIDs.
        unacknowledgedUpdates.values().forEach(update -> send(call(Call.Type.UPDATE).setUpdate(update)));
    }

    private synchronized byte[] subscribeCall() {
        Call.Builder call = call(Call.Type.SUBSCRIBE);
        call.getSubscribeBuilder()
                .addAllUnacknowledgedTasks(unacknowledgedTasks.values())
                .addAllUnacknowledgedUpdates(unacknowledgedUpdates.values());
        return call.build().toByteArray();
    }

    /** Ties the call to the current subscription, so that it cannot overtake the updates that the next one repeats. */
    private synchronized Status send(Call.Builder call) {
        Subscription subscription = current;
        if (subscription == null) {
            return lifecycle.status();
        }
        return lifecycle.send(() -> subscription.send(call.getType().name(), call.build().toByteArray()));
    }

    private Call.Builder call(Call.Type type) {
        return Call.newBuilder()
                .setType(type)
                .setFrameworkId(environment.frameworkId)
                .setExecutorId(environment.executorId);
    }
}

package org.apache.mesos;

import java.util.Objects;
import org.apache.mesos.Protos.Status;
import org.apache.mesos.Protos.TaskState;
import org.apache.mesos.Protos.TaskStatus;

/** Connects an {@link Executor} to the agent that has started this process. One thread runs all callbacks. */
public class MesosExecutorDriver implements ExecutorDriver {
    private final Lifecycle lifecycle;
    private final ExecutorSession session;

    /** Creates a driver. Throws {@link IllegalStateException} if the agent's environment variables are missing. */
    @SuppressWarnings("this-escape") // No callback runs before start().
    public MesosExecutorDriver(Executor executor) {
        Objects.requireNonNull(executor, "executor");
        lifecycle = new Lifecycle(message -> executor.error(this, message));
        session = new ExecutorSession(executor, this, lifecycle);
    }

    @Override
    public Status start() {
        return lifecycle.start(session::run);
    }

    @Override
    public Status stop() {
        return lifecycle.stop(() -> {});
    }

    @Override
    public Status abort() {
        return lifecycle.abort();
    }

    @Override
    public Status join() {
        return lifecycle.join();
    }

    @Override
    public Status run() {
        start();
        return join();
    }

    @Override
    public Status sendStatusUpdate(TaskStatus status) {
        if (status.getState() == TaskState.TASK_STAGING) {
            lifecycle.fail("an executor cannot report TASK_STAGING");
            return lifecycle.status();
        }
        return session.update(status);
    }

    @Override
    public Status sendFrameworkMessage(byte[] data) {
        return session.message(data);
    }
}

package org.apache.mesos;

import static org.apache.mesos.Checks.assertEquals;
import static org.apache.mesos.Checks.assertThrows;
import static org.apache.mesos.Checks.await;

import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import org.apache.mesos.Protos.ExecutorInfo;
import org.apache.mesos.Protos.TaskInfo;
import org.apache.mesos.Protos.TaskState;
import org.apache.mesos.Protos.TaskStatus;

/** Runs {@link EchoExecutor} on an agent. */
final class ExecutorTest {
    private final Node node;
    private final TestScheduler scheduler;
    private final Path shutdownMarker;
    private final TaskInfo task;
    private final Path processDirectory;

    /** Launches a task, and waits until it runs. */
    private ExecutorTest(Fixture fixture, boolean checkpoint) throws Exception {
        node = fixture.node();
        shutdownMarker = node.data.resolveSibling("shutdown");
        scheduler = fixture.scheduler(node);
        scheduler.framework.setCheckpoint(checkpoint);
        ExecutorInfo.Builder executor = ExecutorInfo.newBuilder();
        executor.getExecutorIdBuilder().setValue("echo");
        executor.getCommandBuilder().setValue(String.format(
                "exec '%s/bin/java' -XX:TieredStopAtLevel=1 -XX:-UsePerfData -cp '%s' %s '%s'",
                System.getProperty("java.home"), System.getProperty("java.class.path"),
                EchoExecutor.class.getName(), shutdownMarker));
        task = scheduler.launch(scheduler.start().expectOffer(), TaskInfo.newBuilder().setExecutor(executor));
        processDirectory = Path.of("/proc", new String(receive(), StandardCharsets.UTF_8));
        scheduler.expectUpdate(TaskState.TASK_RUNNING);
    }

    public static void messagesAndTheLastUpdateBeforeStopArrive(Fixture fixture) throws Exception {
        ExecutorTest test = new ExecutorTest(fixture, false);
        byte[] data = Arrays.copyOf(new byte[] {-1, '\n', 0, 1}, 200_000);
        test.send(data);
        assertEquals(data, test.receive());
        test.scheduler.driver.killTask(test.task.getTaskId());
        assertEquals(TaskStatus.Source.SOURCE_EXECUTOR, test.scheduler.expectUpdate(TaskState.TASK_KILLED).getSource());
        assertEquals(0, test.scheduler.expect("executorLost")[3]);
    }

    public static void reportingStagingAbortsTheExecutor(Fixture fixture) throws Exception {
        ExecutorTest test = new ExecutorTest(fixture, false);
        test.send("stage".getBytes(StandardCharsets.UTF_8));
        // The status is that of waitpid.
        assertEquals(3 << 8, test.scheduler.expect("executorLost")[3]);
    }

    public static void aTeardownShutsTheExecutorDown(Fixture fixture) throws Exception {
        ExecutorTest test = new ExecutorTest(fixture, true);
        test.scheduler.driver.stop();
        await("the shutdown", () -> Files.exists(test.shutdownMarker));
    }

    public static void anUpdateOutlivesARestartOfTheAgent(Fixture fixture) throws Exception {
        ExecutorTest test = new ExecutorTest(fixture, true);
        test.node.kill();
        test.node.restart();
        test.scheduler.expectUpdate(TaskState.TASK_FINISHED);
    }

    public static void withoutCheckpointsTheExecutorEndsWithItsAgent(Fixture fixture) throws Exception {
        ExecutorTest test = new ExecutorTest(fixture, false);
        test.node.kill();
        await("the shutdown", () -> Files.exists(test.shutdownMarker));
        // A zombie has no program.
        await("the end of the process", () -> !Files.exists(test.processDirectory.resolve("exe")));
    }

    public static void anExecutorNeedsAnAgent(Fixture fixture) {
        assertThrows(IllegalStateException.class, "only an agent can start an executor", ExecutorEnvironment::new);
    }

    private void send(byte[] data) {
        scheduler.driver.sendFrameworkMessage(task.getExecutor().getExecutorId(), task.getSlaveId(), data);
    }

    private byte[] receive() throws Exception {
        return (byte[]) scheduler.expect("frameworkMessage")[3];
    }
}

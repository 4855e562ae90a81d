package org.apache.mesos;

import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import org.apache.mesos.Protos.ExecutorInfo;
import org.apache.mesos.Protos.FrameworkInfo;
import org.apache.mesos.Protos.SlaveInfo;
import org.apache.mesos.Protos.Status;
import org.apache.mesos.Protos.TaskID;
import org.apache.mesos.Protos.TaskInfo;
import org.apache.mesos.Protos.TaskState;
import org.apache.mesos.Protos.TaskStatus;

/** An executor that echoes messages, finishes its task while the agent is away, and ignores a shutdown. */
final class EchoExecutor implements Executor {
    private final Path shutdownMarker;
    private TaskID task;

    private EchoExecutor(Path shutdownMarker) {
        this.shutdownMarker = shutdownMarker;
    }

    public static void main(String[] arguments) {
        Status status = new MesosExecutorDriver(new EchoExecutor(Path.of(arguments[0]))).run();
        System.exit(status == Status.DRIVER_STOPPED ? 0 : 3);
    }

    @Override
    public void registered(ExecutorDriver driver, ExecutorInfo executor, FrameworkInfo framework, SlaveInfo agent) {
        driver.sendFrameworkMessage(Long.toString(ProcessHandle.current().pid()).getBytes(StandardCharsets.UTF_8));
    }

    @Override
    public void reregistered(ExecutorDriver driver, SlaveInfo agent) {}

    @Override
    public void disconnected(ExecutorDriver driver) {
        report(driver, TaskState.TASK_FINISHED);
    }

    @Override
    public void launchTask(ExecutorDriver driver, TaskInfo info) {
        task = info.getTaskId();
        report(driver, TaskState.TASK_RUNNING);
    }

    @Override
    public void killTask(ExecutorDriver driver, TaskID id) {
        report(driver, TaskState.TASK_KILLED);
        driver.stop();
    }

    @Override
    public void frameworkMessage(ExecutorDriver driver, byte[] data) {
        if (new String(data, StandardCharsets.UTF_8).equals("stage")) {
            report(driver, TaskState.TASK_STAGING);
        } else {
            driver.sendFrameworkMessage(data);
        }
    }

    @Override
    public void shutdown(ExecutorDriver driver) {
        shutdownMarker.toFile().mkdir();
    }

    @Override
    public void error(ExecutorDriver driver, String message) {}

    private void report(ExecutorDriver driver, TaskState state) {
        driver.sendStatusUpdate(TaskStatus.newBuilder().setTaskId(task).setState(state).build());
    }
}

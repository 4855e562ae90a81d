package org.apache.mesos;

import java.util.Collection;
import java.util.List;
import java.util.Objects;
import org.apache.mesos.Protos.Credential;
import org.apache.mesos.Protos.ExecutorID;
import org.apache.mesos.Protos.Filters;
import org.apache.mesos.Protos.FrameworkInfo;
import org.apache.mesos.Protos.Offer;
import org.apache.mesos.Protos.OfferID;
import org.apache.mesos.Protos.Request;
import org.apache.mesos.Protos.SlaveID;
import org.apache.mesos.Protos.Status;
import org.apache.mesos.Protos.TaskID;
import org.apache.mesos.Protos.TaskInfo;
import org.apache.mesos.Protos.TaskStatus;
import org.apache.mesos.scheduler.Protos.Call;

/** Connects a {@link Scheduler} to mesita. Any thread may call the driver; one thread runs all callbacks. */
public class MesosSchedulerDriver implements SchedulerDriver {
    private final Lifecycle lifecycle;
    private final SchedulerSession session;
    private final String master;
    private final String token;
    private final boolean implicitAcknowledgements;

    /** Creates a driver without a token, which acknowledges updates itself. */
    public MesosSchedulerDriver(Scheduler scheduler, FrameworkInfo framework, String master) {
        this(scheduler, framework, master, true, null);
    }

    /** Creates a driver that acknowledges updates itself. */
    public MesosSchedulerDriver(Scheduler scheduler, FrameworkInfo framework, String master, Credential credential) {
        this(scheduler, framework, master, true, credential);
    }

    /** Creates a driver without a token. */
    public MesosSchedulerDriver(
            Scheduler scheduler, FrameworkInfo framework, String master, boolean implicitAcknowledgements) {
        this(scheduler, framework, master, implicitAcknowledgements, null);
    }

    /**
     * Creates a driver. After {@link #start}, it reports a wrong address or token to {@link Scheduler#error}.
     *
     * @param master {@code HOST:PORT,HOST:PORT}; for TLS with {@code https://}, and optionally {@code #DIGEST}
     * @param implicitAcknowledgements whether the driver acknowledges each update when its callback has returned
     * @param credential has an API token as its secret
     */
    @SuppressWarnings("this-escape") // No callback runs before start().
    public MesosSchedulerDriver(Scheduler scheduler, FrameworkInfo framework, String master,
            boolean implicitAcknowledgements, Credential credential) {
        Objects.requireNonNull(scheduler, "scheduler");
        this.master = Objects.requireNonNull(master, "master");
        // A token from a file often ends with a newline.
        this.token = credential == null ? null : credential.getSecret().trim();
        this.implicitAcknowledgements = implicitAcknowledgements;
        this.lifecycle = new Lifecycle(message -> scheduler.error(this, message));
        this.session = new SchedulerSession(scheduler, this, lifecycle, framework, implicitAcknowledgements);
    }

    @Override
    public Status start() {
        return lifecycle.start(() -> session.run(new Masters(master, token)));
    }

    @Override
    public Status stop(boolean failover) {
        return lifecycle.stop(failover ? () -> {} : () -> session.sendNow(call(Call.Type.TEARDOWN)));
    }

    @Override
    public Status stop() {
        return stop(false);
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
    public Status requestResources(Collection<Request> requests) {
        return session.send(call(Call.Type.REQUEST).setRequest(Call.Request.newBuilder().addAllRequests(requests)));
    }

    @Override
    public Status launchTasks(Collection<OfferID> offers, Collection<TaskInfo> tasks, Filters filters) {
        Offer.Operation.Builder launch = Offer.Operation.newBuilder().setType(Offer.Operation.Type.LAUNCH);
        launch.getLaunchBuilder().addAllTaskInfos(tasks);
        return acceptOffers(offers, List.of(launch.build()), filters);
    }

    @Override
    public Status launchTasks(Collection<OfferID> offers, Collection<TaskInfo> tasks) {
        return launchTasks(offers, tasks, Filters.getDefaultInstance());
    }

    @Override
    @Deprecated
    public Status launchTasks(OfferID offer, Collection<TaskInfo> tasks, Filters filters) {
        return launchTasks(List.of(offer), tasks, filters);
    }

    @Override
    @Deprecated
    public Status launchTasks(OfferID offer, Collection<TaskInfo> tasks) {
        return launchTasks(List.of(offer), tasks);
    }

    @Override
    public Status acceptOffers(Collection<OfferID> offers, Collection<Offer.Operation> operations, Filters filters) {
        Call.Builder call = call(Call.Type.ACCEPT);
        call.getAcceptBuilder().addAllOfferIds(offers).addAllOperations(operations).setFilters(filters);
        return session.send(call);
    }

    @Override
    public Status declineOffer(OfferID offer, Filters filters) {
        Call.Builder call = call(Call.Type.DECLINE);
        call.getDeclineBuilder().addOfferIds(offer).setFilters(filters);
        return session.send(call);
    }

    @Override
    public Status declineOffer(OfferID offer) {
        return declineOffer(offer, Filters.getDefaultInstance());
    }

    @Override
    public Status killTask(TaskID task) {
        return session.send(call(Call.Type.KILL).setKill(Call.Kill.newBuilder().setTaskId(task)));
    }

    @Override
    public Status reviveOffers() {
        return session.send(call(Call.Type.REVIVE));
    }

    @Override
    public Status suppressOffers() {
        return session.send(call(Call.Type.SUPPRESS));
    }

    @Override
    public Status acknowledgeStatusUpdate(TaskStatus status) {
        if (implicitAcknowledgements) {
            throw new IllegalStateException("this driver was created with implicit acknowledgements");
        }
        return session.acknowledge(status);
    }

    @Override
    public Status sendFrameworkMessage(ExecutorID executor, SlaveID agent, byte[] data) {
        Call.Builder call = call(Call.Type.MESSAGE);
        BytesFields.set(call.getMessageBuilder(), "Data", data).setExecutorId(executor).setSlaveId(agent);
        return session.send(call);
    }

    @Override
    public Status reconcileTasks(Collection<TaskStatus> statuses) {
        Call.Reconcile.Builder reconcile = Call.Reconcile.newBuilder();
        for (TaskStatus status : statuses) {
            Call.Reconcile.Task.Builder task = reconcile.addTasksBuilder().setTaskId(status.getTaskId());
            if (status.hasSlaveId()) {
                task.setSlaveId(status.getSlaveId());
            }
        }
        return session.send(call(Call.Type.RECONCILE).setReconcile(reconcile));
    }

    private static Call.Builder call(Call.Type type) {
        return Call.newBuilder().setType(type);
    }
}

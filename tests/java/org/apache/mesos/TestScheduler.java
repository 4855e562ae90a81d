package org.apache.mesos;

import static org.apache.mesos.Checks.assertContains;
import static org.apache.mesos.Checks.assertEquals;
import static org.apache.mesos.Checks.await;

import java.lang.reflect.Proxy;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Predicate;
import org.apache.mesos.Protos.CommandInfo;
import org.apache.mesos.Protos.Credential;
import org.apache.mesos.Protos.FrameworkID;
import org.apache.mesos.Protos.FrameworkInfo;
import org.apache.mesos.Protos.Offer;
import org.apache.mesos.Protos.Status;
import org.apache.mesos.Protos.TaskInfo;
import org.apache.mesos.Protos.TaskState;
import org.apache.mesos.Protos.TaskStatus;

/** A scheduler that records its callbacks. A test changes the settings, starts it, and waits for callbacks. */
final class TestScheduler {
    final FrameworkInfo.Builder framework =
            FrameworkInfo.newBuilder().setName("test").setUser("").setFailoverTimeout(3600);
    final Set<Thread> callbackThreads = ConcurrentHashMap.newKeySet();
    boolean implicitAcknowledgements = true;
    /** Runs within each callback, and gets its name. */
    Consumer<String> onCallback = name -> {};
    MesosSchedulerDriver driver;

    private final List<Map.Entry<String, Object[]>> callbacks = new CopyOnWriteArrayList<>();
    private final String address;
    private final String token;

    TestScheduler(String address, String token) {
        this.address = address;
        this.token = token;
    }

    TestScheduler create() {
        Class<?>[] interfaces = {Scheduler.class};
        Object recorder = Proxy.newProxyInstance(getClass().getClassLoader(), interfaces, (self, method, arguments) -> {
            callbackThreads.add(Thread.currentThread());
            callbacks.add(Map.entry(method.getName(), arguments));
            onCallback.accept(method.getName());
            return null;
        });
        Credential credential =
                token == null ? null : Credential.newBuilder().setPrincipal("test").setSecret(token).build();
        driver = new MesosSchedulerDriver(
                (Scheduler) recorder, framework.build(), address, implicitAcknowledgements, credential);
        return this;
    }

    TestScheduler start() {
        assertEquals(Status.DRIVER_RUNNING, create().driver.start());
        return this;
    }

    /** Starts as the successor of another scheduler. */
    TestScheduler startAs(FrameworkID id) {
        framework.setId(id);
        return start();
    }

    void abort() {
        if (driver != null) {
            driver.abort();
        }
    }

    Status join() throws Exception {
        return CompletableFuture.supplyAsync(driver::join).get(Checks.TIMEOUT_SECONDS, TimeUnit.SECONDS);
    }

    /** Waits for a callback, removes it from the record, and returns its arguments. */
    Object[] expect(String name) throws Exception {
        return expect(name, arguments -> true);
    }

    FrameworkID expectRegistered() throws Exception {
        return (FrameworkID) expect("registered")[1];
    }

    Offer expectOffer() throws Exception {
        return (Offer) ((List<?>) expect("resourceOffers")[1]).get(0);
    }

    TaskStatus expectUpdate(TaskState state) throws Exception {
        return (TaskStatus) expect("statusUpdate", arguments -> ((TaskStatus) arguments[1]).getState() == state)[1];
    }

    /** Expects the driver to abort, and to have reported the cause by then. */
    void expectError(String cause) throws Exception {
        assertEquals(Status.DRIVER_ABORTED, join());
        assertEquals(true, has("error"));
        assertContains(cause, (String) expect("error")[1]);
    }

    boolean has(String name) {
        return callbacks.stream().anyMatch(callback -> callback.getKey().equals(name));
    }

    TaskInfo launch(String command) throws Exception {
        return launch(expectOffer(), TaskInfo.newBuilder().setCommand(CommandInfo.newBuilder().setValue(command)));
    }

    /** Launches a task that takes the whole offer. */
    TaskInfo launch(Offer offer, TaskInfo.Builder task) {
        task.setName("task").setSlaveId(offer.getSlaveId()).addAllResources(offer.getResourcesList());
        task.getTaskIdBuilder().setValue(UUID.randomUUID().toString());
        assertEquals(Status.DRIVER_RUNNING, driver.launchTasks(List.of(offer.getId()), List.of(task.build())));
        return task.build();
    }

    private Object[] expect(String name, Predicate<Object[]> matches) throws Exception {
        try {
            Map.Entry<String, Object[]> found = await(name, () -> callbacks.stream()
                    .filter(callback -> callback.getKey().equals(name) && matches.test(callback.getValue()))
                    .findFirst()
                    .orElse(null));
            callbacks.remove(found);
            return found.getValue();
        } catch (AssertionError e) {
            callbacks.forEach(callback -> System.out.println(callback.getKey() + Arrays.toString(callback.getValue())));
            throw e;
        }
    }
}

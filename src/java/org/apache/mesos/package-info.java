/**
 * Replaces the classes of the mesos jar that call libmesos with classes that speak the v1 HTTP API.
 *
 * <p>The framework's own mesos jar supplies the interfaces and the messages, whose wire format equals that of v1.
 * An offer takes this way:
 *
 * <ol>
 *   <li>{@code Masters.subscribe} finds the leader, and returns a {@code Subscription}.
 *   <li>{@code SchedulerSession.receive} decodes the event on the reader thread.
 *   <li>{@code Lifecycle.callback} runs {@code Scheduler.resourceOffers} on the callback thread.
 *   <li>The scheduler calls {@code MesosSchedulerDriver.launchTasks}, which queues an ACCEPT and returns.
 *   <li>{@code Subscription.send} posts the call on the sender thread.
 * </ol>
 */
package org.apache.mesos;

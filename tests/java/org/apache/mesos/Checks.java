package org.apache.mesos;

import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;

/** Assertions, and waiting for a condition. */
final class Checks {
    /** Only a failing test waits this long. */
    static final long TIMEOUT_SECONDS = Long.getLong("timeoutSeconds", 120);
    private static final long POLL_INTERVAL_MILLIS = 25;

    private Checks() {}

    static void assertEquals(Object expected, Object actual) {
        if (!Objects.deepEquals(expected, actual)) {
            throw new AssertionError("expected " + expected + ", got " + actual);
        }
    }

    static void assertContains(String part, String text) {
        if (!text.contains(part)) {
            throw new AssertionError("expected \"" + part + "\" in: " + text);
        }
    }

    static void assertThrows(Class<? extends Throwable> type, String message, Callable<?> action) {
        try {
            action.call();
        } catch (Throwable e) {
            assertEquals(type, e.getClass());
            assertContains(message, e.getMessage());
            return;
        }
        throw new AssertionError("expected " + type);
    }

    /** Polls until the result is neither null nor false. */
    static <T> T await(Object subject, Callable<T> condition) throws Exception {
        long start = System.nanoTime();
        while (TimeUnit.NANOSECONDS.toSeconds(System.nanoTime() - start) < TIMEOUT_SECONDS) {
            T result = condition.call();
            if (result != null && !Boolean.FALSE.equals(result)) {
                return result;
            }
            Thread.sleep(POLL_INTERVAL_MILLIS);
        }
        throw new AssertionError("timed out waiting for " + subject);
    }
}

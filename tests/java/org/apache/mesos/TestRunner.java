package org.apache.mesos;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.Comparator;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** Runs the public methods of the test classes, or those whose names match the argument. Each gets a new fixture. */
final class TestRunner {
    private static final List<Class<?>> CLASSES =
            List.of(LinkingTest.class, ConnectionTest.class, SchedulerTest.class, ExecutorTest.class);

    private TestRunner() {}

    public static void main(String[] arguments) {
        Pattern filter = Pattern.compile(arguments.length > 0 ? arguments[0] : "");
        List<Method> tests = CLASSES.stream()
                .flatMap(type -> Stream.of(type.getDeclaredMethods()).sorted(Comparator.comparing(Method::getName)))
                .filter(method -> Modifier.isPublic(method.getModifiers()) && filter.matcher(method.getName()).find())
                .collect(Collectors.toList());
        long failed = tests.stream().filter(test -> !passes(test)).count();
        System.out.printf("JVM driver: %d passed, %d failed%n", tests.size() - failed, failed);
        System.exit(failed == 0 && !tests.isEmpty() ? 0 : 1);
    }

    private static boolean passes(Method test) {
        long start = System.nanoTime();
        try (Fixture fixture = new Fixture()) {
            test.invoke(null, fixture);
        } catch (Exception e) {
            System.out.printf("test %s ... FAILED%n", test.getName());
            (e instanceof InvocationTargetException ? e.getCause() : e).printStackTrace(System.out);
            return false;
        }
        System.out.printf("test %s ... ok (%.1f s)%n", test.getName(), (System.nanoTime() - start) / 1e9);
        return true;
    }
}

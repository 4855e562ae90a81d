package org.apache.mesos;

import java.lang.reflect.Method;

/**
 * Accesses protobuf fields of the type {@code bytes} by reflection. {@code ByteString} has another package in the
 * shaded mesos jar, so a direct call would link with only one of the two jars.
 */
final class BytesFields {
    private BytesFields() {}

    /** Reads a field. Its name is capitalized as in the getter, such as "Uuid". */
    static byte[] get(Object message, String field) {
        try {
            Method getter = message.getClass().getMethod("get" + field);
            return (byte[]) getter.getReturnType().getMethod("toByteArray").invoke(getter.invoke(message));
        } catch (ReflectiveOperationException e) {
            throw new IllegalArgumentException("cannot read the field " + field, e);
        }
    }

    /** Sets a field, and returns the builder. */
    static <B> B set(B builder, String field, byte[] value) {
        try {
            Class<?> type = builder.getClass().getMethod("get" + field).getReturnType();
            Object bytes = type.getMethod("copyFrom", byte[].class).invoke(null, value);
            builder.getClass().getMethod("set" + field, type).invoke(builder, bytes);
            return builder;
        } catch (ReflectiveOperationException e) {
            throw new IllegalArgumentException("cannot set the field " + field, e);
        }
    }
}

package sendoff.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Type;
import java.util.Objects;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.context.ApplicationContext;
import org.springframework.util.ClassUtils;
import org.springframework.util.ObjectUtils;
import org.springframework.util.function.SingletonSupplier;
import sendoff.SendoffException;

/** The application's mapper. Jackson 2 and 3 have the same methods in different packages, so it uses reflection. */
final class Jackson {
    private final Supplier<Object> mapper;
    private final boolean hasRuleForPrimitives;

    Jackson(ApplicationContext beans) {
        hasRuleForPrimitives = beans.getEnvironment().containsProperty("spring.jackson.deserialization.fail-on-null-for-primitives");
        mapper = SingletonSupplier.of(() -> Stream.of("tools.jackson.databind.ObjectMapper", "com.fasterxml.jackson.databind.ObjectMapper")
            .filter(name -> ClassUtils.isPresent(name, null))
            .<Object>map(name -> beans.getBeanProvider(ClassUtils.resolveClassName(name, null)).getIfUnique())
            .filter(Objects::nonNull).findFirst().orElseThrow(() -> new SendoffException("invalid",
                "a typed body needs one Jackson mapper bean, or a primary one; add spring-boot-starter-json")));
    }

    String write(Object value) {
        return (String) call(mapper.get(), "writeValueAsString", Object.class, value, "the value cannot be written as JSON");
    }

    Function<byte[], Object> reader(Type type, boolean isNullable) {
        String problem = "the body is not JSON for " + type.getTypeName();
        Object known = call(mapper.get(), "constructType", Type.class, type, problem);
        Class<?> javaType = ClassUtils.resolveClassName(known.getClass().getPackageName().replaceFirst("type$", "JavaType"), null);
        Object reader = withDefaultPrimitives(call(mapper.get(), "readerFor", javaType, known, problem));
        boolean isPrimitive = type instanceof Class<?> plain && plain.isPrimitive();
        return body -> {
            Object value = call(reader, "readValue", byte[].class, body, problem);
            // Jackson reads null as zero for a primitive type.
            boolean isNull = value == null || isPrimitive && new String(body, UTF_8).strip().equals("null");
            if (isNull && !isNullable) throw SendoffException.undecodable(problem);
            return value;
        };
    }

    /** By default, Jackson 3 refuses every message that was sent before its record gained a primitive field. */
    private Object withDefaultPrimitives(Object reader) {
        if (hasRuleForPrimitives || !reader.getClass().getName().startsWith("tools.")) return reader;
        Class<?> features = ClassUtils.resolveClassName("tools.jackson.databind.DeserializationFeature", null);
        Object strict = ObjectUtils.caseInsensitiveValueOf((Enum<?>[]) features.getEnumConstants(), "FAIL_ON_NULL_FOR_PRIMITIVES");
        return call(reader, "without", features, strict, "cannot configure Jackson");
    }

    private static Object call(Object target, String method, Class<?> parameter, Object argument, String problem) {
        try {
            return target.getClass().getMethod(method, parameter).invoke(target, argument);
        } catch (InvocationTargetException thrown) {
            if (thrown.getCause() instanceof Error fatal) throw fatal;
            String kind = thrown.getCause().getClass().getSimpleName();
            // If the class is at fault, a deploy can fix that, so the message is retried.
            boolean isBodyAtFault = method.equals("readValue") && !kind.equals("InvalidDefinitionException");
            String text = problem + " (" + kind + ")";
            var error = isBodyAtFault ? SendoffException.undecodable(text) : new SendoffException("invalid", text);
            error.addSuppressed(thrown.getCause()); // Not a cause, which operators would see: it quotes the body.
            throw error;
        } catch (ReflectiveOperationException error) {
            throw new IllegalStateException("this version of Jackson is not supported", error);
        }
    }
}

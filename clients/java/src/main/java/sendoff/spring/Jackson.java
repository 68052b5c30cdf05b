package sendoff.spring;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Type;
import java.util.Objects;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.util.ClassUtils;
import org.springframework.util.function.SingletonSupplier;
import sendoff.SendoffException;

/** The application's mapper. Jackson 2 and 3 have the same methods in different packages, so it uses reflection. */
final class Jackson {
    private final Supplier<Object> mapper;

    Jackson(BeanFactory beans) {
        mapper = SingletonSupplier.of(() -> Stream.of("tools.jackson.databind.ObjectMapper", "com.fasterxml.jackson.databind.ObjectMapper")
            .filter(name -> ClassUtils.isPresent(name, null))
            .<Object>map(name -> beans.getBeanProvider(ClassUtils.resolveClassName(name, null)).getIfUnique())
            .filter(Objects::nonNull).findFirst().orElseThrow(() -> new SendoffException("invalid",
                "a typed body needs one Jackson mapper bean, or a primary one; add spring-boot-starter-json")));
    }

    String write(Object value) {
        return (String) call(mapper.get(), "writeValueAsString", Object.class, value, "invalid", "the value cannot be written as JSON");
    }

    Function<byte[], Object> reader(Type type) {
        String problem = "the body is not JSON for " + type.getTypeName();
        Object known = call(mapper.get(), "constructType", Type.class, type, "invalid", problem);
        Class<?> javaType = ClassUtils.resolveClassName(known.getClass().getPackageName().replaceFirst("type$", "JavaType"), null);
        Object reader = call(mapper.get(), "readerFor", javaType, known, "invalid", problem);
        return body -> {
            Object value = call(reader, "readValue", byte[].class, body, "rejected", problem);
            if (value == null) throw SendoffException.reject(problem);
            return value;
        };
    }

    private static Object call(Object target, String method, Class<?> parameter, Object argument, String code, String problem) {
        try {
            return target.getClass().getMethod(method, parameter).invoke(target, argument);
        } catch (InvocationTargetException thrown) {
            if (thrown.getCause() instanceof Error fatal) throw fatal;
            String kind = thrown.getCause().getClass().getSimpleName();
            // If the class is at fault, a deploy can fix that, so the message is retried.
            var error = new SendoffException(kind.equals("InvalidDefinitionException") ? "invalid" : code, problem + " (" + kind + ")");
            error.addSuppressed(thrown.getCause()); // Not a cause, which operators would see: it quotes the body.
            throw error;
        } catch (ReflectiveOperationException error) {
            throw new IllegalStateException("this version of Jackson is not supported", error);
        }
    }
}

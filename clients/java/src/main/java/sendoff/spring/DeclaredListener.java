package sendoff.spring;

import static java.lang.System.Logger.Level.DEBUG;

import java.io.IOException;
import java.lang.annotation.Annotation;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.env.Environment;
import org.springframework.core.type.classreading.SimpleMetadataReaderFactory;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.util.ClassUtils;
import sendoff.SendoffException;

/** A bean's method that has {@link SendoffListener} or {@link SendoffSchedule}. */
record DeclaredListener(String bean, Class<?> type, Method method, Annotation options) {
    /** Looks at types, so that it finds lazy beans too. */
    static List<DeclaredListener> findAll(ConfigurableListableBeanFactory beans) {
        return Stream.of(SendoffListener.class, SendoffSchedule.class).flatMap(kind -> findAll(beans, kind).stream()).toList();
    }

    boolean isSchedule() {
        return options instanceof SendoffSchedule;
    }

    boolean isDisabled(Environment settings) {
        return options instanceof SendoffSchedule schedule && settings.resolvePlaceholders(schedule.cron()).equals(Scheduled.CRON_DISABLED);
    }

    /** The annotation's name, for errors. */
    String label() {
        return "@" + options.annotationType().getSimpleName();
    }

    private static List<DeclaredListener> findAll(ConfigurableListableBeanFactory beans, Class<? extends Annotation> kind) {
        MethodIntrospector.MetadataLookup<Annotation> annotated = method -> AnnotatedElementUtils.findMergedAnnotation(method, kind);
        var found = new ArrayList<DeclaredListener>();
        for (String name : beans.getBeanNamesForType(Object.class)) {
            Class<?> target = null;
            try {
                target = ScopedProxyUtils.isScopedTarget(name) ? null : targetClass(beans, name);
                if (target == null) continue;
                Class<?> type = ClassUtils.getUserClass(target);
                MethodIntrospector.selectMethods(type, annotated)
                    .forEach((method, options) -> found.add(new DeclaredListener(name, type, method, options)));
            } catch (RuntimeException | LinkageError error) {
                if (target != null && isInClassFile(kind, ClassUtils.getUserClass(target))) {
                    throw new SendoffException("invalid", "@" + kind.getSimpleName() + " on " + target.getName() + ": " + error);
                }
                // As for @EventListener: a library's bean may mention classes that are not there.
                System.getLogger("sendoff").log(DEBUG, "cannot look for listeners in the bean " + name, error);
            }
        }
        return found;
    }

    /** Spring records the target's class only for the proxies that it makes itself. */
    private static Class<?> targetClass(ConfigurableListableBeanFactory beans, String name) {
        Object made = beans.getSingleton(name);
        return AopUtils.isAopProxy(made) ? AopProxyUtils.ultimateTargetClass(made) : AutoProxyUtils.determineTargetClass(beans, name);
    }

    private static boolean isInClassFile(Class<? extends Annotation> kind, Class<?> type) {
        try {
            return new SimpleMetadataReaderFactory(type.getClassLoader()).getMetadataReader(type.getName()).getAnnotationMetadata()
                .hasAnnotatedMethods(kind.getName());
        } catch (IOException noClassFile) {
            return false;
        }
    }
}

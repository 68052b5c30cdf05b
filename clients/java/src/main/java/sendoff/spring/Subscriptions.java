package sendoff.spring;

import java.lang.reflect.Method;
import java.time.Duration;
import java.util.Arrays;
import java.util.function.Consumer;
import java.util.function.IntConsumer;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.context.ApplicationContext;
import org.springframework.core.annotation.MergedAnnotation;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.util.Assert;
import org.springframework.util.ReflectionUtils;
import sendoff.Limit;
import sendoff.Schedule;
import sendoff.Subscriber;
import sendoff.Worker;

/** Turns annotations into a worker's subscribers. */
record Subscriptions(Worker worker, ApplicationContext context) {
    /** The attributes that both annotations have are read by name, because annotations cannot share a supertype. */
    void add(Object bean, DeclaredListener found) {
        var given = MergedAnnotation.from(found.options());
        var level = ListenerMethod.isolationOf(given.getEnum("isolation", Isolation.class).value()).orElse(null);
        boolean hasTransaction = given.getBoolean("transaction");
        var handler = new ListenerMethod(bean, found, found.method(), hasTransaction, level, context);
        Subscriber subscriber = found.options() instanceof SendoffSchedule schedule ? schedule(schedule, handler)
            : listen((SendoffListener) found.options(), handler);
        subscriber.isolation(handler.isolation());
        if (!hasTransaction) subscriber.withoutTransaction();
        count(given.getInt("attemptsMax"), subscriber::attemptsMax);
        duration(given.getString("timeout"), subscriber::timeout);
        duration(given.getString("backoffFirst"), subscriber::backoffFirst);
        duration(given.getString("backoffMax"), subscriber::backoffMax);
        duration(given.getString("discardAfter"), subscriber::discardAfter);
        limit(given.getString("limit"), subscriber::limit);
        String onGiveUp = given.getString("onGiveUp");
        if (onGiveUp.isEmpty()) return;
        Method[] named = ReflectionUtils.getUniqueDeclaredMethods(found.type(), each -> each.getName().equals(onGiveUp));
        Assert.state(named.length == 1, "onGiveUp must name exactly one method of the bean");
        var giveUp = new ListenerMethod(bean, found, named[0], true, handler.isolation(), context);
        subscriber.onGiveUp(giveUp, giveUp.isolation());
    }

    private Subscriber listen(SendoffListener given, Worker.Handler handler) {
        Subscriber subscriber = worker.subscribe(resolve(given.name()), Arrays.stream(given.topics()).map(this::resolve).toList(), handler);
        count(given.concurrency(), subscriber::concurrency);
        count(given.batchMax(), subscriber::batchMax);
        if (given.latest()) subscriber.latest();
        if (given.continueAfterGiveUp()) subscriber.continueAfterGiveUp();
        duration(given.waitFor(), subscriber::waitFor);

        String groupBy = resolve(given.groupBy());
        if (!groupBy.isEmpty()) subscriber.groupBy(groupBy);
        limit(given.groupLimit(), subscriber::groupLimit);

        String broker = resolve(given.broker());
        if (!broker.isEmpty()) subscriber.broker(broker);
        return subscriber;
    }

    private Subscriber schedule(SendoffSchedule given, Worker.Handler handler) {
        String cron = resolve(given.cron());
        String every = resolve(given.every());
        String zone = resolve(given.zone());
        Assert.state(cron.isEmpty() != every.isEmpty(), "it must have exactly one of cron and every");
        Schedule when = cron.isEmpty() ? Schedule.every(DurationStyle.detectAndParse(every)) : Schedule.cron(cron);
        if (!zone.isEmpty()) when = when.zone(zone);
        refuseBothDayFields(cron);

        Subscriber subscriber = worker.schedule(resolve(given.name()), when, (delivery, tick) -> handler.apply(delivery));
        duration(given.periodMax(), subscriber::periodMax);
        return subscriber;
    }

    /** An expression that was copied from {@code @Scheduled} would run on more days here. */
    private static void refuseBothDayFields(String cron) {
        String[] fields = cron.strip().split("\\s+");
        boolean hasBoth = fields.length == 5 && !fields[2].matches("[*?].*") && !fields[4].matches("[*?].*");

        Assert.state(!hasBoth, "its cron would run when either day field matches, unlike @Scheduled;"
            + " to require both, write * as the day of the week and check the weekday of tick.at(); for either, use two schedules");
    }

    private static void count(int value, IntConsumer option) {
        if (value != 0) option.accept(value);
    }

    private void duration(String text, Consumer<Duration> option) {
        if (!text.isEmpty()) option.accept(DurationStyle.detectAndParse(resolve(text)));
    }

    private void limit(String text, Consumer<Limit> option) {
        String name = resolve(text);
        if (!name.isEmpty()) option.accept(LimitProperties.read(context.getEnvironment(), name));
    }

    private String resolve(String text) {
        return context.getEnvironment().resolveRequiredPlaceholders(text);
    }
}

package org.springframework.samples;

import java.util.ArrayList;
import java.util.List;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.context.SmartLifecycle;
import sendoff.Worker;
import sendoff.spring.SendoffListener;

/** A listener in a package of Spring's, as in its sample applications. It depends on a lifecycle bean through another bean. */
public record Clinic(Reminders reminders) {
    public record Reminders(Gateway gateway) {}

    @SendoffListener(name = "clinic", topics = "visits")
    void remind() {}

    public static final class Gateway implements SmartLifecycle {
        /** At this bean's start, and at its stop. */
        public final List<Boolean> wasWorkerReady = new ArrayList<>();
        private final ObjectProvider<Worker> worker;

        Gateway(ObjectProvider<Worker> worker) {
            this.worker = worker;
        }

        @Override
        public void start() {
            wasWorkerReady.add(worker.getObject().isReady());
        }

        @Override
        public void stop() {
            wasWorkerReady.add(worker.getObject().isReady());
        }

        @Override
        public boolean isRunning() {
            return wasWorkerReady.size() == 1;
        }
    }
}

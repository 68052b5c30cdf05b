import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.*;
import java.net.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.common.utils.*;

/**
 * Runs an unmodified broker, with Kafka's Java clients in the same JVM because each start costs seconds.
 * A connection to the control port carries one command, a JSON array of strings, and its JSON reply.
 *
 * <p>Arguments: the control port, and the broker's plaintext address.
 */
public class Broker {
    static final ObjectMapper JSON = new ObjectMapper();
    static Map<String, Object> client;
    static Admin admin;

    public static void main(String[] args) {
        try (var control = new ServerSocket(Integer.parseInt(args[0]), 50, InetAddress.getByName("127.0.0.1"))) {
            if (!new File("data").exists()) {
                String format = "format -c server.properties -t c2VuZG9mZi10ZXN0LWthZg"
                    + " -S SCRAM-SHA-256=[name=shop,password=hush] -S SCRAM-SHA-512=[name=shop,password=hush]";
                kafka.tools.StorageTool.execute(format.split(" "), System.out);
            }
            var config = kafka.server.KafkaConfig.fromProps(Utils.loadProps("server.properties"), false);
            new kafka.server.KafkaRaftServer(config, Time.SYSTEM).startup();
            client = Map.of("bootstrap.servers", args[1], "retry.backoff.ms", 20, "fetch.max.wait.ms", 10,
                "enable.metrics.push", false, "metric.reporters", "");
            admin = Admin.create(client);
            while (true) {
                Socket socket = control.accept();
                new Thread(() -> serve(socket)).start();
            }
        } catch (Throwable error) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    static void serve(Socket socket) {
        try (socket) {
            byte[] request = socket.getInputStream().readAllBytes();
            Object reply;
            try {
                var words = List.of(JSON.readValue(request, String[].class));
                reply = Collections.singletonMap("Ok", run(words.get(0), words.get(1), words.subList(2, words.size())));
            } catch (Exception error) {
                reply = Map.of("Err", error.toString());
            }
            socket.getOutputStream().write(JSON.writeValueAsBytes(reply));
        } catch (IOException error) {
            System.err.println(error);
        }
    }

    static Object run(String command, String topic, List<String> args) throws Exception {
        switch (command) {
            case "ready":
                await(() -> admin.describeCluster().nodes().get().size() >= Integer.parseInt(args.get(0)));
                for (String name : admin.listTopics().names().get()) awaitLeaders(name);
                return null;
            case "create":
                var config = new HashMap<String, String>();
                for (int i = 1; i < args.size(); i += 2) config.put(args.get(i), args.get(i + 1));
                var wanted = new NewTopic(topic, Optional.of(Integer.valueOf(args.get(0))), Optional.empty());
                admin.createTopics(List.of(wanted.configs(config))).all().get();
                awaitLeaders(topic);
                return null;
            case "allow":
                var acl = new AclBinding(new ResourcePattern(ResourceType.TOPIC, topic, PatternType.LITERAL),
                    new AccessControlEntry("User:shop", "*", AclOperation.fromString(args.get(0)), AclPermissionType.ALLOW));
                admin.createAcls(List.of(acl)).all().get();
                await(() -> !admin.describeAcls(acl.toFilter()).values().get().isEmpty());
                return null;
            case "leader":
                return describe(topic).partitions().get(0).leader().id();
            case "committed":
                return admin.listConsumerGroupOffsets(args.get(0)).partitionsToOffsetAndMetadata().get().entrySet().stream()
                    .filter(entry -> entry.getKey().topic().equals(topic)).mapToLong(entry -> entry.getValue().offset()).sum();
            case "produce":
                try (var producer = new KafkaProducer<>(client, new StringSerializer(), new StringSerializer())) {
                    var sent = args.stream().map(key -> producer.send(new ProducerRecord<>(topic, key, "java"))).toList();
                    for (var result : sent) result.get();
                }
                return null;
            case "consume":
                return consume(topic);
            default:
                throw new IllegalArgumentException(command);
        }
    }

    static List<Object> consume(String topic) throws Exception {
        var records = new ArrayList<Object>();
        try (var consumer = new KafkaConsumer<>(client, new StringDeserializer(), new StringDeserializer())) {
            var partitions = partitions(topic);
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            var ends = consumer.endOffsets(partitions);
            await(() -> {
                for (var record : consumer.poll(Duration.ofMillis(20))) {
                    var headers = new ArrayList<Object>();
                    for (var header : record.headers()) {
                        headers.add(Arrays.asList(header.key(), header.value() == null ? null : new String(header.value(), UTF_8)));
                    }
                    records.add(Arrays.asList(record.partition(), record.timestamp(), record.key(), record.value(), headers));
                }
                return partitions.stream().allMatch(partition -> consumer.position(partition) >= ends.get(partition));
            });
        }
        return records;
    }

    static TopicDescription describe(String topic) throws Exception {
        return admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic);
    }

    static List<TopicPartition> partitions(String topic) throws Exception {
        return describe(topic).partitions().stream().map(info -> new TopicPartition(topic, info.partition())).toList();
    }

    /** Only a working leader answers a request for offsets. */
    static void awaitLeaders(String topic) throws Exception {
        await(() -> {
            var latest = new HashMap<TopicPartition, OffsetSpec>();
            for (var partition : partitions(topic)) latest.put(partition, OffsetSpec.latest());
            return admin.listOffsets(latest).all().get() != null;
        });
    }

    static void await(Callable<Boolean> condition) throws Exception {
        for (long start = System.nanoTime(); System.nanoTime() - start < 120e9; Thread.sleep(10)) {
            try {
                if (condition.call()) return;
            } catch (ExecutionException error) {
                if (!(error.getCause() instanceof RetriableException)) throw error;
            }
        }
        throw new TimeoutException();
    }
}

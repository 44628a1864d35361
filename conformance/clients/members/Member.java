import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.regex.Pattern;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** One member of a group: see README.md. Arguments: PROTOCOL BOOTSTRAP GROUP TOPIC. */
public class Member {
    private static final StringDeserializer TEXT = new StringDeserializer();

    public static void main(String[] args) {
        switch (args[0]) {
            case "transactions" -> produceInTransactions(args);
            case "share" -> consumeShared(args);
            default -> consume(args);
        }
    }

    private static void produceInTransactions(String[] args) {
        Properties config = connection(args[1]);
        config.put("transactional.id", args[2]);
        StringSerializer text = new StringSerializer();
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(config, text, text)) {
            producer.initTransactions();
            Scanner lines = new Scanner(System.in);
            while (lines.hasNextLine() && lines.nextLine().equals("commit")) {
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(args[3], "x"));
                producer.commitTransaction();
                System.out.println("done");
            }
        }
    }

    private static void consumeShared(String[] args) {
        Properties config = connection(args[1]);
        config.put("group.id", args[2]);
        ConcurrentLinkedQueue<String> commands = readCommands();
        try (var consumer = new KafkaShareConsumer<>(config, TEXT, TEXT)) {
            consumer.subscribe(List.of(args[3]));
            while (!commands.contains("close")) {
                var records = consumer.poll(Duration.ofMillis(100));
                records.forEach(r -> System.out.println("record " + r.value()));
                if (!records.isEmpty() && commands.remove("commit")) {
                    var errors = consumer.commitSync().values().stream();
                    System.out.println(errors.allMatch(e -> e.isEmpty()) ? "done" : "failed");
                }
            }
        }
    }

    private static void consume(String[] args) {
        String instance = System.getenv("INSTANCE");
        Properties config = connection(args[1]);
        config.put("group.protocol", args[0]);
        config.put("group.id", args[2]);
        config.put("auto.offset.reset", "earliest");
        config.put("enable.auto.commit", "false");
        config.put("metadata.max.age.ms", "2000");
        if (instance != null) {
            config.put("group.instance.id", instance);
        } else if (args[0].equals("classic")) {
            config.put("session.timeout.ms", "10000");
        }
        if (System.getenv("DEFAULTS") != null) {
            config.keySet().removeAll(List.of("metadata.max.age.ms", "session.timeout.ms"));
        }
        if (System.getenv("COMMIT_MS") != null) {
            config.put("enable.auto.commit", "true");
            config.put("auto.commit.interval.ms", System.getenv("COMMIT_MS"));
        }
        System.getenv().getOrDefault("SETTINGS", "").lines()
                .map(line -> line.split("=", 2))
                .forEach(setting -> config.put(setting[0], setting[1]));
        ConcurrentLinkedQueue<String> commands = readCommands();
        try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(config, TEXT, TEXT)) {
            if (System.getenv("CONNECT_FIRST") != null) {
                consumer.partitionsFor(args[3]); // otherwise loading the library is measured too
            }
            System.out.println("subscribes " + System.currentTimeMillis());
            subscribe(consumer, args[3], args[0]);
            List<String> values = new ArrayList<>();
            while (true) {
                var records = consumer.poll(Duration.ofMillis(100));
                records.forEach(r -> System.out.println("record " + r.value()));
                records.forEach(r -> values.add(r.value()));
                String command = commands.poll();
                if (command == null) {
                    continue;
                }
                if (command.equals("close")) {
                    return;
                }
                if (!command.equals("commit")) {
                    copy(consumer, args, values, command.equals("copy"));
                } else if (!commit(consumer)) {
                    System.out.println("failed");
                    continue;
                }
                values.clear();
                System.out.println("done");
            }
        }
    }

    /** Returns whether the commit has succeeded. */
    private static boolean commit(KafkaConsumer<?, ?> consumer) {
        try {
            consumer.commitSync();
            return true;
        } catch (KafkaException error) {
            System.err.println("commit: " + error);
            return false;
        }
    }

    /** How to connect. With the CA in KAFKA_CA, the client uses TLS. */
    private static Properties connection(String bootstrap) {
        Properties config = new Properties();
        config.put("bootstrap.servers", bootstrap);
        String ca = System.getenv("KAFKA_CA");
        if (ca != null) {
            config.put("security.protocol", "SSL");
            config.put("ssl.truststore.type", "PEM");
            config.put("ssl.truststore.location", ca);
        }
        return config;
    }

    private static ConcurrentLinkedQueue<String> readCommands() {
        ConcurrentLinkedQueue<String> commands = new ConcurrentLinkedQueue<>();
        Thread reader = new Thread(() -> {
            Scanner lines = new Scanner(System.in);
            while (lines.hasNextLine()) {
                commands.add(lines.nextLine());
            }
            commands.add("close");
        });
        reader.setDaemon(true);
        reader.start();
        return commands;
    }

    private static void subscribe(KafkaConsumer<?, ?> consumer, String topic, String protocol) {
        if (!topic.startsWith("^")) {
            consumer.subscribe(List.of(topic), new Listener());
        } else if (protocol.equals("consumer")) {
            consumer.subscribe(new SubscriptionPattern(topic), new Listener());
        } else {
            consumer.subscribe(Pattern.compile(topic), new Listener());
        }
    }

    /** Reports the partitions, before the client gives up revoked ones. */
    private static class Listener implements ConsumerRebalanceListener {
        private final TreeSet<Integer> assigned = new TreeSet<>();

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> added) {
            added.forEach(p -> assigned.add(p.partition()));
            report();
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> removed) {
            removed.forEach(p -> assigned.remove(p.partition()));
            report();
        }

        private void report() {
            StringBuilder line = new StringBuilder("assigned " + System.currentTimeMillis());
            assigned.forEach(p -> line.append(' ').append(p));
            System.out.println(line);
        }
    }

    private static void copy(
            KafkaConsumer<?, ?> consumer, String[] args, List<String> values, boolean isCommitted) {
        Properties config = connection(args[1]);
        config.put("transactional.id", args[2] + "-copy");
        StringSerializer text = new StringSerializer();
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(config, text, text)) {
            producer.initTransactions();
            producer.beginTransaction();
            values.forEach(v -> producer.send(new ProducerRecord<>(args[3] + "-copy", v)));
            Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
            for (TopicPartition p : consumer.assignment()) {
                offsets.put(p, new OffsetAndMetadata(consumer.position(p)));
            }
            producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
            if (isCommitted) {
                producer.commitTransaction();
            } else {
                producer.abortTransaction();
            }
        }
    }
}

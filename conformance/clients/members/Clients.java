import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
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

/** Kafka's own consumers and producer. Each public method runs a member until it is stopped. */
class Clients {
    private static final StringDeserializer TEXT = new StringDeserializer();

    public static void consume(Member member) throws InterruptedException {
        try (var consumer = new KafkaConsumer<>(settings(member), TEXT, TEXT)) {
            if (member.options().containsKey("connect_first")) {
                consumer.partitionsFor(member.topic());
            }
            member.say("subscribes");
            subscribe(consumer, member);
            List<String> values = new ArrayList<>();
            while (member.isRunning()) {
                for (var record : consumer.poll(Duration.ofMillis(member.number("poll_ms", 100)))) {
                    member.process(record.partition(), record.offset(), record.value());
                    values.add(record.value());
                }
                if (member.commands().poll() instanceof String command) {
                    execute(command, consumer, member, values);
                }
            }
            Thread.sleep(member.number("close_ms", 0));
        }
    }

    public static void consumeShared(Member member) {
        Properties config = member.connection();
        config.put("group.id", member.group());
        try (var consumer = new KafkaShareConsumer<>(config, TEXT, TEXT)) {
            consumer.subscribe(List.of(member.topic()));
            while (member.isRunning()) {
                var records = consumer.poll(Duration.ofMillis(100));
                records.forEach(r -> member.process(r.partition(), r.offset(), r.value()));
                if (!records.isEmpty() && member.commands().remove("commit")) {
                    var errors = consumer.commitSync().values().stream();
                    member.say(errors.allMatch(e -> e.isEmpty()) ? "done" : "failed");
                }
            }
        }
    }

    public static void produceInTransactions(Member member) throws InterruptedException {
        try (var producer = createProducer(member, member.group())) {
            producer.initTransactions();
            while (member.isRunning()) {
                if (member.commands().poll(100, TimeUnit.MILLISECONDS) != null) {
                    producer.beginTransaction();
                    producer.send(new ProducerRecord<>(member.topic(), "x"));
                    producer.commitTransaction();
                    member.say("done");
                }
            }
        }
    }

    private static Properties settings(Member member) {
        Map<String, String> options = member.options();
        Properties config = member.connection();
        config.put("group.id", member.group());
        config.put("auto.offset.reset", options.getOrDefault("reset", "earliest"));
        boolean isManual = options.getOrDefault("commits", "auto").equals("manual");
        config.put("enable.auto.commit", !isManual || options.containsKey("commit_ms"));
        member.pass("commit_ms", config, "auto.commit.interval.ms");
        member.pass("instance", config, "group.instance.id");
        if (member.protocol().equals("consumer")) {
            config.put("group.protocol", "consumer");
        } else {
            config.put("group.protocol", "classic");
            member.pass("session_ms", config, "session.timeout.ms");
        }
        if (member.protocol().equals("cooperative")) {
            config.put("partition.assignment.strategy", CooperativeStickyAssignor.class.getName());
        }
        if (options.containsKey("quick")) {
            config.put("metadata.max.age.ms", "2000");
        }
        System.getenv().getOrDefault("SETTINGS", "").lines()
                .map(line -> line.split("=", 2))
                .forEach(setting -> config.put(setting[0], setting[1]));
        return config;
    }

    private static void subscribe(KafkaConsumer<?, ?> consumer, Member member) {
        String topic = member.topic();
        if (!topic.startsWith("^")) {
            consumer.subscribe(List.of(topic), member);
        } else if (member.protocol().equals("consumer")) {
            consumer.subscribe(new SubscriptionPattern(topic), member);
        } else {
            consumer.subscribe(Pattern.compile(topic), member);
        }
    }

    private static void execute(
            String command, KafkaConsumer<?, ?> consumer, Member member, List<String> values) {
        try {
            if (command.equals("commit")) {
                consumer.commitSync();
            } else {
                copy(consumer, member, values, command.equals("copy"));
            }
            values.clear();
            member.say("done");
        } catch (KafkaException error) {
            member.say("failed " + error);
        }
    }

    private static void copy(
            KafkaConsumer<?, ?> consumer, Member member, List<String> values, boolean isCommitted) {
        try (var producer = createProducer(member, member.group() + "-copy")) {
            producer.initTransactions();
            producer.beginTransaction();
            values.forEach(v -> producer.send(new ProducerRecord<>(member.topic() + "-copy", v)));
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

    private static KafkaProducer<String, String> createProducer(Member member, String id) {
        Properties config = member.connection();
        config.put("transactional.id", id);
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }
}

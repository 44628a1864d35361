import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import java.util.concurrent.CountDownLatch;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.processor.api.Processor;
import org.apache.kafka.streams.processor.api.ProcessorContext;
import org.apache.kafka.streams.processor.api.Record;

/** Runs Java consumers or Kafka Streams instances. ../host.py describes commands and events. */
public class Members {
    private static final StringDeserializer TEXT = new StringDeserializer();

    public static void main(String[] args) {
        Map<String, Member> members = new HashMap<>();
        System.out.println("ready");
        for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); ) {
            String[] words = lines.nextLine().split(" ");
            if (words[0].equals("stop")) {
                members.remove(words[1]).stop.countDown();
                continue;
            }
            Member member = new Member(words[1], words[2], words[3], words[4], words[5],
                    words[6], Long.parseLong(words[7]), Long.parseLong(words[8]),
                    new CountDownLatch(1));
            members.put(member.name, member);
            new Thread(() -> member.run(args[0])).start();
        }
        Runtime.getRuntime().halt(0);
    }

    private record Member(String name, String protocol, String bootstrap, String group,
            String topic, String reset, long assignMs, long revokeMs, CountDownLatch stop)
            implements ConsumerRebalanceListener {

        void run(String client) {
            Properties config = new Properties();
            config.put("bootstrap.servers", bootstrap);
            config.put("client.id", name);
            config.put("group.protocol", protocol);
            config.put("auto.offset.reset", reset);
            config.put("enable.metrics.push", "false");
            config.put("metric.reporters", "");
            try {
                if (client.equals("kafka-streams")) {
                    stream(config);
                } else {
                    consume(config);
                }
            } catch (RuntimeException | InterruptedException error) {
                say("error " + error.toString().replace('\n', ' '));
            }
            say("closed");
        }

        void consume(Properties config) {
            config.put("group.id", group);
            if (protocol.equals("cooperative")) {
                String assignor = CooperativeStickyAssignor.class.getName();
                config.put("group.protocol", "classic");
                config.put("partition.assignment.strategy", assignor);
            }
            try (var consumer = new KafkaConsumer<>(config, TEXT, TEXT)) {
                consumer.subscribe(List.of(topic), this);
                while (stop.getCount() > 0) {
                    var records = consumer.poll(Duration.ofMillis(200));
                    records.forEach(r -> say("record " + r.partition() + " " + r.offset()));
                }
            }
        }

        void stream(Properties config) throws InterruptedException {
            config.put("application.id", group);
            Topology topology = new Topology().addSource("in", TEXT, TEXT, topic);
            topology.addProcessor("work", () -> new Task(this), "in");
            try (var streams = new KafkaStreams(topology, config)) {
                streams.start();
                stop.await();
                // By default, a classic instance stays in its group until its session expires.
                streams.close(CloseOptions.groupMembershipOperation(
                        CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
            }
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            report("assigned", partitions, assignMs);
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            report("revoking", partitions, revokeMs);
            report("revoked", partitions, 0);
        }

        @Override
        public void onPartitionsLost(Collection<TopicPartition> partitions) {
            report("lost", partitions, 0);
        }

        void report(String event, Collection<TopicPartition> partitions, long pauseMs) {
            if (partitions.isEmpty()) {
                return;
            }
            var numbers = partitions.stream().map(p -> " " + p.partition());
            say(event + numbers.collect(Collectors.joining()));
            try {
                Thread.sleep(pauseMs);
            } catch (InterruptedException error) {
                throw new IllegalStateException(error);
            }
        }

        void say(String text) {
            System.out.println(System.nanoTime() + " " + name + " " + text);
        }
    }

    /** Tasks start and close one by one, so each takes a share of the callback's duration. */
    private static class Task implements Processor<String, String, Void, Void> {
        private static final int TYPICAL_TASKS = 3;
        private final Member member;
        private List<TopicPartition> partition = List.of();
        private ProcessorContext<Void, Void> context;

        Task(Member member) {
            this.member = member;
        }

        @Override
        public void init(ProcessorContext<Void, Void> context) {
            this.context = context;
            partition = List.of(new TopicPartition(member.topic, context.taskId().partition()));
            member.report("assigned", partition, member.assignMs / TYPICAL_TASKS);
        }

        @Override
        public void process(Record<String, String> record) {
            var source = context.recordMetadata().orElseThrow();
            member.say("record " + source.partition() + " " + source.offset());
        }

        @Override
        public void close() {
            member.report("revoking", partition, member.revokeMs / TYPICAL_TASKS);
            member.report("revoked", partition, 0);
        }
    }
}

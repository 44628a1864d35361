import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.processor.api.Processor;
import org.apache.kafka.streams.processor.api.ProcessorContext;
import org.apache.kafka.streams.processor.api.Record;

/** An instance of a Kafka Streams application without state. Its tasks count as partitions. */
class Tasks {
    private static final StringDeserializer TEXT = new StringDeserializer();

    static void stream(Member member) throws InterruptedException {
        Properties config = member.connection();
        config.put("application.id", member.group());
        config.put("group.protocol", member.protocol());
        member.pass("reset", config, "auto.offset.reset");
        Topology topology = new Topology().addSource("in", TEXT, TEXT, member.topic());
        topology.addProcessor("work", () -> new Task(member), "in");
        try (var streams = new KafkaStreams(topology, config)) {
            member.say("subscribes");
            streams.start();
            member.stop().await();
            if (member.options().containsKey("leaves")) {
                streams.close(CloseOptions.groupMembershipOperation(
                        CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
            }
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
            partition = List.of(new TopicPartition(member.topic(), context.taskId().partition()));
            member.report("assigned", partition, member.number("assign_ms", 0) / TYPICAL_TASKS);
        }

        @Override
        public void process(Record<String, String> record) {
            var source = context.recordMetadata().orElseThrow();
            member.process(source.partition(), source.offset(), record.value());
        }

        @Override
        public void close() {
            member.report("revoking", partition, member.number("revoke_ms", 0) / TYPICAL_TASKS);
            member.report("revoked", partition, 0);
        }
    }
}

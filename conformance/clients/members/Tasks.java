import java.time.Duration;
import java.util.Properties;
import java.util.Scanner;
import java.util.TreeSet;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.processor.api.ContextualProcessor;
import org.apache.kafka.streams.processor.api.ProcessorContext;
import org.apache.kafka.streams.processor.api.Record;

/**
 * An instance of a Kafka Streams application without state: see README.md. It prints the partitions
 * of the tasks that run. Arguments: PROTOCOL BOOTSTRAP APPLICATION TOPIC.
 */
public class Tasks {
    private static final TreeSet<Integer> running = new TreeSet<>();

    private static synchronized void print(int partition, boolean runs) {
        if (runs ? running.add(partition) : running.remove(partition)) {
            StringBuilder line = new StringBuilder("assigned " + System.currentTimeMillis());
            running.forEach(p -> line.append(' ').append(p));
            System.out.println(line);
        }
    }

    private static class Task extends ContextualProcessor<String, String, Void, Void> {
        @Override
        public void init(ProcessorContext<Void, Void> context) {
            super.init(context);
            print(context.taskId().partition(), true);
        }

        @Override
        public void process(Record<String, String> record) {}

        @Override
        public void close() {
            print(context().taskId().partition(), false);
        }
    }

    public static void main(String[] args) {
        Properties config = new Properties();
        config.put("bootstrap.servers", args[1]);
        config.put("application.id", args[2]);
        config.put("group.protocol", args[0]);
        config.put("default.key.serde", Serdes.String().getClass());
        config.put("default.value.serde", Serdes.String().getClass());
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream(args[3]).process(Task::new);
        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        System.out.println("subscribes " + System.currentTimeMillis());
        streams.start();
        try (Scanner commands = new Scanner(System.in)) {
            while (commands.hasNextLine()) {
                if (commands.nextLine().equals("close")) {
                    streams.close(Duration.ofSeconds(30));
                    System.exit(0);
                }
            }
        }
    }
}

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Hosts groups of four consumers for shutdowns.py: see README.md. Arguments: CLIENT PROTOCOL
 * COMMITS BOOTSTRAP TOPIC GROUP ...
 */
public class Consumers {
    private static final int CONSUMERS = 4;
    private static final Map<String, Long> GAPS_MS = new ConcurrentHashMap<>();

    public static void main(String[] args) {
        List<String> groups = List.of(args).subList(5, args.length);
        for (String group : groups) {
            for (int n = 0; n < CONSUMERS; n++) {
                int number = n;
                new Thread(() -> consume(args, group, number)).start();
            }
        }
        Scanner input = new Scanner(System.in);
        groups.forEach(any -> GAPS_MS.put(input.next(), input.nextLong()));
    }

    private static void consume(String[] args, String group, int number) {
        Properties config = new Properties();
        config.put("group.protocol", args[1]);
        config.put("bootstrap.servers", args[3]);
        config.put("group.id", group);
        StringDeserializer text = new StringDeserializer();
        try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(config, text, text)) {
            consumer.subscribe(List.of(args[4]));
            int count = 0;
            while (!GAPS_MS.containsKey(group)) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    System.out.println(
                            "processed " + group + " " + record.partition() + " " + record.offset());
                }
                if (count != consumer.assignment().size()) {
                    count = consumer.assignment().size();
                    System.out.println("owns " + group + " " + number + " " + count);
                }
            }
            Thread.sleep(number * GAPS_MS.get(group));
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }
}

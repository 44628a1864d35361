import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.common.TopicPartition;

/** One member of a host: its options, the commands for it, and its events. */
record Member(String name, String protocol, String bootstrap, String group, String topic,
        Map<String, String> options, BlockingQueue<String> commands, CountDownLatch stop)
        implements ConsumerRebalanceListener {

    /** Takes the arguments of the command `start`. */
    static Member parse(List<String> words) {
        Map<String, String> options = words.stream().skip(5).map(pair -> pair.split("="))
                .collect(Collectors.toMap(pair -> pair[0], pair -> pair[1]));
        return new Member(words.get(0), words.get(1), words.get(2), words.get(3), words.get(4),
                options, new LinkedBlockingQueue<>(), new CountDownLatch(1));
    }

    boolean isRunning() {
        return stop.getCount() > 0;
    }

    long number(String option, long otherwise) {
        return options.containsKey(option) ? Long.parseLong(options.get(option)) : otherwise;
    }

    /** Copies an option into the client's settings, if the member has it. */
    void pass(String option, Properties config, String setting) {
        if (options.containsKey(option)) {
            config.put(setting, options.get(option));
        }
    }

    /** How to connect. With the CA in KAFKA_CA, the client uses TLS. */
    Properties connection() {
        Properties config = new Properties();
        config.put("bootstrap.servers", bootstrap);
        pass("client_id", config, "client.id");
        // The metrics of hundreds of clients would keep the host busy.
        config.put("enable.metrics.push", "false");
        config.put("metric.reporters", "");
        String ca = System.getenv("KAFKA_CA");
        if (ca != null) {
            config.put("security.protocol", "SSL");
            config.put("ssl.truststore.type", "PEM");
            config.put("ssl.truststore.location", ca);
        }
        return config;
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        report("assigned", partitions, number("assign_ms", 0));
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        report("revoking", partitions, number("revoke_ms", 0));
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

    void process(int partition, long offset, String value) {
        say("record " + partition + " " + offset + " " + value);
    }

    void say(String text) {
        System.out.println(System.nanoTime() + " " + name + " " + text.replace('\n', ' '));
    }
}

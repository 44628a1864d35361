import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;

/** Runs members of the Java client in its argument, each in a thread. See ../README.md. */
public class Host {
    public static void main(String[] args) {
        Map<String, Member> members = new HashMap<>();
        System.out.println("ready");
        for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); ) {
            List<String> words = List.of(lines.nextLine().split(" "));
            String name = words.get(1);
            switch (words.getFirst()) {
                case "start" -> {
                    Member member = Member.parse(words.subList(1, words.size()));
                    members.put(name, member);
                    new Thread(() -> run(args[0], member)).start();
                }
                case "stop" -> members.remove(name).stop().countDown();
                default -> members.get(name).commands().add(words.getFirst());
            }
        }
        Runtime.getRuntime().halt(0);
    }

    private static void run(String client, Member member) {
        try {
            switch (member.protocol()) {
                case "transactions" -> Clients.produceInTransactions(member);
                case "share" -> Clients.consumeShared(member);
                case String _ when client.equals("kafka-streams") -> Tasks.stream(member);
                default -> Clients.consume(member);
            }
        } catch (RuntimeException | InterruptedException error) {
            member.say("failed " + error);
        }
        member.say("closed");
    }
}

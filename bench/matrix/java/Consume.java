import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Prints a topic's values with Apache Kafka's Java consumer. */
public class Consume {
    public static void main(String[] args) {
        Map<String, Object> config = Map.of(
                "bootstrap.servers", System.getenv("RCC_BOOTSTRAP"),
                "group.id", System.getenv("RCC_GROUP"),
                "auto.offset.reset", System.getenv("RCC_RESET"),
                "isolation.level", "read_committed");
        var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        var closed = new CountDownLatch(1);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            consumer.wakeup();
            try {
                closed.await();
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        }));

        try (consumer) {
            consumer.subscribe(List.of(System.getenv("RCC_TOPIC")));
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.println(line(record.value()));
                }
            }
        } catch (WakeupException e) {
            // The shutdown hook ended the poll.
        } finally {
            closed.countDown();
        }
    }

    private static String line(byte[] value) {
        return value == null ? "null" : new String(value, StandardCharsets.UTF_8).replaceAll("\\p{Cntrl}", "?");
    }
}

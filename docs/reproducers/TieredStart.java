import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/** Shows an aborted record after a tiered partition has moved. Usage: java -cp 'libs/*' TieredStart.java BOOTSTRAP */
public class TieredStart {
    static String boot;
    static TopicPartition partition = new TopicPartition("tiered-" + System.currentTimeMillis(), 0);

    public static void main(String[] args) throws Exception {
        boot = args[0];
        String topic = partition.topic();
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", boot));
             var p = new KafkaProducer<>(Map.<String, Object>of("bootstrap.servers", boot, "transactional.id", topic), new StringSerializer(), new ByteArraySerializer())) {
            var ids = admin.describeCluster().nodes().get().stream().map(n -> n.id()).toList();
            if (ids.size() < 3) throw new IllegalStateException("start three brokers: by default, the transaction log needs three replicas");
            admin.createTopics(List.of(new NewTopic(topic, Map.of(0, List.of(ids.get(0))))
                .configs(Map.of("remote.storage.enable", "true", "segment.bytes", "1048576", "local.retention.bytes", "1")))).all().get();
            p.initTransactions();
            p.beginTransaction();
            for (int i = 0; i < 2; i++) p.send(new ProducerRecord<>(topic, 0, "ABORTED", new byte[600_000])).get(); // one in each segment
            p.abortTransaction();
            while (admin.listOffsets(Map.of(partition, OffsetSpec.earliestLocal())).all().get().get(partition).offset() == 0) Thread.sleep(500);
            System.out.println("before the move: " + read());
            admin.alterPartitionReassignments(Map.of(partition, Optional.of(new NewPartitionReassignment(List.of(ids.get(1)))))).all().get();
            while (!admin.listPartitionReassignments().reassignments().get().isEmpty()) Thread.sleep(200);
            Thread.sleep(2000);
            System.out.println("after the move:  " + read());
        }
    }

    static List<String> read() {
        var config = Map.<String, Object>of("bootstrap.servers", boot, "isolation.level", "read_committed");
        try (var c = new KafkaConsumer<>(config, new StringDeserializer(), new ByteArrayDeserializer())) {
            c.assign(List.of(partition));
            c.seek(partition, 0);
            var got = new ArrayList<String>();
            while (c.position(partition) < 3) for (var r : c.poll(Duration.ofSeconds(1))) got.add(r.offset() + " " + r.key());
            return got;
        }
    }
}

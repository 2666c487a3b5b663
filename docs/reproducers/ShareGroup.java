import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;

/**
 * Writes aborted records and then a plain one, which a read_committed share group should get.
 * Usage: java -cp 'libs/*' ShareGroup.java BOOTSTRAP ABORTED_RECORDS START_OFFSET
 */
public class ShareGroup {
    public static void main(String[] args) throws Exception {
        String boot = args[0], name = "share-" + UUID.randomUUID();
        int aborted = Integer.parseInt(args[1]);
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", boot));
             var txn = producer(Map.of("bootstrap.servers", boot, "transactional.id", name, "linger.ms", 10_000));
             var plain = producer(Map.of("bootstrap.servers", boot))) {
            if (admin.describeCluster().nodes().get().size() < 3) throw new IllegalStateException("start three brokers: by default, the transaction log needs three replicas");
            admin.createTopics(List.of(new NewTopic(name, 1, (short) 1))).all().get();
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, name),
                List.of(set("share.isolation.level", "read_committed"), set("share.auto.offset.reset", "earliest")))).all().get();
            txn.initTransactions();
            txn.beginTransaction();
            for (int i = 0; i < aborted; i++) txn.send(new ProducerRecord<>(name, 0, null, "ABORTED"));
            txn.flush();
            txn.abortTransaction();
            var partition = new TopicPartition(name, 0);
            while (admin.listOffsets(Map.of(partition, OffsetSpec.latest())).all().get().get(partition).offset() <= aborted) Thread.sleep(100);
            plain.send(new ProducerRecord<>(name, "plain")).get();
            admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(Long.parseLong(args[2])))).all().get();
        }
        var got = new ArrayList<String>();
        try (var c = new KafkaShareConsumer<>(Map.<String, Object>of("bootstrap.servers", boot, "group.id", name), new StringDeserializer(), new StringDeserializer())) {
            c.subscribe(List.of(name));
            for (long end = System.currentTimeMillis() + 30_000; got.isEmpty() && System.currentTimeMillis() < end; ) {
                for (var r : c.poll(Duration.ofMillis(500))) got.add(r.offset() + " " + r.value());
            }
        }
        System.out.println("within 30 s: " + got);
    }

    static KafkaProducer<String, String> producer(Map<String, Object> config) {
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    static AlterConfigOp set(String key, String value) {
        return new AlterConfigOp(new ConfigEntry(key, value), AlterConfigOp.OpType.SET);
    }
}

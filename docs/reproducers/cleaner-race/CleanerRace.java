import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;

/**
 * Shows Kafka's own consumer, or a new replica, skipping records while the cleaner merges segments.
 * It needs two or more brokers with the sleeps of Pauses.java and log.cleaner.backoff.ms=100.
 * Usage: java -cp 'libs/*' CleanerRace.java BOOTSTRAP consumer|replica
 */
public class CleanerRace {
    static final int SEGMENTS = 100, ATTEMPTS = 40, SEGMENT_MS = 1000;
    static Admin admin;
    static KafkaProducer<String, byte[]> producer;
    static Map<String, Object> clientConfig;
    static List<Integer> brokers;
    static TopicPartition partition;
    static long timestamp;

    public static void main(String[] args) throws Exception {
        clientConfig = Map.of("bootstrap.servers", args[0], "linger.ms", 0, "fetch.max.wait.ms", 10);
        admin = Admin.create(clientConfig);
        producer = new KafkaProducer<>(clientConfig, new StringSerializer(), new ByteArraySerializer());
        brokers = admin.describeCluster().nodes().get().stream().map(Node::id).sorted().toList();
        for (int attempt = 1; attempt <= ATTEMPTS; attempt++) {
            writeCleanedSegments();
            if (args[1].equals("replica") ? raceWithReplica() : raceWithConsumer()) {
                System.out.println("(attempt " + attempt + ", " + partition + ")");
                return;
            }
            admin.deleteTopics(List.of(partition.topic())).all().get();
        }
        throw new IllegalStateException("no Fetch has met the race");
    }

    /** Leaves segments that each have a record with a unique key, and then a gap. They were too large to be merged. */
    static void writeCleanedSegments() throws Exception {
        String topic = "cleaner-race-" + System.currentTimeMillis();
        partition = new TopicPartition(topic, 0);
        timestamp = System.currentTimeMillis() - 2 * SEGMENTS * 2 * SEGMENT_MS;
        var config = Map.of("segment.bytes", "1048576", "segment.ms", "" + SEGMENT_MS, "min.cleanable.dirty.ratio", "0");
        admin.createTopics(List.of(new NewTopic(topic, Map.of(0, List.of(brokers.get(0)))).configs(config))).all().get();
        for (int i = 0; i < SEGMENTS; i++) {
            startSegment("unique " + i);
            write("overwritten", 530_000);
        }
        startSegment("overwritten");
        var compact = new AlterConfigOp(new ConfigEntry("cleanup.policy", "compact"), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.TOPIC, topic), List.of(compact))).all().get();
        while (size(brokers.get(0)) > 1_000_000) Thread.sleep(100);
    }

    static boolean raceWithConsumer() throws Exception {
        startSegment("overwritten"); // the cleaner's next pass merges all segments
        var missing = missingOffsets();
        if (missing.isEmpty()) return false;
        print("during the merge:", missing);
        print("after the merge: ", missingOffsets());
        return true;
    }

    static boolean raceWithReplica() throws Exception {
        int old = brokers.get(0), added = brokers.get(1);
        reassign(old, added);
        while (size(added) == 0) Thread.sleep(10);
        startSegment("overwritten");
        while (!admin.listPartitionReassignments().reassignments().get().isEmpty()) Thread.sleep(100);
        Thread.sleep(3000); // the merge ends
        var before = missingOffsets();
        reassign(added, old);
        admin.electLeaders(ElectionType.PREFERRED, Set.of(partition)).all().get();
        Thread.sleep(3000); // the new replica's own merge ends, and the consumer can find the leader
        var after = missingOffsets();
        var again = missingOffsets();
        if (!before.isEmpty() || !again.equals(after)) return false; // these reads have met a late merge themselves
        if (after.isEmpty()) return false;
        print("from the old replica:", before);
        print("from the new replica:", after);
        print("from it once more:   ", again);
        return true;
    }

    static void startSegment(String key) throws Exception {
        timestamp += 2 * SEGMENT_MS;
        write(key, 1);
    }

    static void write(String key, int size) throws Exception {
        producer.send(new ProducerRecord<>(partition.topic(), 0, timestamp, key, new byte[size])).get();
    }

    static void reassign(Integer... replicas) throws Exception {
        admin.alterPartitionReassignments(Map.of(partition, Optional.of(new NewPartitionReassignment(List.of(replicas))))).all().get();
    }

    static long size(int broker) throws Exception {
        return admin.describeLogDirs(List.of(broker)).allDescriptions().get().get(broker).values().stream()
            .map(dir -> dir.replicaInfos().get(partition)).filter(Objects::nonNull).mapToLong(ReplicaInfo::size).sum();
    }

    /** Reads the log, and returns the offsets of the unique keys that it did not get. */
    static Set<Long> missingOffsets() {
        var missing = new TreeSet<Long>();
        for (long i = 0; i < SEGMENTS; i++) missing.add(2 * i);
        try (var c = new KafkaConsumer<>(clientConfig, new StringDeserializer(), new ByteArrayDeserializer())) {
            c.assign(List.of(partition));
            c.seek(partition, 0);
            while (c.position(partition) < 2 * SEGMENTS) for (var r : c.poll(Duration.ofSeconds(1))) missing.remove(r.offset());
        }
        return missing;
    }

    static void print(String when, Set<Long> missing) {
        System.out.println(when + (missing.isEmpty() ? " all unique keys" : " unique keys are MISSING\n(offsets " + missing + ")"));
    }
}

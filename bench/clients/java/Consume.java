import java.nio.ByteBuffer;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Properties;
import java.util.Scanner;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteBufferDeserializer;

/**
 * Runs benchmark jobs with the Java client until standard input ends. See internal/job for the
 * protocol and internal/checksum for the arithmetic. It reports no peak memory, which would be that
 * of all jobs so far.
 */
public final class Consume {
    private static final long MULTIPLIER = 0x9e3779b97f4a7c15L;
    private static final int SENT_AT = 8, SETTLING = 10, HANDLER_RECORDS = 500, HANDLER_WAIT_MS = 1, SLOW_WAIT_MS = 50;

    private record Job(String mode, String brokers, String topic, String group, int partitions, long offset, long records) {}

    public static void main(String[] args) throws Exception {
        var in = new Scanner(System.in);
        while (in.hasNext()) {
            var job = new Job(in.next(), in.next(), in.next(), in.next(), in.nextInt(), in.nextLong(), in.nextLong());
            System.out.println(run(job));
        }
    }

    private static String run(Job job) throws Exception {
        boolean group = job.mode.equals("group"), tails = job.mode.equals("tail");
        int waitMs = job.mode.equals("handler") ? HANDLER_WAIT_MS : job.mode.equals("slow") ? SLOW_WAIT_MS : 0;
        int untimed = job.partitions + SETTLING;
        long[] latencies = new long[tails ? (int) job.records - untimed : 0];
        long[] marks = new long[job.partitions];
        long records = 0, checksum = 0, cpu = cpuNanos(), wall = System.nanoTime();
        var consumer = open(job, group);
        while (records < job.records) {
            for (var r : consumer.poll(Duration.ofSeconds(1))) {
                if (records == job.records) break;
                checksum += digest(r);
                records++;
                if (tails && records == job.partitions) System.out.println("ready");
                if (tails && records == untimed) {
                    cpu = cpuNanos();
                    wall = System.nanoTime();
                }
                if (tails && records > untimed) {
                    long now = ChronoUnit.NANOS.between(Instant.EPOCH, Instant.now());
                    latencies[(int) records - untimed - 1] = now - load(r.value(), SENT_AT);
                }
                if (waitMs > 0 && records % HANDLER_RECORDS == 0) Thread.sleep(waitMs);
                if (group) marks[r.partition()] = r.offset() + 1; // the client has no call for marking
            }
        }
        wall = System.nanoTime() - wall;
        cpu = cpuNanos() - cpu;
        if (group) {
            var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
            consumer.assignment().forEach(p -> offsets.put(p, new OffsetAndMetadata(marks[p.partition()])));
            consumer.commitSync(offsets);
        }
        consumer.close(CloseOptions.timeout(Duration.ZERO));
        return String.format(Locale.ROOT,
            "{\"records\":%d,\"checksum\":%s,\"cpu_ns\":%d,\"wall_ns\":%d,\"median_ns\":%d,\"p99_ns\":%d}",
            records, Long.toUnsignedString(checksum), cpu, wall, percentile(latencies, 50), percentile(latencies, 99));
    }

    /** The client's default max wait is that of the benchmark. */
    private static KafkaConsumer<ByteBuffer, ByteBuffer> open(Job job, boolean group) {
        var config = new Properties();
        config.put("bootstrap.servers", job.brokers);
        config.put("isolation.level", "read_committed");
        config.put("check.crcs", "true");
        config.put("auto.offset.reset", "earliest");
        config.put("enable.auto.commit", "false");
        config.put("receive.buffer.bytes", "-1"); // sized by the kernel, as for the other clients
        if (group) config.put("group.id", job.group);
        var consumer = new KafkaConsumer<>(config, new ByteBufferDeserializer(), new ByteBufferDeserializer());
        if (group) {
            consumer.subscribe(List.of(job.topic));
        } else {
            var partitions = IntStream.range(0, job.partitions).mapToObj(p -> new TopicPartition(job.topic, p)).toList();
            consumer.assign(partitions);
            partitions.forEach(p -> consumer.seek(p, job.offset));
        }
        return consumer;
    }

    private static long digest(ConsumerRecord<ByteBuffer, ByteBuffer> r) {
        int size = Math.max(0, r.serializedValueSize());
        long c = ((long) Math.max(0, r.serializedKeySize()) << 32) + size;
        if (size >= 8) c += load(r.value(), 0) + 3 * load(r.value(), size - 8);
        for (var header : r.headers()) {
            byte[] value = header.value();
            c = 31 * c + (header.key().length() << 16) + (value.length << 8);
            if (value.length > 0) c += value[value.length - 1] & 0xff;
        }
        long x = (c ^ (r.offset() * MULTIPLIER + r.partition())) * MULTIPLIER;
        return x ^ x >>> 32;
    }

    private static long load(ByteBuffer value, int at) {
        return Long.reverseBytes(value.getLong(value.position() + at));
    }

    private static long percentile(long[] values, int percent) {
        Arrays.sort(values);
        return values.length == 0 ? 0 : values[(values.length * percent - 1) / 100];
    }

    private static long cpuNanos() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toNanos();
    }
}

import io.confluent.parallelconsumer.PCRetriableException;
import io.confluent.parallelconsumer.ParallelConsumerOptions;
import io.confluent.parallelconsumer.ParallelConsumerOptions.CommitMode;
import io.confluent.parallelconsumer.ParallelConsumerOptions.ProcessingOrder;
import io.confluent.parallelconsumer.ParallelStreamProcessor;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.Properties;
import java.util.Scanner;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Runs one task of cmd/worker with Confluent's Parallel Consumer. The task, the handler and the report
 * match those in cmd/worker/task.go.
 */
public final class Parallel {
    private static final int CONCURRENCY = 256, SLOW_MS = 1000, COMMIT_WAIT_MS = 2000;
    private static final int TENANT_HANDLERS = 64, TENANT_BUFFER = 32_768;

    private final Scanner in = new Scanner(System.in);
    private final String brokers = in.next(), topic = in.next(), group = in.next();
    private final long records = in.nextLong(), windowNanos = in.nextLong(), waitNanos = in.nextLong();
    private final long slowEvery = in.nextLong(), failEvery = in.nextLong();
    private final boolean hangs = in.nextBoolean(), byPartition = in.nextBoolean(), stops = in.nextBoolean();
    private final int outputs = in.nextInt(), unusedPollSize = in.nextInt();
    private final boolean tenants = in.nextBoolean(), badKeyFails = in.nextBoolean();
    private final String outputTopic = in.next(), transactionalId = in.next();

    private final AtomicLong calls = new AtomicLong(), finished = new AtomicLong();
    private final AtomicLong waits = new AtomicLong(), waited = new AtomicLong();
    private final CountDownLatch begun = new CountDownLatch(1), emptied = new CountDownLatch(1), ended = new CountDownLatch(1);
    private long start, startCpu;
    private Instant startTime;

    public static void main(String[] args) {
        try {
            System.out.println(new Parallel().measure());
            System.exit(0);
        } catch (Exception e) {
            e.printStackTrace();
            System.exit(1); // the consumer's threads would keep the process alive
        }
    }

    private String measure() throws Exception {
        var processor = open();
        if (outputs == 0) {
            processor.poll(context -> {
                handle();
                if (badKeyFails && context.key().equals("bad")) throw new PCRetriableException("the key has failed");
                if (tenants) System.out.println("handled " + context.getSingleRecord().partition() + " " + context.offset());
            });
        } else {
            processor.pollAndProduceMany(context -> {
                handle();
                return Collections.nCopies(outputs, new ProducerRecord<>(outputTopic, context.key(), context.value()));
            });
        }
        begun.await();
        boolean topicEnded = emptied.await(start + windowNanos - System.nanoTime(), TimeUnit.NANOSECONDS);
        if (topicEnded && outputs > 0) Thread.sleep(COMMIT_WAIT_MS);
        long handled = finished.get(), wall = System.nanoTime() - start, cpu = cpuNanos() - startCpu;
        long meanWait = waited.get() / Math.max(1, waits.get()), peak = peakKiB(), stop = 0;
        ended.countDown();
        if (stops) {
            long stopping = System.nanoTime();
            processor.close();
            stop = System.nanoTime() - stopping;
        }
        return String.format(Locale.ROOT, "{\"Start\":\"%s\",\"Records\":%d,\"Wall\":%d,\"CPU\":%d,\"MeanWait\":%d,\"PeakKiB\":%d,\"Stop\":%d}",
            startTime, handled, wall, cpu, meanWait, peak, stop);
    }

    /** Keys are strings, because the order by key needs a type that compares by content. */
    private ParallelStreamProcessor<String, byte[]> open() {
        var config = new Properties();
        config.put("bootstrap.servers", brokers);
        config.put("group.id", group);
        config.put("isolation.level", "read_committed");
        config.put("auto.offset.reset", "earliest");
        config.put("enable.auto.commit", "false");
        var options = ParallelConsumerOptions.<String, byte[]>builder()
            .consumer(new KafkaConsumer<>(config, new StringDeserializer(), new ByteArrayDeserializer()))
            .ordering(byPartition ? ProcessingOrder.PARTITION : ProcessingOrder.KEY)
            .maxConcurrency(tenants ? TENANT_HANDLERS : CONCURRENCY);
        if (tenants) options.messageBufferSize(TENANT_BUFFER);
        if (outputs > 0) options.producer(openProducer()).commitMode(CommitMode.PERIODIC_TRANSACTIONAL_PRODUCER);
        var processor = ParallelStreamProcessor.createEosStreamProcessor(options.build());
        processor.subscribe(List.of(topic));
        return processor;
    }

    private KafkaProducer<String, byte[]> openProducer() {
        var config = new Properties();
        config.put("bootstrap.servers", brokers);
        config.put("transactional.id", transactionalId);
        return new KafkaProducer<>(config, new StringSerializer(), new ByteArraySerializer());
    }

    private void handle() {
        if (begun.getCount() > 0) begin();
        try {
            if (waitNanos > 0) {
                long call = calls.incrementAndGet();
                pause(call);
                if (failEvery > 0 && call % failEvery == 0) throw new PCRetriableException("the call has failed");
            }
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
        if (finished.incrementAndGet() == records) emptied.countDown();
    }

    private synchronized void begin() {
        if (begun.getCount() == 0) return;
        startCpu = cpuNanos();
        startTime = Instant.now();
        start = System.nanoTime();
        begun.countDown();
    }

    private void pause(long call) throws InterruptedException {
        if (hangs && call == 1) {
            ended.await();
        } else if (slowEvery > 0 && call % slowEvery == 0) {
            Thread.sleep(SLOW_MS);
        } else {
            long before = System.nanoTime();
            TimeUnit.NANOSECONDS.sleep(waitNanos);
            waited.addAndGet(System.nanoTime() - before);
            waits.incrementAndGet();
        }
    }

    private static long cpuNanos() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toNanos();
    }

    private static long peakKiB() throws IOException {
        var status = Path.of("/proc/self/status");
        if (!Files.exists(status)) return 0; // only Linux has this file
        return Files.readAllLines(status).stream().filter(line -> line.startsWith("VmHWM:"))
            .mapToLong(line -> Long.parseLong(line.replaceAll("\\D", ""))).sum();
    }
}

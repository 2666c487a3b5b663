// Runs a benchmark job with librdkafka. The arguments are KEY=VALUE properties.
// See internal/job for the protocol and internal/checksum for the arithmetic.
#include <inttypes.h>
#include <rdkafka.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define MULTIPLIER UINT64_C(0x9e3779b97f4a7c15)
enum { SENT_AT = 8, SETTLING = 10, POLL_RECORDS = 500 };
enum { HANDLER_RECORDS = 500, HANDLER_WAIT_NS = 1000000, SLOW_WAIT_NS = 50000000 };

struct job {
    char mode[16], brokers[1024], topic[256], group[256];
    int partitions;
    int64_t offset, records;
};

static void fail(const char *reason) {
    fprintf(stderr, "%s\n", reason);
    exit(1);
}

static void check(rd_kafka_resp_err_t err) {
    if (err) fail(rd_kafka_err2str(err));
}

static int64_t now(clockid_t clock) {
    struct timespec t;
    clock_gettime(clock, &t);
    return t.tv_sec * INT64_C(1000000000) + t.tv_nsec;
}

static long peak_kib(void) {
    long kib = 0;
    char line[256];
    FILE *status = fopen("/proc/self/status", "r");
    if (!status) return 0;
    while (fgets(line, sizeof line, status)) sscanf(line, "VmHWM: %ld", &kib);
    fclose(status);
    return kib;
}

// Assumes a little-endian machine.
static uint64_t load(const rd_kafka_message_t *m, size_t at) {
    uint64_t x;
    memcpy(&x, (const char *)m->payload + at, sizeof x);
    return x;
}

static uint64_t digest(const rd_kafka_message_t *m) {
    uint64_t c = ((uint64_t)m->key_len << 32) + m->len;
    if (m->len >= 8) c += load(m, 0) + 3 * load(m, m->len - 8);
    rd_kafka_headers_t *headers;
    if (!rd_kafka_message_headers(m, &headers)) {
        const char *key;
        const void *value;
        size_t size;
        for (size_t i = 0; !rd_kafka_header_get_all(headers, i, &key, &value, &size); i++)
            c = 31 * c + (strlen(key) << 16) + (size << 8) + (size ? ((const uint8_t *)value)[size - 1] : 0);
    }
    uint64_t x = (c ^ (m->offset * MULTIPLIER + m->partition)) * MULTIPLIER;
    return x ^ x >> 32;
}

static int ascending(const void *a, const void *b) {
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

static int64_t percentile(int64_t *values, size_t n, int percent) {
    qsort(values, n, sizeof *values, ascending);
    return n ? values[(n * percent - 1) / 100] : 0;
}

static void set(rd_kafka_conf_t *conf, const char *key, const char *value) {
    char reason[512];
    if (rd_kafka_conf_set(conf, key, value, reason, sizeof reason)) fail(reason);
}

static rd_kafka_queue_t *open_queue(const struct job *j, bool group, char **properties) {
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    set(conf, "bootstrap.servers", j->brokers);
    set(conf, "group.id", j->group);
    set(conf, "enable.auto.commit", group ? "true" : "false");
    for (; *properties; properties++) {
        char *value = *properties, *key = strsep(&value, "=");
        set(conf, key, value);
    }
    char reason[512];
    rd_kafka_t *client = rd_kafka_new(RD_KAFKA_CONSUMER, conf, reason, sizeof reason);
    if (!client) fail(reason);
    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new(j->partitions);
    if (group) {
        rd_kafka_topic_partition_list_add(list, j->topic, RD_KAFKA_PARTITION_UA);
        check(rd_kafka_subscribe(client, list));
    } else {
        // Without this request, finding the leaders can wait for a one-second timer.
        const struct rd_kafka_metadata *metadata;
        check(rd_kafka_metadata(client, 0, rd_kafka_topic_new(client, j->topic, NULL), &metadata, 10000));
        for (int p = 0; p < j->partitions; p++)
            rd_kafka_topic_partition_list_add(list, j->topic, p)->offset = j->offset;
        check(rd_kafka_assign(client, list));
    }
    return rd_kafka_queue_get_consumer(client);
}

int main(int argc, char **argv) {
    struct job j;
    if (argc < 1 || scanf("%15s %1023s %255s %255s %d %" SCNd64 " %" SCNd64, j.mode, j.brokers, j.topic,
                          j.group, &j.partitions, &j.offset, &j.records) != 7)
        fail("invalid job");
    bool group = !strcmp(j.mode, "group"), tails = !strcmp(j.mode, "tail");
    long wait_ns = !strcmp(j.mode, "handler") ? HANDLER_WAIT_NS : !strcmp(j.mode, "slow") ? SLOW_WAIT_NS : 0;
    int64_t *latencies = calloc(tails ? j.records : 1, sizeof *latencies), records = 0;
    if (!latencies) fail("out of memory");
    size_t samples = 0;
    uint64_t checksum = 0;
    setvbuf(stdout, NULL, _IOLBF, 0);

    int64_t wall = now(CLOCK_MONOTONIC), cpu = now(CLOCK_PROCESS_CPUTIME_ID);
    rd_kafka_queue_t *queue = open_queue(&j, group, argv + 1);
    while (records < j.records) {
        // The call waits for a full array, so it asks only for records that exist.
        rd_kafka_message_t *polled[POLL_RECORDS];
        int64_t limit = tails ? 1 : j.records - records;
        ssize_t n = rd_kafka_consume_batch_queue(queue, 1000, polled, limit < POLL_RECORDS ? limit : POLL_RECORDS);
        if (n < 0) check(rd_kafka_last_error());
        for (ssize_t i = 0; i < n; i++) {
            rd_kafka_message_t *m = polled[i];
            check(m->err);
            checksum += digest(m);
            records++;
            if (tails && records == j.partitions) puts("ready");
            if (tails && records == j.partitions + SETTLING) wall = now(CLOCK_MONOTONIC), cpu = now(CLOCK_PROCESS_CPUTIME_ID);
            if (tails && records > j.partitions + SETTLING) latencies[samples++] = now(CLOCK_REALTIME) - load(m, SENT_AT);
            if (wait_ns && records % HANDLER_RECORDS == 0) nanosleep(&(struct timespec){0, wait_ns}, NULL);
            if (group) check(rd_kafka_offset_store(m->rkt, m->partition, m->offset));
            rd_kafka_message_destroy(m);
        }
    }
    cpu = now(CLOCK_PROCESS_CPUTIME_ID) - cpu;
    wall = now(CLOCK_MONOTONIC) - wall;
    printf("{\"records\":%" PRId64 ",\"checksum\":%" PRIu64 ",\"cpu_ns\":%" PRId64 ",\"wall_ns\":%" PRId64
           ",\"peak_kib\":%ld,\"median_ns\":%" PRId64 ",\"p99_ns\":%" PRId64 "}\n",
           records, checksum, cpu, wall, peak_kib(), percentile(latencies, samples, 50),
           percentile(latencies, samples, 99));
}

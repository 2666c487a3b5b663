import java.io.*;
import java.nio.ByteBuffer;
import java.nio.channels.*;
import java.nio.file.*;
import java.util.*;
import org.apache.kafka.server.log.remote.storage.*;

/** Remote storage in a directory. The file TOPIC.delay holds the milliseconds that each segment read of that topic takes. */
public class DirStorage implements RemoteStorageManager {
    private Path dir;

    public void configure(Map<String, ?> config) { dir = Path.of(config.get("dir").toString()); }

    private Path file(RemoteLogSegmentMetadata m, Object kind) { return dir.resolve(m.remoteLogSegmentId().id() + "." + kind); }

    public Optional<RemoteLogSegmentMetadata.CustomMetadata> copyLogSegmentData(RemoteLogSegmentMetadata m, LogSegmentData d) throws RemoteStorageException {
        try {
            Files.copy(d.logSegment(), file(m, "log"));
            Files.copy(d.offsetIndex(), file(m, IndexType.OFFSET));
            Files.copy(d.timeIndex(), file(m, IndexType.TIMESTAMP));
            Files.copy(d.producerSnapshotIndex(), file(m, IndexType.PRODUCER_SNAPSHOT));
            if (d.transactionIndex().isPresent()) Files.copy(d.transactionIndex().get(), file(m, IndexType.TRANSACTION));
            ByteBuffer epochs = d.leaderEpochIndex().duplicate();
            byte[] bytes = new byte[epochs.remaining()];
            epochs.get(bytes);
            Files.write(file(m, IndexType.LEADER_EPOCH), bytes);
            return Optional.empty();
        } catch (IOException e) {
            throw new RemoteStorageException(e);
        }
    }

    public InputStream fetchLogSegment(RemoteLogSegmentMetadata m, int from) throws RemoteStorageException {
        try {
            Path delay = dir.resolve(m.topicIdPartition().topic() + ".delay");
            if (Files.exists(delay)) Thread.sleep(Long.parseLong(Files.readString(delay)));
            return Channels.newInputStream(FileChannel.open(file(m, "log")).position(from));
        } catch (IOException | InterruptedException e) {
            throw new RemoteStorageException(e);
        }
    }

    public InputStream fetchLogSegment(RemoteLogSegmentMetadata m, int from, int last) throws RemoteStorageException {
        try (InputStream rest = fetchLogSegment(m, from)) {
            return new ByteArrayInputStream(rest.readNBytes(last - from + 1));
        } catch (IOException e) {
            throw new RemoteStorageException(e);
        }
    }

    public InputStream fetchIndex(RemoteLogSegmentMetadata m, IndexType kind) throws RemoteStorageException {
        try {
            return Files.newInputStream(file(m, kind));
        } catch (IOException e) {
            throw new RemoteResourceNotFoundException(e);
        }
    }

    public void deleteLogSegmentData(RemoteLogSegmentMetadata m) {
        file(m, "log").toFile().delete();
        for (IndexType kind : IndexType.values()) file(m, kind).toFile().delete();
    }

    public void close() {}
}

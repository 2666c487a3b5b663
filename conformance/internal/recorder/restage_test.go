package recorder

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"flag"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/clientcase"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

var update = flag.Bool("recordings.update", false, "rewrite internal/clientcase/recordings from a run on Apache Kafka")

// affectedVersion is a release whose replicas omit aborted transactions.
const affectedVersion = "4.4.0"

func TestMain(m *testing.M) {
	kafkatest.RaiseParallelism()
	m.Run()
}

func TestRealKafkaSendsTheRecordedResponses(t *testing.T) {
	tiered := kafkatest.Tiered(t)
	for _, c := range recordedCases() {
		t.Run(c.Name, func(t *testing.T) {
			t.Parallel()
			cluster := tiered
			if parseScript(t, c.Script).has(move) {
				cluster = kafkatest.Real(t, kafkatest.Config{Private: true, Nodes: 2, Version: affectedVersion})
			}
			staged := stage(t, cluster, c)
			checkInvariants(t, c, staged)
			checkShape(t, c, staged)
			if *update {
				write(t, c, staged)
				return
			}
			embedded := load(t, c)
			require.Equal(t, outline(t, c, embedded), outline(t, c, staged),
				"recorded on Kafka %s, staged on %s; if the script has changed, run with -recordings.update", embedded.Kafka, staged.Kafka)
		})
	}
}

func recordedCases() []*clientcase.Case { return append(clientcase.All(), clientcase.MarkerProbe()) }

func load(t *testing.T, c *clientcase.Case) *clientcase.Recording {
	t.Helper()
	r, err := c.Recording()
	require.NoError(t, err)
	return r
}

// write saves a recording. Equal recordings give equal files: the gzip header has no name or time.
func write(t *testing.T, c *clientcase.Case, r *clientcase.Recording) {
	t.Helper()
	var file bytes.Buffer
	zipper, err := gzip.NewWriterLevel(&file, gzip.BestCompression)
	require.NoError(t, err)
	require.NoError(t, json.NewEncoder(zipper).Encode(r))
	require.NoError(t, zipper.Close())
	require.NoError(t, os.WriteFile(recordingFile(c.Name), file.Bytes(), 0o644))
}

func recordingFile(name string) string {
	return "../../../internal/clientcase/recordings/" + name + ".json.gz"
}

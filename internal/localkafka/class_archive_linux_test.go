package localkafka_test

import (
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// The JVM silently ignores an archive that does not match its class path.
func TestBrokerMapsTheClassArchive(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Control: true})
	mappings, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", c.Local().Node(0).PID()))
	require.NoError(t, err)
	require.Regexp(t, `/readcommitted-kafka/[^/\n]+\.jsa\n`, string(mappings))
}

package localkafka

import (
	"context"
	_ "embed"
	"fmt"
	"os"
)

// pausesDir is the subdirectory with the class that replaces Kafka's own under [Config.CleanerRace].
const pausesDir = "pauses"

//go:embed Pauses.java
var pausesSource []byte

// installPauses writes a copy of Kafka's class LogSegments with sleeps.
func (c *Cluster) installPauses(ctx context.Context) error {
	source := c.path("Pauses.java")
	if err := os.WriteFile(source, pausesSource, 0o600); err != nil {
		return fmt.Errorf("localkafka: %w", err)
	}
	logf(c.config.Log, "adding sleeps to the broker")
	const exportASM = "--add-exports=java.base/jdk.internal.org.objectweb.asm=ALL-UNNAMED"
	if _, err := c.Tool(ctx, exportASM, source, c.path(pausesDir)); err != nil {
		return fmt.Errorf("add sleeps to the broker (needs JDK 17 and Kafka 3.7 or later): %w", err)
	}
	return nil
}

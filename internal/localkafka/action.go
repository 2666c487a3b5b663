package localkafka

import (
	"context"
	"fmt"
)

// Apply applies an action of the checker's hook to a broker: kill, stop, start, pause or resume.
func (c *Cluster) Apply(ctx context.Context, action string, broker int32) error {
	for _, node := range c.Nodes() {
		if node.ID() != broker {
			continue
		}
		switch action {
		case "kill":
			return node.Kill()
		case "stop":
			return node.Stop(ctx)
		case "start":
			if node.Running() { // an earlier attempt already started the process
				return node.Continue()
			}
			return node.Start(ctx)
		case "pause":
			return node.Pause()
		case "resume":
			return node.Continue()
		}
		return fmt.Errorf("unknown action %q", action)
	}
	return fmt.Errorf("unknown broker %d", broker)
}

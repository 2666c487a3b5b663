package check

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/localkafka"
)

// nodeHook returns a hook that controls the brokers of a local cluster.
func nodeHook(cluster *localkafka.Cluster) func(context.Context, string, int32) error {
	return func(ctx context.Context, action string, broker int32) error {
		if err := cluster.Apply(ctx, action, broker); err != nil {
			return fmt.Errorf("%.*s", maxHookOutput, cli.OneLine(err.Error())) // the error can contain the entire broker log
		}
		return nil
	}
}

// hookWaitDelay limits the wait for background processes that keep a hook's
// output open.
const hookWaitDelay = 5 * time.Second

// maxHookOutput limits how much of a hook's output an error includes.
const maxHookOutput = 400

// outputTail is a writer that keeps the last maxHookOutput bytes.
type outputTail []byte

func (t *outputTail) Write(data []byte) (int, error) {
	kept := append(*t, data[max(0, len(data)-maxHookOutput):]...)
	*t = kept[max(0, len(kept)-maxHookOutput):]
	return len(data), nil
}

// shellHook returns a hook that runs the user's shell command. The substituted
// values are a fixed word and a number, so they need no quoting. The command
// runs in a separate process group, so Ctrl-C cannot interrupt a broker action
// midway.
func shellHook(command string) func(context.Context, string, int32) error {
	return func(ctx context.Context, action string, broker int32) error {
		line := strings.NewReplacer("{action}", action, "{broker}", strconv.Itoa(int(broker))).Replace(command)
		cmd := exec.CommandContext(ctx, "sh", "-c", line)
		cmd.WaitDelay = hookWaitDelay
		setProcessGroup(cmd)
		var out outputTail
		cmd.Stdout = &out
		cmd.Stderr = &out
		err := cmd.Run()
		switch {
		case ctx.Err() != nil:
			err = fmt.Errorf("timed out: %w", ctx.Err())
		case errors.Is(err, exec.ErrWaitDelay): // the command succeeded but left a background process
			err = nil
		}
		if err != nil {
			return fmt.Errorf("%s: %w: %s", line, err, cli.OneLine(string(out)))
		}
		return nil
	}
}

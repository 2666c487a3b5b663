package check

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/twmb/franz-go/pkg/kfake"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/localkafka"
)

// useSeeds is the cluster that -b and the properties name, ready for a run.
func useSeeds(a *cli.App, config *conformance.Config, rate float64) ([]string, error) {
	seeds, err := a.Seeds()
	if err != nil {
		return nil, err
	}
	if err := cli.ValidateSeeds(seeds); err != nil {
		return nil, err
	}
	return seeds, setTarget(a, config, seeds, rate)
}

// setTarget points a run at a cluster. A rate above 0 bounds what is read of it.
func setTarget(a *cli.App, config *conformance.Config, seeds []string, rate float64) (err error) {
	a.RunID = config.RunID // the name in the brokers' logs and those of the topics are one
	config.Options = a.ClientOptions("check", seeds)
	if rate > 0 {
		config.Options, err = withReadLimit(config.Options, rate)
	}
	config.Clients = clientsUnderTest(config.Options)
	return err
}

// hasTarget reports whether somebody named a cluster.
func hasTarget(a *cli.App) bool {
	seeds, err := a.Seeds()
	return err == nil && len(seeds) > 0
}

// examine asks the cluster that is named what it can do; without one it goes by
// the flags alone.
func examine(ctx context.Context, a *cli.App, f *planFlags) (*conformance.Examination, []string, error) {
	if err := a.LoadConfig(); err != nil {
		return nil, nil, err
	}
	config := f.config()
	if !hasTarget(a) {
		config.Clients = clientsUnderTest(nil)
		outline, err := conformance.Outline(config)
		return outline, nil, err
	}
	seeds, err := useSeeds(a, &config, f.rate)
	if err != nil {
		return nil, nil, err
	}
	examination, err := conformance.Examine(ctx, config)
	return examination, seeds, clusterError(ctx, a, seeds, err)
}

// clusterError is the error of a cluster about which nothing can be said.
func clusterError(ctx context.Context, a *cli.App, seeds []string, err error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return cli.ErrInterrupted
	case isBrokerError(err): // the others answer
	case conformance.IsUnreadable(err):
		err = cli.NotKafkaError(seeds, err)
	case conformance.IsUnreachable(err), cli.IsSASLError(err), cli.IsTLSError(err):
		err = a.ConnectError(seeds, err)
	}
	return &cli.UndecidedError{Err: err}
}

func isBrokerError(err error) bool {
	_, ok := errors.AsType[*conformance.BrokerError](err)
	return ok
}

// inProcess is the --local of a broker inside this process.
const inProcess = "kfake"

var versionPattern = regexp.MustCompile(`^[0-9]+\.[0-9]+\.[0-9]+$`)

// localCluster is a cluster that lives as long as the command.
type localCluster struct {
	addrs []string
	hook  func(ctx context.Context, action string, broker int32) error
	close func() error
}

// kfakeConfig are those of the broker in process: it compacts as soon as real
// ones of --local do, and not once an hour.
var kfakeConfig = map[string]string{"log.cleaner.backoff.ms": "200"}

// startLocal starts brokers of a version of Apache Kafka, or kfake.
func startLocal(ctx context.Context, a *cli.App, version string, nodes int) (*localCluster, error) {
	if version == inProcess {
		fake, err := kfake.NewCluster(kfake.NumBrokers(nodes), kfake.BrokerConfigs(kfakeConfig))
		if err != nil {
			return nil, fmt.Errorf("broker in process: %w", err)
		}
		return &localCluster{addrs: fake.ListenAddrs(), close: func() error { fake.Close(); return nil }}, nil
	}
	cluster, err := localkafka.Start(ctx, localkafka.Config{Version: version, Nodes: nodes, Racks: racks(nodes), Log: infoWriter{a}})
	if err != nil {
		if ctx.Err() != nil {
			return nil, cli.ErrInterrupted
		}
		return nil, err
	}
	return &localCluster{addrs: cluster.Addrs(), hook: nodeHook(cluster), close: cluster.Close}, nil
}

// racks give each broker one of its own, so that readers have a broker near
// them that is not the leader.
func racks(nodes int) []string {
	out := make([]string, nodes)
	for i := range out {
		out[i] = fmt.Sprintf("rack-%d", i+1)
	}
	return out
}

// infoWriter tells each line that is written to it.
type infoWriter struct{ app *cli.App }

func (s infoWriter) Write(p []byte) (int, error) {
	for line := range strings.Lines(string(p)) {
		s.app.Infof("%s", strings.TrimSuffix(line, "\n"))
	}
	return len(p), nil
}

var _ io.Writer = infoWriter{}

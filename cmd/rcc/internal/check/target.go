package check

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kfake"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/localkafka"
)

// useSeeds points config at the user's bootstrap addresses and returns them.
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

// setTarget points config at a cluster. A positive rate limits reads, in MB/s.
func setTarget(a *cli.App, config *conformance.Config, seeds []string, rate float64) (err error) {
	a.RunID = config.RunID // use the same ID in client.id and in topic names
	config.Options = a.ClientOptions("check", seeds)
	if rate > 0 {
		config.Options, err = withReadLimit(config.Options, rate)
	}
	config.Clients = clientsUnderTest(config.Options)
	return err
}

// useConsumerFallback gives the consumers under test the lower ApiVersions that other commands fall
// back to. Otherwise they would fail each of their scenarios for the broker's fault, which P-16 reports.
func useConsumerFallback(ctx context.Context, a *cli.App, config *conformance.Config, seeds []string, rate float64) error {
	client, err := a.Dial(ctx, seeds, config.Options)
	if err != nil {
		return nil //nolint:nilerr // the checker has its own connections, and reports consumers that cannot read
	}
	client.Close()
	return setTarget(a, config, seeds, rate)
}

// hasTarget reports whether a bootstrap address is configured.
func hasTarget(a *cli.App) bool {
	seeds, err := a.Seeds()
	return err == nil && len(seeds) > 0
}

// examine probes the cluster's features to find out which scenarios can run, and
// also returns the bootstrap addresses. If no cluster is configured, it uses
// only the flags.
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

// clusterError converts a failure to probe or check the cluster into an error
// with exit code 4, or into [cli.ErrInterrupted] if ctx is done.
func clusterError(ctx context.Context, a *cli.App, seeds []string, err error) error {
	failed, isBrokerError := errors.AsType[*conformance.BrokerError](err)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return cli.ErrInterrupted
	case isBrokerError: // the error already names the unreachable broker
		a.RecordBrokerFailure(failed.ID, failed.Address, failed.Err)
	case conformance.IsUnreadable(err):
		err = cli.NotKafkaError(seeds, err)
	case conformance.IsUnreachable(err), cli.IsSASLError(err), broker.IsTLS(err):
		err = a.ConnectError(seeds, err)
	}
	return &cli.UndecidedError{Err: err}
}

// inProcess is the --local value that selects in-process brokers.
const inProcess = "kfake"

var versionPattern = regexp.MustCompile(`^[0-9]+\.[0-9]+\.[0-9]+$`)

// localCluster is a temporary cluster started by --local.
type localCluster struct {
	addrs []string
	hook  func(ctx context.Context, action string, broker int32) error
	close func() error
}

// kfakeConfig makes kfake compact as often as local Kafka brokers do, instead of
// once an hour.
var kfakeConfig = map[string]string{"log.cleaner.backoff.ms": "200"}

// startLocal starts a cluster of the given Apache Kafka version, or of kfake.
func startLocal(ctx context.Context, a *cli.App, version string, nodes int, config conformance.Config) (*localCluster, error) {
	if version == inProcess {
		fake, err := kfake.NewCluster(kfake.NumBrokers(nodes), kfake.BrokerConfigs(kfakeConfig))
		if err != nil {
			return nil, fmt.Errorf("starting in-process broker: %w", err)
		}
		return &localCluster{addrs: fake.ListenAddrs(), close: func() error { fake.Close(); return nil }}, nil
	}
	cluster, err := localkafka.Start(ctx, localkafka.Config{
		Version: version, Nodes: nodes, Racks: racks(nodes), Log: infoWriter{a},
		TieredStorage: needsTiering(config, version), TwoLogDirs: needsTwoLogDirs(config, version),
	})
	if err != nil {
		return nil, localStartError(ctx, err)
	}
	return &localCluster{addrs: cluster.Addrs(), hook: nodeHook(cluster), close: cluster.Close}, nil
}

// localStartError replaces the usual advice for a timeout, which blames the network.
func localStartError(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return cli.ErrInterrupted
	case errors.Is(err, context.DeadlineExceeded):
		return &cli.HintError{Err: err, Hint: "check this machine's load and free memory: the local brokers were too slow to start"}
	default:
		return err
	}
}

// needsTiering reports whether the run includes a scenario for tiered storage,
// and this version of Apache Kafka has that feature.
func needsTiering(config conformance.Config, version string) bool {
	return versionAtLeast(version, 3, 6) && (runs(config, "S-08") || runs(config, "N-08"))
}

// needsTwoLogDirs is like needsTiering for a move between log directories. Kafka 3.7
// cannot have both.
func needsTwoLogDirs(config conformance.Config, version string) bool {
	supported := versionAtLeast(version, 3, 8) || versionAtLeast(version, 3, 7) && !needsTiering(config, version)
	return supported && runs(config, "N-03")
}

func versionAtLeast(version string, wantMajor, wantMinor int) bool {
	var major, minor int
	_, err := fmt.Sscanf(version, "%d.%d", &major, &minor)
	return err == nil && slices.Compare([]int{major, minor}, []int{wantMajor, wantMinor}) >= 0
}

func runs(config conformance.Config, id string) bool {
	outline, err := conformance.Outline(config)
	return err == nil && slices.Contains(outline.Running(), conformance.Find(id))
}

// racks puts each broker in a separate rack, so that consumers can fetch from
// followers.
func racks(nodes int) []string {
	out := make([]string, nodes)
	for i := range out {
		out[i] = fmt.Sprintf("rack-%d", i+1)
	}
	return out
}

// infoWriter forwards each line to [cli.App.Infof].
type infoWriter struct{ app *cli.App }

func (s infoWriter) Write(p []byte) (int, error) {
	for line := range strings.Lines(string(p)) {
		s.app.Infof("%s", strings.TrimSuffix(line, "\n"))
	}
	return len(p), nil
}

var _ io.Writer = infoWriter{}

// Command kgo runs a benchmark job with franz-go's consumer.
package main

import (
	"flag"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/pollloop"
)

func main() {
	recycle := flag.Bool("recycle", false, "use pools and Recycle")
	tuned := flag.Bool("tuned", false, "fetch up to 16 MiB from a partition")
	job.Main(func(j job.Job, m *job.Meter) error {
		opts := pollloop.MeteredOptions(j, m)
		if *recycle {
			opts = append(opts, kgo.WithPools(new(pools)))
		}
		if *tuned {
			opts = append(opts, kgo.FetchMaxPartitionBytes(16<<20))
		}
		client, err := kgo.NewClient(opts...)
		if err != nil {
			return err
		}
		return pollloop.Run(client, j, m, *recycle)
	})
}

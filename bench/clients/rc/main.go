// Command rc runs a benchmark job with rcconsumer.
package main

import (
	"flag"

	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/pollloop"
	"example.com/readcommitted/rcconsumer"
)

func main() {
	reuse := flag.Bool("reuse", false, "use ReuseRecords")
	job.Main(func(j job.Job, m *job.Meter) error {
		opts := pollloop.MeteredOptions(j, m)
		if *reuse {
			opts = append(opts, rcconsumer.ReuseRecords())
		}
		client, err := rcconsumer.New(opts...)
		if err != nil {
			return err
		}
		return pollloop.Run(client, j, m, false)
	})
}

package conformance_test

import (
	"context"
	"fmt"
	"log"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/conformance"
)

// This example runs two scenarios on kfake, franz-go's in-process cluster. To check your own
// cluster, pass its addresses, and omit Select to run the standard profile.
func Example() {
	cluster := kfake.MustCluster(kfake.NumBrokers(1))
	defer cluster.Close()

	report, err := conformance.Run(context.Background(), conformance.Config{
		Options: []kgo.Opt{kgo.SeedBrokers(cluster.ListenAddrs()...)},
		RunID:   conformance.NewRunID(),
		Select:  []string{"L-01", "A-02"},
	})
	if err != nil {
		log.Print(err) // no scenario has run
		return
	}
	for _, result := range report.Results {
		fmt.Println(result.Outcome, result.ID, result.Name)
		for _, finding := range result.Findings {
			fmt.Printf("  expected %s, observed %s\n", finding.Expected, finding.Observed)
		}
	}

	// Test both: a run whose scenarios were all inconclusive has no findings either.
	verdict := report.Judge(conformance.Terms{})
	fmt.Println("passed:", verdict.Judged() && !verdict.Findings())
	// Output:
	// PASS L-01 open-pins-lso
	// PASS A-02 start-offset-sweep
	// passed: true
}

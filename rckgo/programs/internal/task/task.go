// Package task parses the command-line flags that the test programs share. It
// does not depend on a Kafka client.
package task

import (
	"context"
	"flag"
	"strings"
	"time"
)

// Task holds the flag values. Each program ignores the flags that it does not
// need.
type Task struct {
	Brokers, Topics []string
	Group           string
	Output          string        // topic to produce to
	Style           string        // commit style or balancer
	Records         int           // number of records to process
	Quiet           time.Duration // time to wait for extra records before exiting
	Limit           time.Duration // overall timeout
}

// Parse parses the command line. It exits on an unknown flag.
func Parse() Task {
	var t Task
	brokers := flag.String("brokers", "127.0.0.1:9092", "bootstrap `addresses`, comma-separated")
	topics := flag.String("topics", "", "`topics` to read, comma-separated")
	flag.StringVar(&t.Group, "group", "", "consumer `group`")
	flag.StringVar(&t.Output, "output", "", "`topic` to write to")
	flag.StringVar(&t.Style, "style", "", "commit style or balancer")
	flag.IntVar(&t.Records, "records", 0, "`number` of records to process")
	flag.DurationVar(&t.Quiet, "quiet", 400*time.Millisecond, "time to wait for extra records before exiting")
	flag.DurationVar(&t.Limit, "limit", 2*time.Minute, "overall timeout")
	flag.Parse()
	t.Brokers = strings.Split(*brokers, ",")
	t.Topics = strings.Split(*topics, ",")
	return t
}

// Context returns a context that expires after t.Limit.
func (t Task) Context() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), t.Limit)
}

// Command ingest consumes topics in a group and writes one JSON line per record
// to a file.
//
// It is structured like a typical pipeline consumer. The poll loop dispatches
// records to one worker per partition, and pauses a partition when its queue is
// full. The sink acknowledges records in any order, and the workers mark them
// for commit in offset order. A record is marked only after it is written, so
// delivery is at least once.
//
// SIGTERM or SIGINT starts a graceful shutdown with exit code 0. A second signal
// terminates the process immediately. The exit code is 1 on failure and 2 on a
// usage error.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

// config holds the command-line flags, which register describes.
type config struct {
	brokers, topics, group, out string
	sessionTimeout              time.Duration
	rebalanceTimeout            time.Duration
	commitInterval              time.Duration
	maxPollRecords              int
	queueLimit                  int
	lanes                       int
	delay                       time.Duration
}

func (c *config) register(f *flag.FlagSet) {
	f.StringVar(&c.brokers, "brokers", "127.0.0.1:9092", "bootstrap `addresses`, comma-separated")
	f.StringVar(&c.topics, "topics", "", "topic `names`, comma-separated")
	f.StringVar(&c.group, "group", "", "consumer group")
	f.StringVar(&c.out, "out", "-", "`file` to append to, or - for standard output")
	f.DurationVar(&c.sessionTimeout, "session-timeout", 45*time.Second, "group session timeout")
	f.DurationVar(&c.rebalanceTimeout, "rebalance-timeout", time.Minute, "maximum time to finish processing revoked partitions")
	f.DurationVar(&c.commitInterval, "commit-interval", time.Second, "time between commits")
	f.IntVar(&c.maxPollRecords, "poll", 500, "maximum records per poll")
	f.IntVar(&c.queueLimit, "queue", 1000, "queue length at which a partition is paused")
	f.IntVar(&c.lanes, "lanes", 3, "number of concurrent writers; records with the same key use the same writer")
	f.DurationVar(&c.delay, "delay", 0, "maximum random delay per write, to simulate a slow destination")
}

func (c *config) validate() error {
	switch {
	case c.topics == "" || c.group == "":
		return errors.New("-topics and -group are required")
	case c.maxPollRecords < 1 || c.queueLimit < 1 || c.lanes < 1:
		return errors.New("-poll, -queue and -lanes must be at least 1")
	case c.delay < 0 || c.commitInterval <= 0 || c.sessionTimeout <= 0 || c.rebalanceTimeout <= 0:
		return errors.New("durations must be positive")
	}
	return nil
}

func main() {
	var c config
	c.register(flag.CommandLine)
	flag.Parse()
	if err := c.validate(); err != nil {
		fmt.Fprintln(os.Stderr, "ingest:", err)
		os.Exit(2)
	}
	log := slog.New(slog.NewJSONHandler(os.Stderr, nil))
	if err := run(c, log); err != nil {
		log.Error("stopped", "error", err)
		os.Exit(1)
	}
}

func run(c config, log *slog.Logger) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // let a second signal kill the process
	out := os.Stdout
	if c.out != "-" {
		if out, err = os.OpenFile(c.out, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, out.Close()) }()
	}
	s, err := newService(c, out, log)
	if err != nil {
		return err
	}
	return s.run(ctx)
}

func splitList(value string) []string { return strings.Split(value, ",") }

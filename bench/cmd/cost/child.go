package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/pollloop"
	"example.com/readcommitted/rcconsumer"
)

// pollRecords limits a poll to half a second of the slow handler's work.
const pollRecords = 50

// consumer is a *kgo.Client or a *rcconsumer.Consumer.
type consumer interface {
	PollRecords(context.Context, int) kgo.Fetches
	SetOffsets(map[string]map[int32]kgo.EpochOffset)
}

var constructors = map[string]func(...kgo.Opt) (consumer, error){
	"rc":  func(opts ...kgo.Opt) (consumer, error) { return rcconsumer.New(opts...) },
	"kgo": func(opts ...kgo.Opt) (consumer, error) { return kgo.NewClient(opts...) },
}

// application is the client side of a scenario. It need not close its consumers, because
// the process exits.
type application struct {
	scenario
	open    func() (consumer, error)
	traffic job.Traffic
}

func runChild(name, client, brokers string) error {
	s, err := findScenario(name)
	if err != nil {
		return err
	}
	a := &application{scenario: s}
	opts := pollloop.Options(job.Job{Brokers: brokers})
	opts = append(opts, kgo.ConsumePartitions(s.partitions()), kgo.Dialer(a.traffic.DialContext))
	opts = append(opts, s.opts...)
	a.open = func() (consumer, error) { return constructors[client](opts...) }
	figure, err := s.run(a)
	fmt.Print(figure)
	return err
}

// verdict is what a handler wants after a record.
type verdict int

const (
	next  verdict = iota
	retry         // seek back to the record
	done
)

// consume opens a consumer, and passes its records to handle until that is done.
func (a *application) consume(handle func(*kgo.Record) verdict) error {
	c, err := a.open()
	if err != nil {
		return err
	}
	for {
		fetches := c.PollRecords(context.Background(), pollRecords)
		if err := fetches.Err(); err != nil {
			return err
		}
		for r := range fetches.RecordsAll() {
			v := handle(r)
			if v == done {
				return nil
			}
			if v == retry {
				c.SetOffsets(map[string]map[int32]kgo.EpochOffset{r.Topic: {r.Partition: {Epoch: -1, Offset: r.Offset}}})
				break
			}
		}
	}
}

// untilEnd is a handler that is done with the backlog's last record.
func (a *application) untilEnd(r *kgo.Record) verdict {
	if a.isLast(r) {
		return done
	}
	return next
}

var errBacklogEnded = errors.New("the backlog ended before the measurement")

// duringBacklog is like consume, but fails if the backlog ends first.
func (a *application) duringBacklog(handle func(*kgo.Record) verdict) error {
	ended := false
	err := a.consume(func(r *kgo.Record) verdict {
		ended = a.isLast(r)
		if ended {
			return done
		}
		return handle(r)
	})
	if ended {
		return errBacklogEnded
	}
	return err
}

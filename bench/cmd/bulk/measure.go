package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/fill"
	"example.com/readcommitted/bench/internal/site"
)

const (
	insertTime = 50 * time.Millisecond
	keys       = 100_000
	// warmUpRecords precede the live input, so that it does not wait for the contestant to join its group.
	warmUpRecords = 100
	runTimeout    = 5 * time.Minute
)

// database counts the inserts of one goroutine, apart from those of the first skip records.
type database struct {
	skip, want int
	warm, done func() // called when skip, and then want more records are inserted

	records, inserts int
	began, ended     time.Time     // at the end of the warm-up, or else the first insert; after the last
	longest          time.Duration // from the write of a live record to the end of its insert
}

func (db *database) insert(records []*kgo.Record) {
	if db.began.IsZero() {
		db.began = time.Now()
	}
	time.Sleep(insertTime)
	if db.skip > 0 {
		db.skip -= len(records)
		db.began = time.Now()
		if db.skip == 0 {
			db.warm()
		}
		return
	}
	db.inserts++
	db.records += len(records)
	db.ended = time.Now()
	if db.warm != nil {
		for _, r := range records {
			db.longest = max(db.longest, db.ended.Sub(fill.WrittenAt(r.Value)))
		}
	}
	if db.records >= db.want {
		db.done()
	}
}

// rates returns two cells of the table.
func (db *database) rates() string {
	return fmt.Sprintf("%.2f | %d", float64(db.inserts)/db.ended.Sub(db.began).Seconds(), db.records/db.inserts)
}

// fill runs a contestant until the database has its records.
func (db *database) fill(ctx context.Context, at *site.Site, c contestant, topic string) error {
	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	db.done = cancel
	err := c.run(ctx, db.insert, kgo.SeedBrokers(at.Brokers), kgo.ConsumeTopics(topic), kgo.ConsumerGroup(topic+c.id))
	if err == nil && db.records != db.want {
		return fmt.Errorf("inserted %d of %d records", db.records, db.want)
	}
	return err
}

func measureBacklog(ctx context.Context, at *site.Site, c contestant, topic fill.Keyed) (*database, error) {
	if err := at.Writer.Keyed(ctx, topic); err != nil {
		return nil, err
	}
	db := &database{want: topic.Records}
	return db, db.fill(ctx, at, c, topic.Topic())
}

func measureLive(ctx context.Context, at *site.Site, c contestant, partitions int32, rate int, window time.Duration) (*database, error) {
	topic := "live-" + c.id
	if _, err := at.Writer.Open(ctx, topic, partitions); err != nil {
		return nil, err
	}
	if err := at.Writer.Live(ctx, topic, keys, warmUpRecords, rate); err != nil {
		return nil, err
	}
	var writer sync.WaitGroup
	var writeErr error
	records := int(window.Seconds() * float64(rate))
	db := &database{skip: warmUpRecords, want: records, warm: func() {
		writer.Go(func() { writeErr = at.Writer.Live(ctx, topic, keys, records, rate) })
	}}
	err := db.fill(ctx, at, c, topic)
	writer.Wait()
	return db, errors.Join(writeErr, err)
}

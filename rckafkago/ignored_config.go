package rckafkago

import (
	"cmp"
	"fmt"
	"log/slog"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// usableBrokers trims the entries, which often come from a file. kafka-go needs only one that works, but kgo
// rejects the whole list for one malformed entry. So such entries are skipped, unless no other is left.
func usableBrokers(brokers []string) (usable, skipped []string) {
	for _, entry := range brokers {
		entry = strings.TrimSpace(entry)
		if entry != "" && kgo.ValidateOpts(kgo.SeedBrokers(entry)) == nil {
			usable = append(usable, entry)
		} else {
			skipped = append(skipped, entry)
		}
	}
	if len(usable) == 0 {
		return brokers, nil // kgo would take a trimmed blank for this machine
	}
	return usable, skipped
}

// warnOfIgnoredConfig logs the settings on which a program may rely in vain.
func (r *Reader) warnOfIgnoredConfig(skippedBrokers []string) {
	if len(skippedBrokers) > 0 {
		r.warnEvenWithoutLogger(fmt.Sprintf("skipping entries of Brokers that are no addresses: %q", skippedBrokers))
	}
	// Only versions 2 to 4 of OffsetCommit have this field. They lack the leader epoch that reveals a truncation.
	if r.group != nil && r.config.RetentionTime > 0 {
		r.warnEvenWithoutLogger(fmt.Sprintf("RetentionTime (%v) has no effect: the offsets of group %q expire once it has been empty for the brokers' "+
			"offsets.retention.minutes, 7 days by default. It then repeats the topic, or skips messages with LastOffset", r.config.RetentionTime, r.config.GroupID))
	}
}

func (r *Reader) warnEvenWithoutLogger(message string) {
	if r.monitor.logger.Level() != kgo.LogLevelNone {
		r.monitor.logger.Log(kgo.LogLevelWarn, message)
		return
	}
	fromOption, _ := r.consumer.OptValue(rcconsumer.WithSlog).(*slog.Logger)
	cmp.Or(fromOption, slog.Default()).Warn("rckafkago: " + message)
}

package cli

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/stated"
)

// StatedOutcomes returns those of the environment. A command that needs a consumer calls it first, so that a malformed
// value is one usage error, and not a failure of each consumer.
func StatedOutcomes() ([]stated.Outcome, error) {
	outcomes, err := stated.FromEnv()
	if err != nil {
		return nil, &UsageError{Err: err, Hint: "correct the environment variable, or unset it"}
	}
	return outcomes, nil
}

// ReportStatedOutcomes returns a consumer's option that prints each message about an entry, also with -q. It replaces the logger of
// [App.ClientOptions].
func (a *App) ReportStatedOutcomes() kgo.Opt { return kgo.WithLogger(outcomeLogger{a, a.logger()}) }

type outcomeLogger struct {
	app  *App
	next kgo.Logger
}

func (l outcomeLogger) Level() kgo.LogLevel { return max(kgo.LogLevelWarn, l.next.Level()) }

func (l outcomeLogger) Log(level kgo.LogLevel, message string, keyvals ...any) {
	switch {
	case slices.Contains([]string{stated.UsedMessage, stated.OverruledMessage, stated.DisprovedMessage, stated.FoundMessage}, message) && len(keyvals) >= 2:
		l.app.Warnf("%s: %v", message, keyvals[1])
	case level <= l.next.Level():
		l.next.Log(level, message, keyvals...)
	}
}

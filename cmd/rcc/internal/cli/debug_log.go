package cli

import (
	"io"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// logger is silent without -v. A consumer without a logger would repeat a command's own report of a leak.
func (a *App) logger() kgo.Logger {
	if a.Verbose {
		return a.debugLogger()
	}
	return kgo.BasicLogger(io.Discard, kgo.LogLevelNone, nil)
}

// debugLogger returns the logger for -v. The clients log request names, addresses
// and errors, but no credentials, properties or record contents.
func (a *App) debugLogger() kgo.Logger {
	return kgo.BasicLogger(debugWriter{a}, kgo.LogLevelDebug, func() string { return time.Now().UTC().Format("15:04:05.000Z ") })
}

// debugWriter prints each write as one escaped line.
type debugWriter struct{ app *App }

func (w debugWriter) Write(line []byte) (int, error) {
	w.app.printLine(strings.TrimSuffix(string(line), "\n"))
	return len(line), nil
}

package cli

import (
	"io"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// ClientLogger returns a logger that prints only with -v. The clients log request names, addresses
// and errors, but no credentials, properties or record contents.
func (a *App) ClientLogger() kgo.Logger {
	if !a.Verbose { // a consumer without a logger would repeat a command's own report of a leak
		return kgo.BasicLogger(io.Discard, kgo.LogLevelNone, nil)
	}
	return kgo.BasicLogger(debugWriter{a}, kgo.LogLevelDebug, func() string { return time.Now().UTC().Format("15:04:05.000Z ") })
}

// debugWriter prints each write as one escaped line.
type debugWriter struct{ app *App }

func (w debugWriter) Write(line []byte) (int, error) {
	w.app.printLine(strings.TrimSuffix(string(line), "\n"))
	return len(line), nil
}

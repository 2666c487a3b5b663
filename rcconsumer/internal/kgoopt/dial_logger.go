package kgoopt

import "github.com/twmb/franz-go/pkg/kgo"

// dialMessage is kgo's debug message before each dial. Its first value is the address.
const dialMessage = "opening connection to broker"

// DialLogger is a logger that reports the start of each dial.
//
// kgo has a hook only for the end of a login, so none for a TLS handshake that hangs. Wrapping the
// dialer would hide the application's TLS config from OptValue, because kgo rejects the two
// options together.
type DialLogger struct {
	Next kgo.Logger // the application's; may be nil
	// Enabled reports whether OnDial is needed now. kgo then formats a debug message for each request.
	Enabled func() bool
	OnDial  func(address string)
}

// Level implements kgo.Logger.
func (l DialLogger) Level() kgo.LogLevel {
	if l.Enabled() {
		return kgo.LogLevelDebug
	}
	return l.nextLevel()
}

func (l DialLogger) nextLevel() kgo.LogLevel {
	if l.Next == nil {
		return kgo.LogLevelNone
	}
	return l.Next.Level()
}

// Log implements kgo.Logger.
func (l DialLogger) Log(level kgo.LogLevel, msg string, keyvals ...any) {
	if msg == dialMessage && len(keyvals) >= 2 {
		if address, ok := keyvals[1].(string); ok {
			l.OnDial(address)
		}
	}
	if l.nextLevel() >= level {
		l.Next.Log(level, msg, keyvals...)
	}
}

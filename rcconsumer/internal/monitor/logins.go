package monitor

import (
	"errors"
	"sync"
	"time"

	"example.com/readcommitted/internal/broker"
)

// While a password or a certificate is rotated, a broker can reject a few logins of a correct client. The error is
// the same as for a wrong setting, so only its duration tells the two apart.

// RecentRejectionError is a rejected login that may be part of a rotation.
type RecentRejectionError struct{ Err error }

func (e RecentRejectionError) Error() string { return e.Err.Error() }
func (e RecentRejectionError) Unwrap() error { return e.Err }

// Temporary makes kgo and rcworker retry the request.
func (RecentRejectionError) Temporary() bool { return true }

// IsRecentRejection reports whether err wraps a [RecentRejectionError].
func IsRecentRejection(err error) bool { return errors.As(err, new(RecentRejectionError)) }

// Logins records the results of a consumer's logins. It is safe for concurrent use.
type Logins struct {
	mu       sync.Mutex
	accepted bool
	// rejections has each broker's streak since it last accepted a login.
	rejections map[int32]Streak
	// allRejections is the streak since any broker accepted one. In a large cluster, the retries may never return to
	// the same broker within broker.LoginGrace.
	allRejections Streak
}

func (l *Logins) record(node int32, err error, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil:
		l.accepted = true
		l.allRejections.Reset()
		delete(l.rejections, node)
	case broker.IsRejectedLogin(err):
		if l.rejections == nil {
			l.rejections = make(map[int32]Streak)
		}
		l.rejections[node] = continued(l.rejections[node], err, now)
		l.allRejections = continued(l.allRejections, err, now)
	}
}

// continued adds a rejection to a streak. A seed broker may reject a login, and get no other until the next
// rotation, so an expired streak starts again.
func continued(s Streak, err error, now time.Time) Streak {
	if now.Sub(s.Last) > FailureTTL {
		s.Reset()
	}
	s.Fail(err, now)
	return s
}

// Classify wraps a rejected login in a [RecentRejectionError] if a login has succeeded before, and no broker has only
// rejected them for broker.LoginGrace. It returns other errors unchanged.
func (l *Logins) Classify(err error) error {
	if err == nil || !broker.IsRejectedLogin(err) {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	lasts := func(s Streak) bool {
		return s.Last.Sub(s.Since) >= broker.LoginGrace && time.Since(s.Last) <= FailureTTL
	}
	if !l.accepted || lasts(l.allRejections) {
		return err
	}
	for _, s := range l.rejections {
		if lasts(s) {
			return err
		}
	}
	return RecentRejectionError{err}
}

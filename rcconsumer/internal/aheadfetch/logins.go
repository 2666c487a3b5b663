package aheadfetch

import (
	"net"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/monitor"
	"example.com/readcommitted/rcconsumer/internal/neighbour"
)

// Logins reports the logins of a consumer's kgo clients to the process, so that all
// read-ahead can give way to them.
type Logins struct {
	process *neighbour.Process

	mu     sync.Mutex
	dialed []string // distinct addresses; only appended to
}

// NewLogins returns the reporter of one consumer.
func NewLogins(process *neighbour.Process) *Logins {
	return &Logins{process: process}
}

// Options returns the options that make a client report. They must follow the application's,
// whose logger is given.
func (l *Logins) Options(logger kgo.Logger) []kgo.Opt {
	return []kgo.Opt{kgo.WithHooks(l), kgo.WithLogger(kgoopt.DialLogger{Next: logger, Enabled: l.process.HasHolders, OnDial: l.begin})}
}

func (l *Logins) begin(address string) {
	l.remember(address)
	l.process.BeginLogin(address, time.Now())
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (l *Logins) OnBrokerConnect(meta kgo.BrokerMetadata, took time.Duration, _ net.Conn, err error) {
	address := kgoopt.Address(meta)
	login := neighbour.Login{Took: took, Err: err, Cancelled: monitor.IsAbandonedLogin(err), Rejected: broker.IsSASL(err)}
	l.remember(address)
	l.process.EndLogin(address, login, time.Now())
}

func (l *Logins) remember(address string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Contains(l.dialed, address) {
		l.dialed = append(l.dialed, address)
	}
}

// addresses returns the seeds and brokers that the consumer has dialed. The caller must not
// modify the slice.
func (l *Logins) addresses() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.dialed
}

//go:build unix

package systemtest

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/internal/localkafka"
)

const (
	rebalanceInTxn = "rebalance in a transaction"
	killMember     = "kill -9 of a dynamic member"
	killStatic     = "kill -9 of a static member"
	pauseMember    = "SIGSTOP of a member"
	fenceMember    = "paused member replaced"
	loseRequests   = "EndTxn requests lost"
	loseResponse   = "EndTxn responses lost"
	retryEndTxn    = "EndTxn response lost and retried"
	delayAndReplay = "commit requests delayed"
	delayAndKill   = "commit requests delayed, then kill -9"
	failRecord     = "failed record"
	expireTxn      = "transaction timeout"
)

// pipelineFaults implement the faults, whose node selects a copier. Each reports
// whether it hit a transaction as intended, which an unrelated abort can prevent.
var pipelineFaults = map[string]func(*pipeline, fault) (hit bool){
	rebalanceInTxn:  (*pipeline).rebalance,
	killMember:      func(p *pipeline, f fault) bool { return p.killCopier(otherDynamic(f.node), f) },
	killStatic:      func(p *pipeline, f fault) bool { return p.killCopier(staticCopier, f) },
	pauseMember:     (*pipeline).pause,
	fenceMember:     (*pipeline).fence,
	expireTxn:       (*pipeline).expire,
	killGroup:       func(p *pipeline, f fault) bool { return p.killBroker(p.groupBroker(), f) },
	killCoordinator: func(p *pipeline, f fault) bool { return p.killBroker(p.txnBroker(p.copiers[f.node]), f) },
	loseRequests: func(p *pipeline, f fault) bool {
		return p.loseEndTxn(f, txnScript{LoseRequests: true, ShortDeadline: true})
	},
	loseResponse: func(p *pipeline, f fault) bool {
		return p.loseEndTxn(f, txnScript{LoseResponse: true, ShortDeadline: true})
	},
	retryEndTxn:    func(p *pipeline, f fault) bool { return p.loseEndTxn(f, txnScript{LoseResponse: true}) },
	delayAndReplay: func(p *pipeline, f fault) bool { return p.delayCommit(f.node, f, false) },
	delayAndKill:   func(p *pipeline, f fault) bool { return p.delayCommit(f.node, f, true) },
	failRecord: func(p *pipeline, f fault) bool {
		p.copiers[f.node].begin(txnScript{FailRecord: true})
		return strings.Contains(p.copiers[f.node].result().Err, kerr.MessageTooLarge.Message)
	},
}

// otherDynamic returns a copier that is neither i nor static.
func otherDynamic(i int) int { return 1 + i%2 }

func holdAt(n int32) holdPoint { return []holdPoint{beforeEnd, beforeOffsets, beforeEndTxn}[n%3] }

// heldScript holds a transaction at the fault's point. Some have no output.
func heldScript(f fault) txnScript {
	return txnScript{Hold: holdAt(f.partition), NoOutput: f.partition%6 >= 4}
}

// rebalance moves a partition whose records are in an open transaction. End runs
// in the new generation, so the broker would accept the commit.
func (p *pipeline) rebalance(f fault) bool {
	c, joiner := p.copiers[f.node], otherDynamic(f.node)
	p.copiers[joiner].stop()
	c.waitForCommit(chaosPartitions / (chaosCopiers - 1))
	held := c.begin(txnScript{Hold: beforeEnd})
	p.startMember(joiner)
	p.copiers[joiner].waitForCommit(fairShare)
	c.waitFor("rejoin", func(s copierState) bool { return s.partitions == fairShare })
	c.release()
	r := c.result()
	return held && r.Revoked && r.Err == ""
}

func (p *pipeline) killCopier(i int, f fault) bool {
	held := p.copiers[i].begin(heldScript(f))
	p.restart(i)
	return held
}

func (p *pipeline) restart(i int) {
	p.copiers[i].signal(syscall.SIGKILL)
	<-p.copiers[i].exited
	p.startMember(i)
}

// pause stops a copier until the others own its partitions.
func (p *pipeline) pause(f fault) bool {
	c := p.copiers[f.node]
	held := c.begin(heldScript(f))
	c.signal(syscall.SIGSTOP)
	for _, other := range p.copiers {
		other.waitFor("take over", func(s copierState) bool { return other == c || s.partitions > fairShare })
	}
	c.release()
	c.signal(syscall.SIGCONT)
	c.result()
	return held
}

// fence resumes a paused copier after a successor with its IDs has committed.
func (p *pipeline) fence(f fault) bool {
	zombie := p.copiers[f.node]
	script := heldScript(f)
	script.Last = true
	if !zombie.begin(script) {
		zombie.stop()
		p.startMember(f.node)
		return false
	}
	zombie.signal(syscall.SIGSTOP)
	p.startMember(f.node)
	p.copiers[f.node].waitForCommit(fairShare)
	zombie.release()
	zombie.signal(syscall.SIGCONT)
	zombie.stop()
	return true
}

// expire holds a transaction until its coordinator aborts it.
func (p *pipeline) expire(f fault) bool {
	c := p.copiers[f.node]
	if !c.begin(txnScript{Hold: holdAt(f.partition), ShortTimeout: true}) {
		return false
	}
	p.waitFor("a timeout of "+c.ID, recoveryLimit, func(ctx context.Context) (string, bool) {
		described, err := p.admin.DescribeTransactions(ctx, c.ID)
		return fmt.Sprint(described, err), described[c.ID].State == "CompleteAbort"
	})
	c.release()
	c.result()
	return true
}

// loseEndTxn expects the session to learn the outcome, unless End's deadline comes first.
func (p *pipeline) loseEndTxn(f fault, script txnScript) bool {
	script.NoOutput = f.partition%2 == 0
	p.copiers[f.node].begin(script)
	r := p.copiers[f.node].result()
	return r.EndTxnLost && r.Committed != script.ShortDeadline && r.Unknown == script.ShortDeadline
}

// delayCommit delivers the first attempts of a commit after later ones have committed
// output. Without KIP-890 a broker would accept them into an open transaction, so they
// arrive between two.
func (p *pipeline) delayCommit(i int, f fault, kill bool) bool {
	c := p.copiers[i]
	c.begin(txnScript{Delay: true, NoOutput: kill || f.partition%2 == 0})
	committed, delayed := c.result().Committed, c.state().delayed
	c.begin(txnScript{Hold: beforeEnd})
	c.release()
	committed = c.result().Committed && committed
	hold := beforeOutput
	if p.atLeastKafka4() {
		hold = holdAt(f.partition)
	}
	held := c.begin(txnScript{Hold: hold})
	if held {
		for _, r := range delayed {
			require.NoError(p.t, r.Deliver(new(net.Dialer).DialContext))
		}
	}
	if kill {
		p.restart(i)
	} else {
		c.release()
		c.result()
	}
	return committed && held && len(delayed) > 0
}

// killBroker kills a broker during a copier's transaction. The others keep running.
func (p *pipeline) killBroker(node *localkafka.Node, f fault) bool {
	c := p.copiers[f.node]
	if !c.begin(heldScript(f)) {
		return false
	}
	require.NoError(p.t, node.Kill())
	c.release()
	p.sleep(f.downtime)
	require.NoError(p.t, node.Start(p.t.Context()))
	c.result()
	return true
}

func (p *pipeline) groupBroker() *localkafka.Node {
	return p.coordinator(p.admin.FindGroupCoordinators, p.group)
}

func (p *pipeline) txnBroker(c *copierProcess) *localkafka.Node {
	return p.coordinator(p.admin.FindTxnCoordinators, c.ID)
}

// killCoordinators kills the group's coordinator and a copier's transaction
// coordinator, with one fault if a broker is both.
func (p *pipeline) killCoordinators(s *schedule) {
	f := s.short(killGroup, time.Second)
	if i := slices.IndexFunc(p.copiers[:], func(c *copierProcess) bool { return p.txnBroker(c) == p.groupBroker() }); i >= 0 {
		f.node = i
	} else {
		p.injectUntilHit(s.short(killCoordinator, time.Second))
	}
	p.injectUntilHit(f)
}

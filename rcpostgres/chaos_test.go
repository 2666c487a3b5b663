//go:build linux

package rcpostgres

import (
	"flag"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/internal/testkit/testseed"
)

var chaosFor = flag.Duration("chaos", 2*time.Minute, "how long TestRealChaos injects faults")

// Faults overlap: a member stays frozen, or the database down, until that fault is drawn again.
func TestRealChaos(t *testing.T) {
	kafkatest.SkipIfSampling(t, "takes minutes")
	random := rand.New(rand.NewPCG(testseed.Add(t, 1), 0))
	b := newBank(t)
	b.db.Set("synchronous_commit", "off")
	drivers := []string{withPgx, withSQL, withPgx + " " + concurrent, withSQL + " " + concurrent}
	members, frozen := make([]*servicetest.Process, len(drivers)), make([]bool, len(drivers))
	var all []*servicetest.Process
	start := func(i int) {
		members[i] = b.start(append(strings.Fields(drivers[i]), allPermanent)...)
		frozen[i] = false
		all = append(all, members[i])
	}
	for i := range members {
		start(i)
	}

	faults := map[string]int{}
	ticks := time.Tick(100 * time.Millisecond)
	const kindsOfFault = 3 // a busy machine makes few draws, and must not pass without faults
	for end := time.Now().Add(*chaosFor); (<-ticks).Before(end) || len(faults) < kindsOfFault; {
		b.pay(1 + random.IntN(20))
		i, draw := random.IntN(len(members)), random.IntN(200)
		require.True(t, members[i].Running(), "a member has exited by itself")
		switch {
		case draw == 0:
			members[i].Kill()
			start(i)
			faults["kills"]++
		case draw < 8 && frozen[i]:
			members[i].Signal(syscall.SIGCONT)
			frozen[i] = false
		case draw < 3:
			members[i].Signal(syscall.SIGSTOP)
			frozen[i] = true
			faults["freezes"]++
		case draw >= 190 && !b.db.Running():
			b.db.Start()
		case draw == 199:
			b.db.Kill()
			faults["database crashes"]++
		}
	}

	if !b.db.Running() {
		b.db.Start()
	}
	for _, m := range members {
		m.Signal(syscall.SIGCONT)
	}
	b.requireExact()
	for _, m := range all {
		faults["restarts"] += strings.Count(m.Output(), "starting again")
		faults["noticed losses of commits"] += strings.Count(m.Output(), `offsets cause="`+errWentBack.Error())
	}
	t.Logf("%d payments and %d rejects are exact after %v", b.payments, b.rejects, faults)
}

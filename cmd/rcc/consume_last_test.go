package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// writeRandomLog writes plain batches and interleaved transactions, of which one may stay open.
func writeRandomLog(t *testing.T, c *kafkatest.Cluster, r *rand.Rand, topic string) (open bool) {
	var producers [2]*kafkatest.Producer
	var began [2]bool
	for i := range producers {
		producers[i] = c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t), Timeout: 10 * time.Minute})
	}
	aborts := r.IntN(4)
	end := func(i int) {
		if began[i] && r.IntN(3) < aborts {
			producers[i].Abort(t)
		} else if began[i] {
			producers[i].Commit(t)
		}
		began[i] = false
	}
	for range r.IntN(40) {
		var b kafkatest.Batch
		for range 1 + r.IntN(1+r.IntN(60)) {
			b.Records = append(b.Records, kafkatest.Record{Key: fmt.Append(nil, r.IntN(80)), Value: make([]byte, 1+r.IntN(1+r.IntN(2000)))})
		}
		switch i := r.IntN(2); r.IntN(6) {
		case 0:
			c.Produce(t, topic, r.Int32N(2), b)
		case 1, 2:
			end(i)
		default:
			producers[i].Produce(t, topic, r.Int32N(2), b)
			began[i] = true
		}
	}
	end(0)
	if r.IntN(2) == 0 {
		end(1)
	}
	t.Cleanup(func() { _ = producers[1].TryEnd(context.WithoutCancel(t.Context()), false) })
	return began[1]
}

// consumeOffsets returns the offsets that rcc consume prints for each of two partitions.
func consumeOffsets(t *testing.T, args ...string) (offsets [2][]string) {
	t.Helper()
	out := requireExit(t, cli.ExitOK, append([]string{"consume", "-q", "-f", "%p/%o "}, args...)...)
	for field := range strings.FieldsSeq(string(out)) {
		offsets[field[0]-'0'] = append(offsets[field[0]-'0'], field[2:])
	}
	return offsets
}

func TestLastIsTheTailOfAFullRead(t *testing.T) {
	kafkatest.Slow(t)
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		logs := uint64(3)
		if c.Fake() != nil {
			logs = 20
		}
		coverage := testseed.NewCoverage(t, map[string]int{"a part of the log": 30, "an open transaction": 5})
		for _, seed := range testseed.Series(t, logs) {
			r, applies := rand.New(rand.NewPCG(seed, 0)), coverage.NewCase().Applies
			topic := c.Topic(t, kafkatest.TopicConfig{Partitions: 2, Config: map[string]string{"cleanup.policy": "compact,delete"}})
			open := applies("an open transaction", writeRandomLog(t, c, r, topic))
			if !open {
				c.WaitEndOffsets(t, topic, 2)
			}
			stable, err := c.LSO(t.Context(), topic, 0)
			require.NoError(t, err)
			if c.Fake() != nil && r.IntN(2) == 0 {
				c.Fake().Compact()
			} else if r.IntN(2) == 0 {
				c.DeleteRecords(t, topic, 0, r.Int64N(stable+1))
			}
			for _, read := range []string{
				topic + " -e stable", topic + " -e hw --isolation-level read_uncommitted", fmt.Sprint(topic, "/0 -e ", r.Int64N(stable+1)),
			} {
				args := append(lagBrokers(c), strings.Fields(read)...)
				if open && c.Fake() == nil && strings.HasSuffix(read, "stable") { // an earlier transaction's markers may still move the LSO
					args = append(lagBrokers(c), topic+"/0", "-e", fmt.Sprint(stable))
				}
				all := consumeOffsets(t, args...)
				for _, n := range []int{1, 1 + r.IntN(20), 1 + r.IntN(500)} {
					for p, got := range consumeOffsets(t, append(args, "--last", fmt.Sprint(n))...) {
						applies("a part of the log", n < len(all[p]))
						require.Equal(t, all[p][max(0, len(all[p])-n):], got, "seed %d: %s --last %d", seed, read, n)
					}
				}
			}
		}
	})
}

// transactionalTail writes the committed offsets 0 to 2, their marker, and an aborted transaction.
func transactionalTail(t *testing.T, c *kafkatest.Cluster, partition int32) *kafkatest.Producer {
	p := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	p.Produce(t, "orders", partition, kafkatest.Values("a", "b", "c"))
	p.Commit(t)
	p.Produce(t, "orders", partition, kafkatest.Values("x", "x"))
	p.Abort(t)
	return p
}

func withoutGroup(args []string) []string {
	i := slices.Index(args, "-g")
	return slices.Delete(slices.Clone(args), i, i+2)
}

func TestLastFollowsTheLog(t *testing.T) {
	t.Parallel()
	c, args := ordersCluster(t, 2)
	transactionalTail(t, c, 0)
	m := startConsume(t, append(withoutGroup(args), "--last", "2")...)
	m.waitForRecords(t, 2)
	c.Produce(t, "orders", 1, kafkatest.Values("new"))
	m.waitForRecords(t, 3)
	require.Equal(t, "b c new ", m.out.String())
}

func TestLastAwaitsAnEndThatATransactionHoldsBack(t *testing.T) {
	for want, end := range map[string]func(*kafkatest.Producer, testing.TB){"y z ": (*kafkatest.Producer).Commit, "b c ": (*kafkatest.Producer).Abort} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			c, args := ordersCluster(t, 2)
			c.Produce(t, "orders", 1, kafkatest.Values("1", "2", "3"))
			p := transactionalTail(t, c, 0)
			p.Produce(t, "orders", 0, kafkatest.Values("x", "y", "z"))
			m := startConsume(t, append(withoutGroup(args), "--last", "2", "--until", "hw")...)
			m.waitForRecords(t, 2) // the other partition does not wait
			c.Produce(t, "orders", 0, kafkatest.Values("later"))
			end(p, t)
			require.Equal(t, cli.ExitOK, m.exitCode(t), &m.errs)
			require.Equal(t, "2 3 "+want, m.out.String())
		})
	}
}

func TestOffsetsBeforeTheEndWithoutARecordSuggestLast(t *testing.T) {
	t.Parallel()
	c, args := ordersCluster(t, 1)
	transactionalTail(t, c, 0)
	for from, suggests := range map[string]bool{"-1": true, "-4": true, "-5": false, "6": false} {
		var out, errs bytes.Buffer
		require.Equal(t, cli.ExitOK, run(t.Context(), slices.Concat([]string{"consume", "-o", from, "-e", "stable"}, withoutGroup(args)), nil, &out, &errs), &errs)
		require.Equal(t, suggests, strings.Contains(errs.String(), "--last N"), from)
	}
}

func TestLastRefusesAnotherStart(t *testing.T) {
	for _, flags := range []string{"--last 0", "--last -1", "--last 1 -o start", "--last 1 --from-beginning", "--last 1 -g billing"} {
		var out, errs bytes.Buffer
		require.Equal(t, cli.ExitUsage, run(t.Context(), strings.Fields("consume orders "+flags), nil, &out, &errs), flags)
		require.Contains(t, errs.String(), "--last")
	}
}

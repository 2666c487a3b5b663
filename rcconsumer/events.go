package rcconsumer

import (
	"time"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

func (c *Consumer) newPartitionEnv() partitionEnv {
	cfg := &c.cfg
	return partitionEnv{
		partitionConfig: partitionConfig{
			InGroup: cfg.group != "", Regex: cfg.regex, ResetPolicy: cfg.reset, Restart: kgoopt.ParseOffset(cfg.rawRestart),
			CommitsStart: cfg.commitsStart(), CommitRecordsOnly: cfg.commitRecordsOnly,
			ReadUncommitted: cfg.readUncommitted, KeepControl: cfg.keepControl, KeepRetryable: cfg.keepRetryable, SkipCRC: cfg.skipCRC,
			FailOnAnomaly: cfg.anomalyPolicy == AnomalyFail, ReportAborted: implements[HookAbortedBatch](cfg.hooks),
			ReturnOnProgress: cfg.returnOnProgress, PrefersLag: cfg.preferLag != nil, ReplicaRecheck: cfg.replicaRecheck,
			Decompressor: cfg.decompressor, MaxDecompressed: cfg.maxDecompressed, Pools: cfg.pools,
		},
		Limits: &c.limits, Budget: c.budget, Chunks: c.chunks, Pauses: &c.pauses, Origins: &c.origins, Totals: c.totals,
		Hooks: newRecordHooks(cfg.kgoHooks, c.brokerMetadata), Owner: owner{c}, Errors: publicErrors{},
	}
}

// owner implements partitionOwner, whose methods must not become part of the Consumer's API.
type owner struct{ c *Consumer }

func (o owner) Dispatch(p *partition, ev pendingEvents) {
	o.c.reportEvents(p.key(), &ev)
	o.c.dispatch(p, &ev)
}

func (o owner) TrimDecoded() { o.c.trimDecoded() }

func (o owner) Attach(p *partition, broker int32) partitionFetcher {
	if f := o.c.attach(p, broker); f != nil {
		return f
	}
	return nil
}

func (o owner) Revoking(uncommitted bool) {
	if s := o.c.session; s != nil {
		s.recordRevoked(uncommitted)
	}
}

func (o owner) GroupTopicID(topic string) topicid.ID { return o.c.groupTopics.topicID(topic) }

// reportEvents passes the events of a partition to the log and the hooks.
func (c *Consumer) reportEvents(k partitionKey, ev *pendingEvents) {
	if ev.loginRefused {
		c.authFailureReported.Set(c.monitor.Start, time.Now())
	}
	if ev.scan != nil {
		for _, b := range ev.scan.aborted {
			eachHook(c.cfg.hooks, func(h HookAbortedBatch) { h.OnAbortedBatch(k.topic, k.partition, BatchInfo(b)) })
		}
		for _, a := range ev.scan.anomalies {
			c.report.anomaly(Anomaly(a))
		}
	}
	if ev.reset != nil {
		c.report.offsetReset(k.topic, k.partition, ev.reset.from, ev.reset.to)
	}
	if ev.err != nil {
		c.report.fetchError(k.topic, k.partition, ev.err)
	}
}

// dispatch wakes the goroutines that the events of a partition concern.
func (c *Consumer) dispatch(p *partition, ev *pendingEvents) {
	if ev.firstFetch {
		c.groupTopics.recordFetched(p.key().topic)
	}
	if !ev.failingSince.IsZero() {
		c.meta.refreshFailing(ev.failingSince)
	}
	if ev.suspectID {
		c.meta.refresh()
	}
	if ev.lsoChanged {
		c.lsoChanged.Broadcast()
	}
	if ev.reroute {
		c.route(p)
	}
	if ev.moveReplica {
		c.moveReplica(p)
	}
	if ev.wakeResetter {
		c.resetter.wakeup()
	}
	if ev.commitStart {
		c.group.committer.wakeup()
	}
	if ev.decode {
		c.decodeQueue.add(p)
	}
	if ev.freed {
		c.bufferFreed(p)
	}
	c.pollQueue.notify(p, ev.ready, ev.live, ev.moved)
	if ev.fetchNow {
		c.fetchNow(p)
	}
}

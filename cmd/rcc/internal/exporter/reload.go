package exporter

import (
	"context"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// reloadState tracks the files of the client properties, such as passwords and certificates.
type reloadState struct {
	pending bool   // the client predates the app's configuration
	logged  string // the latest problem
}

// reload replaces the client if its files have changed. It keeps the old one until a broker
// accepts the new one, so files and brokers may be updated in either order.
func (e *exporter) reload(ctx context.Context, seeds []string) {
	var problem string
	if err := e.replaceClient(ctx, seeds); err != nil {
		problem = cli.OneLine(err.Error())
	}
	if problem != "" && problem != e.reloading.logged && ctx.Err() == nil {
		e.app.Warnf("%s keeping the previous client properties: %s", time.Now().UTC().Format(time.RFC3339), problem)
	}
	e.reloading.logged = problem
}

func (e *exporter) replaceClient(ctx context.Context, seeds []string) error {
	changed, err := e.app.ReloadConfig()
	if err != nil || e.groupLag == nil { // the first client gets the latest configuration
		return err
	}
	if changed {
		e.reloading.pending = true
	}
	if !e.reloading.pending {
		return nil
	}
	client, err := e.dial(ctx, seeds)
	if err != nil {
		return err
	}
	e.disconnect()
	e.groupLag.Leaders.Kgo = client // the collector keeps what it has learned
	e.blocks.inspector.Client = client
	e.blocks.inspector.RequestTimeout = e.app.Config.RequestTimeout
	e.reloading.pending = false
	e.app.Infof("%s reconnected with the changed client properties", time.Now().UTC().Format(time.RFC3339))
	return nil
}

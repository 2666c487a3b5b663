package clientcheck

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/internal/clientcase"
)

// Serve keeps a case up until ctx ends. It writes the program's settings to w, and then each change
// of the fetch offsets or the commit. It has no timeout, and gives no verdict.
func Serve(ctx context.Context, c *clientcase.Case, w io.Writer) error {
	recording, err := c.Recording()
	if err != nil {
		return err
	}
	b, err := startBroker(ctx, c, recording)
	if err != nil {
		return err
	}
	defer b.close()
	t := &trial{Case: c, recording: recording, limits: newLimits(1)}
	if _, err := io.WriteString(w, introduce(t, b)); err != nil {
		return err
	}
	ticker := time.NewTicker(10 * checkInterval)
	defer ticker.Stop()
	var shown []string
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		seen := b.observe()
		lines := seen.describe()
		news := slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return slices.Contains(shown, line) })
		shown = lines
		if seen.held && seen.waiting() && !t.awaitsCommit(&seen, time.Now()) {
			b.release()
			news = append(news, "the open transactions have ended")
		}
		for _, line := range news {
			if _, err := fmt.Fprintln(w, line); err != nil {
				return err
			}
		}
	}
}

func introduce(t *trial, b *broker) string {
	out := &checkreport.Block{Width: checkreport.DefaultWidth}
	out.Line(t.ID + " " + t.Name)
	out.Field("requirement", t.Requirement, 0)
	for _, p := range t.recording.Partitions {
		out.Log(p.Log, 0)
	}
	out.Field("expected", "offsets "+t.formatRecords(t.expected(&observation{activity: b.observe()})), 0)
	var env []string
	for _, v := range variables(t.Case, b.address()) {
		env = append(env, v.env())
	}
	out.Rows("environment", []string{strings.Join(env, " ")}, 0) // not wrapped, so that it can be copied
	return out.String()
}

package checkreport

import (
	"fmt"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// AuditScope is what --all-topics found, apart from internal topics.
type AuditScope struct {
	Selected    int      `json:"selected"`
	WithoutRead []string `json:"without_read"`
	// ACLsMayHideOthers is always set, because a broker omits topics without DESCRIBE silently.
	ACLsMayHideOthers bool `json:"acls_may_hide_others"`
}

func (s *AuditScope) summary() string {
	return fmt.Sprintf("%s selected, %s skipped for lack of READ, and ACLs may hide others",
		cli.Plural(int64(s.Selected), "topic"), cli.Plural(int64(len(s.WithoutRead)), "visible topic"))
}

// skippedTopics names the topics without READ. limit is that of [Block.Field].
func (r *Audit) skippedTopics(width, limit int) string {
	if r.AllTopics == nil || len(r.AllTopics.WithoutRead) == 0 {
		return ""
	}
	b := Block{Width: width}
	b.Line("SKIPPED for lack of READ")
	b.Field("topics", strings.Join(r.AllTopics.WithoutRead, " "), limit)
	return "\n" + b.String()
}

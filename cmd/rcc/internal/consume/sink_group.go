package consume

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// sinkTag begins the metadata of the commits of rcpostgres. It is a stored format of that module.
const sinkTag = "rcpostgres;"

// refuseSinkGroup fails if a PostgreSQL sink has committed one of the topics. After a commit of rcc, the sink could not tell
// whether those records are in its database, and every member would stop until an operator runs SQL.
func refuseSinkGroup(group string, commits kadm.OffsetResponses, topics []string) error {
	for _, c := range commits.Sorted() {
		if slices.Contains(topics, c.Topic) && strings.HasPrefix(c.Metadata, sinkTag) {
			return &cli.HintError{
				Err: fmt.Errorf("group %s belongs to a PostgreSQL sink of topic %s, which a commit of rcc would stop", group, c.Topic),
				Hint: "remove -g, or choose another group; if the sink is gone for good, " +
					"first run kafka-consumer-groups.sh --reset-offsets --to-current --execute for this group and topic",
			}
		}
	}
	return nil
}

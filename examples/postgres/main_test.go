//go:build linux

package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"example.com/readcommitted/examples/internal/exampletest"
	"example.com/readcommitted/internal/kafkatest"
)

func TestServiceRejectsEveryValueThatTheDatabaseWould(t *testing.T) {
	t.Parallel()
	c := kafkatest.Fake(t, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(1, "orders")}})
	b := bankOn(t, c, "orders")
	account := func(name string) string { return `{"id":1,"cents":9223372036854775807,"account":"` + name + `"}` }
	bad := kafkatest.Values("", "\x00\xff", "\xff", "null", "[]", `{"id":1,"account":"a"}`, `{"id":1,"account":"a","cents":1.5}`, `{"id":1,"account":"a","cents":1e30}`,
		account(""), account(`\u0000`), account("\xff"), account(strings.Repeat("a", 257)))
	bad.Records = append(bad.Records, kafkatest.Record{Key: []byte("tombstone")})
	c.Produce(t, "orders", 0, bad)
	m := b.start("TOPIC=")
	b.db.Await(fmt.Sprint("SELECT count(*) = ", len(bad.Records), " FROM rejects"))
	c.Produce(t, "orders", 0, kafkatest.Values(account("zoë's"), account("zoë's")))
	b.db.Await("SELECT count(*) = 2 FROM payments")
	m.Stop()

	require.Equal(t, "zoë's 18446744073709551614\n\\x00ff", b.db.Exec("TABLE balances; SELECT value FROM rejects WHERE record_offset = 1"))
	exampletest.AwaitNoLag(t, c, "balances", "orders")

	for url, want := range map[string]string{"": "set DATABASE_URL", b.url + " dbname=none": `database "none"`, b.url + " user=none": `role "none"`} {
		m := b.start("TOPIC=", "DATABASE_URL="+url)
		require.Equal(t, 1, m.ExitCode())
		require.Contains(t, m.Output(), want)
	}
}

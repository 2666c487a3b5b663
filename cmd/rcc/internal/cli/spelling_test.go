package cli

import (
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
)

func TestUsualSpellings(t *testing.T) {
	for _, tt := range []struct{ flag, in, want string }{ // want is empty for an error
		{"int", "00000000000000000100", "100"},
		{"int", "-010", "-10"},
		{"int", "000", "0"},
		{"int", "0x10", "16"},
		{"int", "1,000", ""},
		{"float", "0.5", "0.5"},
		{"float", "NaN", ""},
		{"float", "Inf", ""},
		{"rate", "20", "20"},
		{"rate", "20MB/s", "20"},
		{"rate", "500 kB", "0.5"},
		{"rate", "1MiB/s", "1.048576"},
		{"rate", "20Mb/s", ""},
		{"rate", "nan", ""},
		{"duration", "7d", "168h0m0s"},
		{"duration", "1.5d", "36h0m0s"},
		{"duration", "2 hours 5 mins", "2h5m0s"},
		{"duration", "250ms", "250ms"},
		{"duration", "0", "0s"},
		{"duration", "30", ""},
		{"duration", "1M", ""},
		{"minutes", "15", "15"},
		{"minutes", "010", "10"},
		{"minutes", "2h", "120"},
		{"minutes", "90s", ""},
		{"minutes", "-1h", ""},
		{"list", "a, b ,c", "[a,b,c]"},
		{"ids", "1, 2", "[1,2]"},
		{"choice", "READ_COMMITTED", "read_committed"},
		{"choice", "read-committed", "read_committed"},
		{"choice", "ReadCommitted", "read_committed"},
		{"choice", "read", ""},
	} {
		root, sub := &cobra.Command{}, &cobra.Command{}
		root.AddCommand(sub)
		flags := sub.Flags()
		flags.Int64("int", 0, "")
		flags.Float64("float", 0, "")
		flags.Float64("rate", 0, "`MB/s`")
		flags.Duration("duration", 0, "")
		flags.Uint32("minutes", 0, "")
		flags.StringSlice("list", nil, "")
		flags.Int64Slice("ids", nil, "")
		flags.Var(&Choice{Allowed: []string{"read_committed"}}, "choice", "")
		AcceptDuration(flags.Lookup("minutes"), time.Minute, "minutes")
		AcceptUsualSpellings(root)

		err := flags.Set(tt.flag, tt.in)
		if tt.want == "" {
			require.Error(t, err, tt)
			continue
		}
		require.NoError(t, err, tt)
		require.Equal(t, tt.want, flags.Lookup(tt.flag).Value.String(), tt)
	}
}

package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStatements(t *testing.T) {
	for statement, findings := range map[string]int{
		"if s.full = s.epoch == 0; s.full {}":              1,
		"if s.full, s.last = s.epoch == 0, nil; s.full {}": 2,
		"if m.Lock(); m.parked != nil {}":                  1,
		"if n++; n > 3 {}":                                 1,
		"if a {} else if n -= 2; n < 0 {}":                 1,
		"switch s.state = next(); s.state {}":              1,
		"s.open, s.held = true, false":                     1,

		"if n := len(s); n > 0 {}":               0,
		"if s.conn, err = dial(); err != nil {}": 0,
		"if v, ok = m[k]; ok {}":                 0,
		"a, b = b, a":                            0,
		"s.n, was = 0, s.active()":               0,
		"a, b = pair()":                          0,
		"a, b := 1, 2":                           0,
		"for ; i < j; i, j = i+1, j-1 {}":        0,
	} {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, "f.go"), []byte("package p\nfunc f() {\n"+statement+"\n}"), 0o600))
		got, err := checkDir(dir)
		require.NoError(t, err)
		require.Len(t, got, findings, statement)
	}
}

package kgovalue

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

func newClient(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(opts...)
	require.NoError(t, err)
	t.Cleanup(cl.Close)
	return cl
}

func TestValuesOfARealClient(t *testing.T) {
	cl := newClient(t, kgo.FetchMaxWait(time.Second), kgo.SoftwareNameAndVersion("billing", "2"))
	require.NoError(t, Verify(cl))
	require.Equal(t, time.Second, FetchMaxWait.Of(cl))
	require.Nil(t, WithLogger.Of(cl))
	name, version := Software(cl)
	require.Equal(t, []string{"billing", "2"}, []string{name, version})
}

// changedClient is a release of kgo that reports other values for one option.
type changedClient struct {
	*kgo.Client
	name   string
	values []any
}

func (c changedClient) OptValues(opt any) []any {
	if opt == c.name {
		return c.values
	}
	return c.Client.OptValues(opt)
}

func TestEachOptionOfAnotherTypeIsAnError(t *testing.T) {
	type newType int8
	cl := newClient(t)
	for _, d := range declared {
		for _, values := range [][]any{nil, {newType(1), newType(1)}} {
			err := Verify(changedClient{cl, d.name, values})
			require.ErrorContains(t, err, d.name)
			require.ErrorContains(t, err, "franz-go@"+TestedVersion)
		}
	}
	require.Error(t, Verify(changedClient{cl, "FetchIsolationLevel", []any{nil}}), "nil would read as read_uncommitted")
	require.Error(t, Verify(changedClient{cl, "SoftwareNameAndVersion", []any{"kgo"}}))
}

// A type assertion on another result of OptValue would escape Verify.
func TestNoOtherCodeReadsKgosOptions(t *testing.T) {
	require.NoError(t, filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.Contains(path, "testdata") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		for n := range ast.Preorder(file) {
			if call, ok := n.(*ast.CallExpr); ok {
				require.False(t, readsKgoOption(call), "%s: read the option through package kgovalue", path)
			}
		}
		return nil
	}))
}

// readsKgoOption reports whether a call has the form x.OptValue(kgo.Name), or x.OptValues(kgo.Name).
func readsKgoOption(call *ast.CallExpr) bool {
	method, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || !strings.HasPrefix(method.Sel.Name, "OptValue") || len(call.Args) != 1 {
		return false
	}
	option, ok := call.Args[0].(*ast.SelectorExpr)
	if !ok {
		return false
	}
	pkg, ok := option.X.(*ast.Ident)
	return ok && pkg.Name == "kgo"
}

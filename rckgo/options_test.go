package rckgo_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rckgo"
)

// options returns the test cases for all kgo options.
func options() map[string]option {
	all := maps.Clone(consumerOptions)
	maps.Copy(all, clientOptions)
	return all
}

// constructorName strips the "(value)" suffix from an option table key.
func constructorName(name string) string {
	name, _, _ = strings.Cut(name, "(")
	return name
}

// opts returns a seed broker, the options that o depends on, and more.
func (o option) opts(more ...kgo.Opt) []kgo.Opt {
	return append(append([]kgo.Opt{kgo.SeedBrokers("127.0.0.1:1")}, o.requires...), more...)
}

func TestEveryOptionIsClassified(t *testing.T) {
	want := optionFunctions(t)
	require.Greater(t, len(want), 90)
	got := make(map[string]bool)
	for name := range options() {
		got[constructorName(name)] = true
	}
	for name := range want {
		require.True(t, got[name], "%s is new in kgo; add it to the option tables", name)
	}
	require.Equal(t, want, got, "kgo has removed a classified option")
}

// optionFunctions returns the names of kgo's option constructors.
func optionFunctions(t *testing.T) map[string]bool {
	names := make(map[string]bool)
	eachFile(t, kgoDir(t), func(file *ast.File) {
		for _, decl := range file.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok || fn.Recv != nil || !fn.Name.IsExported() || fn.Type.Results.NumFields() != 1 {
				continue
			}
			result, ok := fn.Type.Results.List[0].Type.(*ast.Ident)
			if ok && ast.IsExported(result.Name) && strings.HasSuffix(result.Name, "Opt") {
				names[fn.Name.Name] = true
			}
		}
	})
	return names
}

func kgoDir(t *testing.T) string {
	dir, err := exec.CommandContext(t.Context(), "go", "list", "-f", "{{.Dir}}", "github.com/twmb/franz-go/pkg/kgo").Output()
	require.NoError(t, err)
	return strings.TrimSpace(string(dir))
}

// eachFile parses the files of a package, without its tests.
func eachFile(t *testing.T, dir string, fn func(*ast.File)) {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		fn(file)
	}
}

// The consumer's source must read exactly the options that are not classified as
// leftToKgo.
func TestOptionTablesMatchConsumerSource(t *testing.T) {
	want := make(map[string]bool)
	for name, o := range options() {
		if o.handling != leftToKgo {
			want[constructorName(name)] = true
		}
	}
	got := make(map[string]bool)
	eachFile(t, "../rcconsumer", func(file *ast.File) {
		ast.Inspect(file, func(n ast.Node) bool {
			if name := readOption(n); name != "" {
				got[name] = true
			}
			return true
		})
	})
	require.Equal(t, slices.Sorted(maps.Keys(want)), slices.Sorted(maps.Keys(got)))
}

// readOption returns the name of the kgo option that n reads, or "". Most options are read by kgovalue.Name.Of.
func readOption(n ast.Node) string {
	of, ok := n.(*ast.SelectorExpr)
	if ok && types.ExprString(of) == "kgovalue.ReadsUncommitted" {
		return "FetchIsolationLevel"
	}
	if !ok || of.Sel.Name != "Of" {
		return ""
	}
	option, ok := of.X.(*ast.SelectorExpr)
	if !ok || types.ExprString(option.X) != "kgovalue" {
		return ""
	}
	return option.Sel.Name
}

func TestSupportedOptionsAreApplied(t *testing.T) {
	for name, o := range options() {
		if o.handling != honoured && o.handling != leftToKgo {
			continue
		}
		t.Run(name, func(t *testing.T) {
			plain, err := kgo.NewClient(o.opts(o.opt)...)
			require.NoError(t, err)
			defer plain.Close()
			c, err := rckgo.NewClient(o.opts(o.opt)...)
			require.NoError(t, err)
			defer c.Close()
			want := plain.OptValues(name)
			require.NotEmpty(t, want)
			if name == "WithContext" { // each client derives a separate context
				require.Equal(t, 3, c.Context().Value(nopPool{}))
				return
			}
			requireSame(t, want, c.OptValues(name))
			if o.handling == leftToKgo {
				requireSame(t, want, c.Kgo().OptValues(name))
			}
			if name != "RequireStableFetchOffsets" && name != "FetchIsolationLevel" { // these two test values equal kgo's defaults
				unset, err := kgo.NewClient(o.opts()...)
				require.NoError(t, err)
				defer unset.Close()
				require.NotEqual(t, fmt.Sprint(unset.OptValues(name)), fmt.Sprint(want), "the test value must differ from the default")
			}
		})
	}
}

// requireSame compares option values. It compares functions by address.
func requireSame(t *testing.T, want, got []any) {
	t.Helper()
	require.Len(t, got, len(want))
	for i := range want {
		w, g := reflect.ValueOf(want[i]), reflect.ValueOf(got[i])
		if w.Kind() == reflect.Func {
			require.Equal(t, w.Type(), g.Type())
			require.Equal(t, w.Pointer(), g.Pointer())
			continue
		}
		require.IsType(t, want[i], got[i])
		require.Equal(t, fmt.Sprintf("%#v", want[i]), fmt.Sprintf("%#v", got[i])) // some values contain functions, which are never deeply equal
	}
}

func TestRejectedOptionsSuggestAlternative(t *testing.T) {
	for name, o := range options() {
		if o.handling != refused && o.handling != replaced {
			continue
		}
		t.Run(name, func(t *testing.T) {
			c, err := rckgo.NewClient(o.opts(o.opt)...)
			if c != nil {
				c.Close()
			}
			require.ErrorContains(t, err, name+":")
			require.NotEmpty(t, o.hint)
			require.ErrorContains(t, err, o.hint)
			if o.handling == replaced {
				require.ErrorContains(t, err, o.hint+name)
				c, err := rckgo.NewClient(o.opts(o.replacement)...)
				require.NoError(t, err)
				c.Close()
			}
		})
	}
}

// These errors come from kgo's validation.
func TestShareOptionsRejectedWithoutShareGroup(t *testing.T) {
	for name, opt := range map[string]kgo.Opt{
		"ShareMaxRecords": kgo.ShareMaxRecords(3), "ShareMaxRecordsStrict": kgo.ShareMaxRecordsStrict(),
		"ShareAckCallback": rckgo.ShareAckCallback(func(*rckgo.Client, kgo.ShareAckResults) {}),
	} {
		_, err := rckgo.NewClient(opt)
		require.ErrorContains(t, err, name)
	}
	c, err := rckgo.NewClient(rckgo.ShareAckCallback(nil))
	require.NoError(t, err, "a nil callback is accepted, as in kgo")
	c.Close()
}

func TestValidateOptsMatchesNewClient(t *testing.T) {
	for name, o := range options() {
		err := rckgo.ValidateOpts(o.opts(o.opt)...)
		if o.handling == honoured || o.handling == leftToKgo {
			require.NoError(t, err, name)
			continue
		}
		require.ErrorContains(t, err, name+":")
	}
	for name, opts := range map[string][]kgo.Opt{
		"kgo option":         {rckgo.FetchMaxBytes(-1), rckgo.BrokerMaxReadBytes(1)},
		"rcconsumer option":  {rcconsumer.BufferBytes(0)},
		"callback, no group": {rckgo.OnPartitionsRevoked(partitions[*rckgo.Client])},
	} {
		_, err := rckgo.NewClient(opts...)
		require.Error(t, err, name)
		require.Equal(t, err, rckgo.ValidateOpts(opts...), name)
	}
}

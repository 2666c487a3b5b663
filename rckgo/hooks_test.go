package rckgo_test

import (
	"go/ast"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// hooks classifies kgo's hooks. The consumer calls the honoured ones itself, because
// the underlying client does not fetch.
var hooks = map[string]handling{
	"HookFetchBatchRead":        honoured,
	"HookFetchRecordBuffered":   honoured,
	"HookFetchRecordUnbuffered": honoured,
	"HookPollStart":             honoured,

	"HookNewClient":                leftToKgo,
	"HookClientClosed":             leftToKgo,
	"HookBrokerConnect":            leftToKgo,
	"HookBrokerDisconnect":         leftToKgo,
	"HookBrokerWrite":              leftToKgo,
	"HookBrokerRead":               leftToKgo,
	"HookBrokerE2E":                leftToKgo,
	"HookBrokerThrottle":           leftToKgo,
	"HookGroupManageError":         leftToKgo,
	"HookProduceBatchWritten":      leftToKgo,
	"HookProduceRecordBuffered":    leftToKgo,
	"HookProduceRecordPartitioned": leftToKgo,
	"HookProduceRecordUnbuffered":  leftToKgo,
}

func TestEveryHookIsClassified(t *testing.T) {
	var declared []string
	eachFile(t, kgoDir(t), func(file *ast.File) {
		for n := range ast.Preorder(file) {
			if spec, ok := n.(*ast.TypeSpec); ok && strings.HasPrefix(spec.Name.Name, "Hook") && spec.Name.Name != "Hook" {
				declared = append(declared, spec.Name.Name)
			}
		}
	})
	require.ElementsMatch(t, slices.Collect(maps.Keys(hooks)), declared, "classify kgo's new hooks")
}

// The consumer must call each honoured hook. Its wrappers, which hide some hooks from
// kgo, must forward all others.
func TestHookTableMatchesConsumerSource(t *testing.T) {
	used := make(map[string]handling)
	record := func(dir string, as handling) {
		eachFile(t, dir, func(file *ast.File) {
			for n := range ast.Preorder(file) {
				if name := hookParameter(n); name != "" {
					used[name] = as
				}
			}
		})
	}
	record("../rcconsumer/internal/kgoopt", leftToKgo) // first, because it also forwards hooks that the consumer calls
	record("../rcconsumer", honoured)
	record("../rcconsumer/internal/partition", honoured)
	require.Equal(t, hooks, used)
}

// hookParameter returns HookName if n is a function literal of the form
// func(h kgo.HookName), and "" otherwise.
func hookParameter(n ast.Node) string {
	var paramType ast.Expr
	if instance, ok := n.(*ast.IndexExpr); ok { // a type argument
		paramType = instance.Index
	} else if fn, ok := n.(*ast.FuncLit); ok && fn.Type.Params.NumFields() == 1 {
		paramType = fn.Type.Params.List[0].Type
	}
	if param, ok := paramType.(*ast.SelectorExpr); ok && strings.HasPrefix(param.Sel.Name, "Hook") && param.Sel.Name != "Hook" {
		return param.Sel.Name
	}
	return ""
}

package main

import (
	"errors"
	"fmt"
	"go/types"
	"strings"
)

// overrides is the set of names that package rckgo declares manually. All except
// WithHooks and ValidateOpts refer to *kgo.Client in kgo.
var byHand = map[string]bool{
	"Client":       true,
	"NewClient":    true,
	"ValidateOpts": true, // must agree with NewClient

	"OnPartitionsAssigned":        true,
	"OnPartitionsRevoked":         true,
	"OnPartitionsLost":            true,
	"OnPartitionsCallbackBlocked": true,
	"OnOffsetsFetched":            true,
	"AutoCommitCallback":          true,
	"ShareAckCallback":            true,

	"HookNewClient":    true,
	"HookClientClosed": true,
	"WithHooks":        true, // also accepts the two hooks above

	"AbortingFirstErrPromise": true,
	"GroupTransactSession":    true,
	"NewGroupTransactSession": true,
}

// export describes one name to re-export.
type name struct {
	id         string
	kind       kind
	params     string // type parameter list, such as "[K comparable]"; "" if not generic
	args       string // matching type argument list, such as "[K]"
	deprecated bool
}

// kind is the kind of a declaration. The output is grouped by kind in this order.
type kind int

const (
	aType kind = iota
	aConst
	anError
	aFunc
	kinds
)

// reexported returns the names to re-export, sorted. The error lists every name
// that cannot be re-exported.
func (a api) reexported() (names []name, err error) {
	var bad []error
	scope := a.pkg.Scope()
	for _, id := range scope.Names() { // sorted
		obj := scope.Lookup(id)
		if !obj.Exported() || byHand[id] {
			continue
		}
		n, err := nameOf(obj)
		if err != nil {
			bad = append(bad, fmt.Errorf("%s: %w", id, err))
			continue
		}
		n.deprecated = a.deprecated[id]
		names = append(names, n)
	}
	for id := range byHand {
		if scope.Lookup(id) == nil {
			bad = append(bad, fmt.Errorf("%s: overridden, but not declared by kgo", id))
		}
	}
	return names, errors.Join(bad...)
}

func nameOf(obj types.Object) (name, error) {
	n := name{id: obj.Name()}
	if at := clientIn(obj); at != "" {
		return n, fmt.Errorf("refers to *kgo.Client in %s; add an override", at)
	}
	switch obj := obj.(type) {
	case *types.TypeName:
		n.kind = aType
		return n, n.parametrize(obj)
	case *types.Const:
		n.kind = aConst
	case *types.Var:
		if !types.Identical(obj.Type(), types.Universe.Lookup("error").Type()) {
			return n, errors.New("re-exporting a non-error variable would copy it; add an override")
		}
		n.kind = anError
	case *types.Func:
		if obj.Signature().TypeParams().Len() > 0 {
			return n, errors.New("a variable cannot hold a generic function; add an override")
		}
		n.kind = aFunc
	}
	return n, nil
}

// setTypeParams sets params and args if obj is a generic type.
func (n *name) parametrize(obj *types.TypeName) error {
	generic, ok := obj.Type().(interface{ TypeParams() *types.TypeParamList })
	if !ok || generic.TypeParams().Len() == 0 {
		return nil
	}
	var params, args []string
	var foreign error
	qualify := func(p *types.Package) string {
		if p != obj.Pkg() {
			foreign = fmt.Errorf("a type constraint refers to package %s; add an override", p.Path())
		}
		return p.Name()
	}
	for p := range generic.TypeParams().TypeParams() {
		params = append(params, p.Obj().Name()+" "+types.TypeString(p.Constraint(), qualify))
		args = append(args, p.Obj().Name())
	}
	n.params, n.args = "["+strings.Join(params, ", ")+"]", "["+strings.Join(args, ", ")+"]"
	return foreign
}

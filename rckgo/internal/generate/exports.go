package main

import (
	"errors"
	"fmt"
	"go/types"
	"strings"
)

// overrides is the set of names that package rckgo declares manually. All except
// WithHooks and ValidateOpts refer to *kgo.Client in kgo.
var overrides = map[string]bool{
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
type export struct {
	id         string
	kind       kind
	params     string // type parameter list, such as "[K comparable]"; "" if not generic
	args       string // matching type argument list, such as "[K]"
	deprecated bool
}

// kind is the kind of a declaration. The output is grouped by kind in this order.
type kind int

const (
	kindType kind = iota
	kindConst
	kindError
	kindFunc
	numKinds
)

// reexported returns the names to re-export, sorted. The error lists every name
// that cannot be re-exported.
func (a api) reexported() (names []export, err error) {
	var errs []error
	scope := a.pkg.Scope()
	for _, id := range scope.Names() { // sorted
		obj := scope.Lookup(id)
		if !obj.Exported() || overrides[id] {
			continue
		}
		n, err := exportOf(obj)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", id, err))
			continue
		}
		n.deprecated = a.deprecated[id]
		names = append(names, n)
	}
	for id := range overrides {
		if scope.Lookup(id) == nil {
			errs = append(errs, fmt.Errorf("%s: overridden, but not declared by kgo", id))
		}
	}
	return names, errors.Join(errs...)
}

func exportOf(obj types.Object) (export, error) {
	n := export{id: obj.Name()}
	if location := findClientRef(obj); location != "" {
		return n, fmt.Errorf("refers to *kgo.Client in %s; add an override", location)
	}
	switch obj := obj.(type) {
	case *types.TypeName:
		n.kind = kindType
		return n, n.setTypeParams(obj)
	case *types.Const:
		n.kind = kindConst
	case *types.Var:
		if !types.Identical(obj.Type(), types.Universe.Lookup("error").Type()) {
			return n, errors.New("re-exporting a non-error variable would copy it; add an override")
		}
		n.kind = kindError
	case *types.Func:
		if obj.Signature().TypeParams().Len() > 0 {
			return n, errors.New("a variable cannot hold a generic function; add an override")
		}
		n.kind = kindFunc
	}
	return n, nil
}

// setTypeParams sets params and args if obj is a generic type.
func (n *export) setTypeParams(obj *types.TypeName) error {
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
	n.params = "[" + strings.Join(params, ", ") + "]"
	n.args = "[" + strings.Join(args, ", ") + "]"
	return foreign
}

package main

import (
	"fmt"
	"go/types"
)

// findClientRef returns the location at which the public API of obj refers to
// its package's Client type, or "" if it does not. It does not descend into
// other exported types, which are checked separately.
func findClientRef(obj types.Object) string {
	r := refFinder{pkg: obj.Pkg(), seen: make(map[types.Type]bool)}
	if t, ok := obj.(*types.TypeName); ok {
		return r.inDeclaration(t)
	}
	return r.inType(obj.Type(), obj.Name())
}

type refFinder struct {
	pkg  *types.Package
	seen map[types.Type]bool
}

// inDeclaration searches the methods and underlying type of a declared type.
func (r refFinder) inDeclaration(t *types.TypeName) string {
	named, ok := t.Type().(*types.Named)
	if !ok { // an alias
		return r.inType(types.Unalias(t.Type()), t.Name())
	}
	r.seen[named] = true
	return r.inBody(named, t.Name())
}

func (r refFinder) inBody(named *types.Named, location string) string {
	for method := range named.Methods() {
		if method.Exported() {
			if found := r.inType(method.Type(), location+"."+method.Name()); found != "" {
				return found
			}
		}
	}
	return r.inType(named.Underlying(), location)
}

func (r refFinder) inType(t types.Type, location string) string {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		return r.inNamed(t, location)
	case *types.Signature:
		return r.inTuples(location, t.Params(), t.Results())
	case *types.Struct:
		for f := range t.Fields() {
			if !f.Exported() {
				continue
			}
			if found := r.inType(f.Type(), location+"."+f.Name()); found != "" {
				return found
			}
		}
	case *types.Interface:
		for method := range t.Methods() {
			if !method.Exported() {
				continue
			}
			if found := r.inType(method.Type(), location+"."+method.Name()); found != "" {
				return found
			}
		}
	case *types.Map:
		return r.inTuples(location, types.NewTuple(variable(t.Key()), variable(t.Elem())))
	case interface{ Elem() types.Type }: // pointer, slice, array, channel
		return r.inType(t.Elem(), location)
	}
	return ""
}

// inNamed searches a referenced named type. It descends only into unexported
// types of the same package, because they are not checked separately.
func (r refFinder) inNamed(t *types.Named, location string) string {
	obj := t.Obj()
	if obj.Pkg() == r.pkg && obj.Name() == "Client" {
		return location
	}
	for arg := range t.TypeArgs().Types() {
		if found := r.inType(arg, location); found != "" {
			return found
		}
	}
	if obj.Pkg() != r.pkg || obj.Exported() || r.seen[t] {
		return ""
	}
	r.seen[t] = true
	return r.inBody(t, fmt.Sprintf("%s (%s)", location, obj.Name()))
}

func (r refFinder) inTuples(location string, tuples ...*types.Tuple) string {
	for _, tuple := range tuples {
		for v := range tuple.Variables() {
			if found := r.inType(v.Type(), location); found != "" {
				return found
			}
		}
	}
	return ""
}

func variable(t types.Type) *types.Var { return types.NewParam(0, nil, "", t) }

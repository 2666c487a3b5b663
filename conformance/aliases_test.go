package conformance

import (
	"go/ast"
	"go/parser"
	"go/token"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"
)

// go doc does not follow an alias, so whoever implements a client has only these comments.
func TestClientCommentsNameEveryMember(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "client.go", nil, parser.ParseComments)
	require.NoError(t, err)
	docs := map[string]string{}
	for _, decl := range file.Decls {
		if d, ok := decl.(*ast.GenDecl); ok && d.Tok == token.TYPE {
			docs[d.Specs[0].(*ast.TypeSpec).Name.Name] = d.Doc.Text()
		}
	}
	docs["Seeker"] += docs["Session"]
	docs["Replayer"] += docs["Client"]
	for _, typ := range []reflect.Type{reflect.TypeFor[Client](), reflect.TypeFor[Session](), reflect.TypeFor[Seeker](), reflect.TypeFor[Replayer]()} {
		for method := range typ.Methods() {
			require.Contains(t, docs[typ.Name()], "\t"+method.Name+"(")
		}
	}
	for _, typ := range []reflect.Type{reflect.TypeFor[Assignment](), reflect.TypeFor[Delivered](), reflect.TypeFor[State]()} {
		for field := range typ.Fields() {
			require.Contains(t, docs[typ.Name()], field.Name)
		}
	}
}

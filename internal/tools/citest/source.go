package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// source holds the inputs of a package's tests that "go list" does not report. It covers
// the files of all build tags.
type source struct {
	literals []string // all string literals
	reads    []read
	tests    []string            // the names of all test functions
	users    map[string][]string // by identifier, the declarations in test files that contain it
}

// read is a relative path in a test file.
type read struct {
	prefix      string // of the files that it can name; empty for the whole repository
	declaration string
}

func parseSource(dir string) (source, error) {
	s := source{users: map[string][]string{}}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return s, err
	}
	for _, entry := range entries {
		if path.Ext(entry.Name()) != ".go" {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path.Join(dir, entry.Name()), nil, parser.SkipObjectResolution)
		if err != nil {
			return s, err
		}
		for node := range ast.Preorder(file) {
			if text, ok := stringLiteral(node); ok {
				s.literals = append(s.literals, text)
			}
		}
		if strings.HasSuffix(entry.Name(), "_test.go") {
			s.addTestFile(dir, file)
		}
	}
	return s, nil
}

func (s *source) addTestFile(dir string, file *ast.File) {
	for _, declaration := range file.Decls {
		switch d := declaration.(type) {
		case *ast.FuncDecl:
			s.addDeclaration(dir, d.Name.Name, d)
			if name := d.Name.Name; d.Recv == nil && testFunction.MatchString(name) && name != "TestMain" {
				s.tests = append(s.tests, name)
			}
		case *ast.GenDecl:
			for _, spec := range d.Specs {
				if value, ok := spec.(*ast.ValueSpec); ok {
					for _, name := range value.Names {
						s.addDeclaration(dir, name.Name, value)
					}
				}
			}
		}
	}
}

func (s *source) addDeclaration(dir, name string, declaration ast.Node) {
	pathEnd := token.NoPos // the arguments of Join are not paths of their own
	for node := range ast.Preorder(declaration) {
		if identifier, ok := node.(*ast.Ident); ok {
			s.users[identifier.Name] = append(s.users[identifier.Name], name)
		}
		relative := literalPath(node)
		if node.Pos() >= pathEnd && isPath(dir, relative) {
			s.reads = append(s.reads, read{pathPrefix(dir, relative), name})
			pathEnd = node.End()
		}
	}
}

// isPath reports whether a text leads into the parent or a subdirectory of dir.
func isPath(dir, text string) bool {
	first, _, hasSlash := strings.Cut(strings.TrimPrefix(text, "./"), "/")
	return first == ".." || hasSlash && first != "" && exists(path.Join(dir, first))
}

// literalPath returns the text of a string literal, or the leading literals of a call of Join.
func literalPath(node ast.Node) string {
	call, ok := node.(*ast.CallExpr)
	if !ok {
		text, _ := stringLiteral(node)
		return text
	}
	if function, ok := call.Fun.(*ast.SelectorExpr); !ok || function.Sel.Name != "Join" {
		return ""
	}
	var joined string
	for _, arg := range call.Args {
		text, ok := stringLiteral(arg)
		if !ok {
			break
		}
		joined = path.Join(joined, text)
	}
	return joined
}

func stringLiteral(node ast.Node) (string, bool) {
	literal, ok := node.(*ast.BasicLit)
	if !ok || literal.Kind != token.STRING {
		return "", false
	}
	text, err := strconv.Unquote(literal.Value)
	return text, err == nil
}

// pathPrefix resolves a path up to its first wildcard or format verb.
func pathPrefix(dir, relative string) string {
	if i := strings.IndexAny(relative, "*?[%"); i >= 0 {
		relative = relative[:i]
	}
	prefix := path.Join(dir, relative)
	if prefix == "." {
		return ""
	}
	return prefix
}

var testFunction = regexp.MustCompile(`^(Test|Fuzz|Example)`)

// testsUsing returns the tests that can reach a declaration. It compares names only, so it
// errs on the side of more tests.
func (s *source) testsUsing(declaration string) testSet {
	reached := map[string]bool{}
	var visit func(string)
	visit = func(name string) {
		if !reached[name] {
			reached[name] = true
			for _, user := range s.users[name] {
				visit(user)
			}
		}
	}
	visit(declaration)
	if reached["TestMain"] || reached["init"] {
		return testSet{All: true}
	}
	names := slices.Sorted(maps.Keys(reached))
	return testSet{Names: slices.DeleteFunc(names, func(name string) bool { return !testFunction.MatchString(name) })}
}

// Command onechange is the lint rule "one change of state per line". It checks the Go files
// under the directories that it is given, and exits with 1 if it reports any.
//
// It reports:
//
//   - an assignment, increment or call in the initializer of an if or switch statement,
//     except a declaration, and the assignment of a result whose last value is an error or ok;
//   - an assignment of several values, unless one of them reads a target, as in a swap.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	status := 0
	for _, dir := range os.Args[1:] {
		findings, err := checkDir(dir)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(2)
		}
		for _, finding := range findings {
			fmt.Println(finding)
			status = 1
		}
	}
	os.Exit(status)
}

func checkDir(dir string) (findings []string, err error) {
	files := token.NewFileSet()
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && entry.Name() == "testdata":
			return filepath.SkipDir
		case entry.IsDir(), filepath.Ext(path) != ".go":
			return nil
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		findings = append(findings, checkFile(files, file)...)
		return nil
	})
	return findings, err
}

func checkFile(files *token.FileSet, file *ast.File) (findings []string) {
	report := func(n ast.Node, advice string) {
		findings = append(findings, fmt.Sprintf("%s: %s", files.Position(n.Pos()), advice))
	}
	loopClauses := make(map[ast.Node]bool) // they take only one statement
	for n := range ast.Preorder(file) {
		var initializer ast.Stmt
		switch n := n.(type) {
		case *ast.IfStmt:
			initializer = n.Init
		case *ast.SwitchStmt:
			initializer = n.Init
		case *ast.ForStmt:
			loopClauses[n.Init] = true
			loopClauses[n.Post] = true
		case *ast.AssignStmt:
			if !loopClauses[n] && isSeparable(n) {
				report(n, "assign each value on a line of its own")
			}
		}
		if initializer != nil && changesState(initializer) {
			report(initializer, "move the change of state out of the condition")
		}
	}
	return findings
}

func changesState(initializer ast.Stmt) bool {
	assignment, ok := initializer.(*ast.AssignStmt)
	if !ok {
		return true
	}
	if assignment.Tok == token.DEFINE {
		return false
	}
	last, ok := assignment.Lhs[len(assignment.Lhs)-1].(*ast.Ident)
	if !ok || len(assignment.Rhs) > 1 {
		return true
	}
	return last.Name != "err" && last.Name != "ok"
}

// isSeparable reports whether a statement assigns several values, none of which reads another's
// target.
func isSeparable(assignment *ast.AssignStmt) bool {
	if assignment.Tok != token.ASSIGN || len(assignment.Rhs) < 2 {
		return false
	}
	for i, target := range assignment.Lhs {
		others := slices.Delete(slices.Clone(assignment.Rhs), i, i+1)
		if slices.ContainsFunc(others, func(value ast.Expr) bool { return reads(value, target) }) {
			return false
		}
	}
	return true
}

// reads reports whether value mentions target, or calls a method of something that contains it.
func reads(value, target ast.Expr) bool {
	name := types.ExprString(target)
	for n := range ast.Preorder(value) {
		if e, ok := n.(ast.Expr); ok && types.ExprString(e) == name {
			return true
		}
		if call, ok := n.(*ast.CallExpr); ok {
			method, ok := call.Fun.(*ast.SelectorExpr)
			if ok && strings.HasPrefix(name, types.ExprString(method.X)+".") {
				return true
			}
		}
	}
	return false
}

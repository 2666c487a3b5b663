package rcconsumer_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func readArchitecture(t *testing.T) string {
	text, err := os.ReadFile("../docs/architecture.md")
	require.NoError(t, err)
	return string(text)
}

func parseGo(t *testing.T, path string) *ast.File {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	require.NoError(t, err)
	return file
}

// declaredIn returns the names of a file's declarations, and Type.name for a method.
func declaredIn(file *ast.File) (names []string) {
	for node := range ast.Preorder(file) {
		switch d := node.(type) {
		case *ast.FuncDecl:
			receiver := ""
			if d.Recv != nil {
				receiver = strings.TrimPrefix(types.ExprString(d.Recv.List[0].Type), "*") + "."
			}
			names = append(names, receiver+d.Name.Name)
		case *ast.TypeSpec:
			names = append(names, d.Name.Name)
		case *ast.ValueSpec:
			names = append(names, d.Names[0].Name)
		}
	}
	return names
}

func TestArchitectureLinksEachSymbolToItsFile(t *testing.T) {
	links := regexp.MustCompile("\\[`([\\w.]+)`]\\((\\S+\\.go)\\)").FindAllStringSubmatch(readArchitecture(t), -1)
	require.NotEmpty(t, links)
	for _, link := range links {
		name, path := link[1], link[2]
		assert.Contains(t, append(declaredIn(parseGo(t, path)), filepath.Base(path)), name, path)
	}
}

func TestArchitectureMapsEachFileAndPackage(t *testing.T) {
	page := readArchitecture(t)
	for _, pattern := range []string{"*.go", "internal/*"} {
		paths, err := filepath.Glob(pattern)
		require.NoError(t, err)
		for _, path := range paths {
			assert.True(t, strings.HasSuffix(path, "_test.go") || strings.Contains(page, "`"+filepath.Base(path)+"`"), "%s is not on the map", path)
		}
	}
}

// A name that is left only in a comment does not count.
func TestArchitectureNamesOnlyExistingFilesAndSymbols(t *testing.T) {
	t.Parallel()
	var files []string
	identifiers := make(map[string]bool)
	for _, dir := range []string{".", "../abortset", "../internal/broker", "../internal/markerwait", "../internal/pass", "../internal/produced", "../rcpostgres", "../rcworker"} {
		require.NoError(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".go" {
				return err
			}
			files = append(files, "/"+filepath.ToSlash(path))
			for node := range ast.Preorder(parseGo(t, path)) {
				if id, ok := node.(*ast.Ident); ok {
					identifiers[id.Name] = true
				}
			}
			return nil
		}))
	}

	notSymbols := []string{"read_committed", "read_uncommitted", "transaction.version", "cleanup.policy", "compact"}
	for _, span := range regexp.MustCompile("`(\\w[\\w./]*)`").FindAllStringSubmatch(readArchitecture(t), -1) {
		name := span[1]
		isPath := func(file string) bool { return strings.Contains(file+"/", "/"+name+"/") }
		isUnknown := func(part string) bool { return !identifiers[part] }
		_, err := os.Stat(filepath.Join("..", name))
		exists := err == nil || slices.ContainsFunc(files, isPath) || !slices.ContainsFunc(strings.Split(name, "."), isUnknown)
		assert.True(t, exists || slices.Contains(notSymbols, name), "%s does not exist", name)
	}
}

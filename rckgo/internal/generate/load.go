package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// api holds a package's type information and deprecated names.
type api struct {
	pkg        *types.Package
	deprecated map[string]bool
}

// listedPackage is one package in the output of "go list -json".
type listedPackage struct {
	ImportPath, Dir, Export string
	GoFiles                 []string
}

// load reads a package's types from export data and its deprecation notices from
// source.
func load(path string) (api, error) {
	packages, err := goList(path)
	if err != nil {
		return api{}, err
	}
	imports := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		p, ok := packages[path]
		if !ok {
			return nil, fmt.Errorf("package %s is missing from the go list output", path)
		}
		return os.Open(p.Export)
	})
	pkg, err := imports.Import(path)
	if err != nil {
		return api{}, err
	}
	deprecated, err := deprecatedIn(packages[path])
	return api{pkg, deprecated}, err
}

// goList returns a package and its dependencies by import path.
func goList(path string) (map[string]listedPackage, error) {
	cmd := exec.Command("go", "list", "-export", "-deps", "-json=ImportPath,Dir,Export,GoFiles", path)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	packages := make(map[string]listedPackage)
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listedPackage
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return packages, nil
		} else if err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}
		packages[p.ImportPath] = p
	}
}

// deprecatedIn returns the deprecated top-level names of a package.
func deprecatedIn(p listedPackage) (map[string]bool, error) {
	names := make(map[string]bool)
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, decl := range file.Decls {
			collectDeprecated(names, decl)
		}
	}
	return names, nil
}

func collectDeprecated(names map[string]bool, decl ast.Decl) {
	switch d := decl.(type) {
	case *ast.FuncDecl:
		if d.Recv == nil && isDeprecated(d.Doc) {
			names[d.Name.Name] = true
		}
	case *ast.GenDecl:
		for _, spec := range d.Specs {
			switch s := spec.(type) {
			case *ast.TypeSpec:
				if isDeprecated(d.Doc, s.Doc) {
					names[s.Name.Name] = true
				}
			case *ast.ValueSpec:
				for _, id := range s.Names {
					if isDeprecated(d.Doc, s.Doc) {
						names[id.Name] = true
					}
				}
			}
		}
	}
}

// isDeprecated reports whether any of docs has a deprecation paragraph.
func isDeprecated(docs ...*ast.CommentGroup) bool {
	for _, doc := range docs {
		if text := "\n\n" + doc.Text(); strings.Contains(text, "\n\nDeprecated: ") {
			return true
		}
	}
	return false
}

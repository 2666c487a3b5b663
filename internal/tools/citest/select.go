package main

import (
	"encoding/json"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
)

// testSet is a set of a package's tests.
type testSet struct {
	All   bool
	Names []string // sorted, and empty if All is set
}

func (s testSet) empty() bool { return !s.All && len(s.Names) == 0 }

// selection holds tests by import path. A missing package has none.
type selection map[string]testSet

func (s selection) add(importPath string, tests testSet) {
	if tests.All || s[importPath].All {
		s[importPath] = testSet{All: true}
		return
	}
	names := slices.Concat(s[importPath].Names, tests.Names)
	slices.Sort(names)
	s[importPath] = testSet{Names: slices.Compact(names)}
}

func selectCommand(revision, file string, out io.Writer) error {
	changed, err := changedFiles(revision)
	if err != nil {
		return err
	}
	repo, err := loadRepository()
	if err != nil {
		return err
	}
	printf(out, "files changed since %s: %d\n", revision, len(changed))
	selected := selection{}
	for _, name := range changed {
		if !repo.selectAffected(name, selected) {
			printf(out, "%q can affect any test\n", name)
			selected = repo.everything()
		}
	}
	repo.printSelection(selected, out)
	return selected.write(file)
}

func (r repository) everything() selection {
	all := selection{}
	for importPath := range r {
		all.add(importPath, testSet{All: true})
	}
	return all
}

func (s selection) write(file string) error {
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o600)
}

// selectAffected adds the tests that a changed file can affect. It returns false if it
// cannot tell.
func (r repository) selectAffected(file string, selected selection) (placed bool) {
	switch path.Base(file) {
	case "go.mod", "go.sum", "go.work", "go.work.sum":
		return false
	}
	isManual := path.Ext(file) == ".md" || strings.HasPrefix(file, "docs/")
	isRead := r.selectReaders(file, selected)
	owner, isOwned := r.owner(file)
	switch {
	case !isOwned:
		return isManual || isRead
	case slices.Contains(r[owner].embedded, file):
		r.selectDependents(owner, selected)
	case inTestdata(file):
		selected.add(owner, testSet{All: true})
	case path.Ext(file) == ".go" && path.Dir(file) != r[owner].dir:
		return false // the package was deleted, or needs a build tag
	case isManual, strings.HasSuffix(file, "_test.go"):
		selected.add(owner, testSet{All: true})
	default:
		r.selectDependents(owner, selected)
	}
	return true
}

// selectReaders adds the tests with a path that can name the file. It reports whether one
// of those paths is narrower than the whole repository.
func (r repository) selectReaders(file string, selected selection) (named bool) {
	for importPath, p := range r {
		for _, read := range p.source.reads {
			if strings.HasPrefix(file, read.prefix) {
				selected.add(importPath, p.source.testsUsing(read.declaration))
				named = named || read.prefix != ""
			}
		}
	}
	return named
}

func (r repository) selectDependents(changed string, selected selection) {
	for importPath, p := range r {
		if slices.Contains(p.testDeps, changed) {
			selected.add(importPath, testSet{All: true})
		}
	}
}

func (r repository) printSelection(selected selection, out io.Writer) {
	for _, importPath := range slices.Sorted(maps.Keys(r)) {
		switch p, tests := r[importPath], selected[importPath]; {
		case !p.hasTests:
		case tests.All:
			printf(out, "run   %s\n", p.dir)
		case tests.empty():
			printf(out, "skip  %s\n", p.dir)
		default:
			printf(out, "skip  %s, except %s\n", p.dir, strings.Join(tests.Names, " "))
		}
	}
}

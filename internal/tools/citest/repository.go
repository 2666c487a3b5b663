package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// repository holds the packages of all modules by import path. All file and directory
// names are relative to the repository's root, with slashes.
type repository map[string]*goPackage

type goPackage struct {
	dir      string
	embedded []string // files
	hasTests bool
	deps     []string // import paths of all dependencies
	testDeps []string // import paths of all dependencies of the test binary
	source   source
}

// listedPackage is the output of "go list".
type listedPackage struct {
	ImportPath, Dir           string
	DepOnly                   bool
	Deps, EmbedFiles          []string
	TestGoFiles, XTestGoFiles []string
}

// loadRepository loads the repository in the working directory.
func loadRepository() (repository, error) {
	modules, err := gitFiles("ls-files", "--cached", "--others", "--exclude-standard", "go.mod", "*/go.mod")
	if err != nil {
		return nil, err
	}
	repo := repository{}
	for _, file := range modules {
		if !exists(file) || inTestdata(file) {
			continue
		}
		if err := repo.loadModule(path.Dir(file)); err != nil {
			return nil, err
		}
	}
	// A test may build a package that it does not import, or import it under a build tag.
	for _, p := range repo {
		for _, literal := range p.source.literals {
			if named, ok := repo[literal]; ok {
				p.testDeps = slices.Concat(p.testDeps, named.deps, []string{literal})
			}
		}
	}
	return repo, nil
}

func (r repository) loadModule(dir string) error {
	text, err := output("go", "-C", dir, "list", "-e", "-deps", "-test",
		"-json=ImportPath,Dir,DepOnly,Deps,EmbedFiles,TestGoFiles,XTestGoFiles", "./...")
	if err != nil {
		return err
	}
	var packages []*goPackage
	var moduleDeps []string
	for decoder := json.NewDecoder(bytes.NewReader(text)); decoder.More(); {
		var listed listedPackage
		if err := decoder.Decode(&listed); err != nil {
			return fmt.Errorf("go list in %s: %w", dir, err)
		}
		for i, dep := range listed.Deps {
			listed.Deps[i], _, _ = strings.Cut(dep, " ") // a copy for a test is "path [test binary]"
		}
		tested, isBinary := strings.CutSuffix(listed.ImportPath, ".test")
		switch {
		case listed.DepOnly, strings.Contains(listed.ImportPath, " "):
		case isBinary: // listed after its package
			r[tested].testDeps = append(listed.Deps, tested)
		default:
			p, err := loadPackage(listed)
			if err != nil {
				return err
			}
			r[listed.ImportPath] = p
			packages = append(packages, p)
			moduleDeps = slices.Concat(moduleDeps, listed.Deps, []string{listed.ImportPath})
		}
	}
	// The tests of a module outside the workspace build its programs.
	if dir != "." && exists(path.Join(dir, "go.work")) {
		for _, p := range packages {
			p.testDeps = append(p.testDeps, moduleDeps...)
		}
	}
	return nil
}

func loadPackage(listed listedPackage) (*goPackage, error) {
	dir, err := relativeToRoot(listed.Dir)
	if err != nil {
		return nil, err
	}
	p := &goPackage{
		dir:      dir,
		hasTests: len(listed.TestGoFiles)+len(listed.XTestGoFiles) > 0,
		deps:     listed.Deps,
	}
	for _, file := range listed.EmbedFiles {
		p.embedded = append(p.embedded, path.Join(p.dir, file))
	}
	p.source, err = parseSource(p.dir)
	return p, err
}

// relativeToRoot resolves symbolic links, because "go list" does so only for some modules.
func relativeToRoot(dir string) (string, error) {
	root, err := os.Getwd()
	if err != nil {
		return "", err
	}
	if root, err = filepath.EvalSymlinks(root); err != nil {
		return "", err
	}
	if dir, err = filepath.EvalSymlinks(dir); err != nil {
		return "", err
	}
	relative, err := filepath.Rel(root, dir)
	return filepath.ToSlash(relative), err
}

// owner returns the import path of the package with the nearest directory above a file.
func (r repository) owner(file string) (importPath string, found bool) {
	for dir := path.Dir(file); dir != "."; dir = path.Dir(dir) {
		for importPath, p := range r {
			if p.dir == dir {
				return importPath, true
			}
		}
	}
	return "", false
}

// changedFiles lists the files that differ from a revision, including untracked ones.
// A renamed file is listed under both names.
func changedFiles(revision string) ([]string, error) {
	commit, err := output("git", "rev-parse", "--quiet", "--verify", "--end-of-options", revision+"^{commit}")
	if err != nil {
		return nil, fmt.Errorf("%q is not a commit: %w", revision, err)
	}
	tracked, err := gitFiles("diff", "--name-only", "--no-renames", string(bytes.TrimSpace(commit)), "--")
	if err != nil {
		return nil, err
	}
	untracked, err := gitFiles("ls-files", "--others", "--exclude-standard")
	return append(tracked, untracked...), err
}

func gitFiles(command string, args ...string) ([]string, error) {
	text, err := output("git", append([]string{command, "-z"}, args...)...)
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == 0 }), err
}

func output(program string, args ...string) ([]byte, error) {
	var stderr strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Stderr = &stderr
	text, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w %s", program, strings.Join(args, " "), err, strings.TrimSpace(stderr.String()))
	}
	return text, nil
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

func inTestdata(file string) bool { return strings.Contains("/"+file, "/testdata/") }

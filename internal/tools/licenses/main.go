// Command licenses writes the licence and notice files of the code that a program links: Go's,
// and those of each module outside the workspace. It follows GOOS, GOARCH and CGO_ENABLED.
//
// Usage:
//
//	licenses PACKAGE FILE
//
// It is not a script, because the image's build may have no shell.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	licenseName = regexp.MustCompile(`(?i)^(licen[cs]e|copying)([.-]|$)`)
	noticeName  = regexp.MustCompile(`(?i)^(notice|patents)([.-]|$)`)
)

// listedPackage is the output of "go list".
type listedPackage struct {
	ImportPath, Dir, Root string
	Standard              bool
	Module                struct {
		Path, Version, Dir string
		Main               bool
	}
}

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: licenses PACKAGE FILE")
		os.Exit(2)
	}
	if err := writeLicenses(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "licenses:", err)
		os.Exit(1)
	}
}

func writeLicenses(program, output string) error {
	packages, err := linkedPackages(program)
	if err != nil {
		return err
	}
	files := map[string]string{} // by title
	for _, p := range packages {
		switch {
		case p.ImportPath == "runtime": // a package that Go vendors can have the Root of the module that it is from
			// Debian's Go lacks the files in its root. This module has the same ones.
			terms := filepath.Join(p.Root, "src/vendor/golang.org/x/crypto")
			err = addFiles(files, "Go", terms, terms)
		case !p.Standard && !p.Module.Main:
			err = addFiles(files, p.Module.Path+" "+p.Module.Version, p.Module.Dir, p.Dir)
		}
		if err != nil {
			return err
		}
	}
	text := []byte("This program includes the following software, under the terms that follow each name.\n")
	for _, title := range slices.Sorted(maps.Keys(files)) {
		terms, err := os.ReadFile(files[title])
		if err != nil {
			return err
		}
		text = fmt.Appendf(text, "\n==== %s ====\n\n%s\n", title, bytes.TrimRight(terms, "\r\n"))
	}
	return os.WriteFile(output, text, 0o644)
}

func linkedPackages(program string) (packages []listedPackage, err error) {
	list := exec.Command("go", "list", "-deps", "-json=ImportPath,Dir,Root,Standard,Module", program)
	list.Stderr = os.Stderr
	text, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list %s: %w", program, err)
	}
	for decoder := json.NewDecoder(bytes.NewReader(text)); decoder.More(); {
		var p listedPackage
		if err := decoder.Decode(&p); err != nil {
			return nil, err
		}
		packages = append(packages, p)
	}
	return packages, nil
}

// addFiles adds the files that cover the package in dir. It searches each directory up to the
// module's root, because code that a module took from another project keeps its own licence.
func addFiles(files map[string]string, module, root, dir string) error {
	relative, err := filepath.Rel(root, dir)
	if err != nil {
		return err
	}
	licensed := false
	for sub := filepath.ToSlash(relative); ; sub = path.Dir(sub) {
		entries, err := os.ReadDir(filepath.Join(root, sub))
		if err != nil {
			return err
		}
		for _, entry := range entries {
			name := entry.Name()
			if entry.IsDir() || strings.HasSuffix(name, ".go") {
				continue
			}
			isLicense := licenseName.MatchString(name)
			licensed = licensed || isLicense
			if isLicense || noticeName.MatchString(name) {
				files[module+": "+path.Join(sub, name)] = filepath.Join(root, sub, name)
			}
		}
		if sub == "." {
			break
		}
	}
	if !licensed {
		return fmt.Errorf("%s has no licence file for %s", module, dir)
	}
	return nil
}

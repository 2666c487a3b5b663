// Command generate writes the file that re-exports kgo from package rckgo. It
// covers every exported name that rckgo does not override.
//
//	generate -o FILE   write the file
//
// It fails if a kgo declaration refers to *kgo.Client and has no override.
// Re-exporting that declaration would expose a client that lacks the consumer's
// state.
//
// The kgo version comes from go.mod. Set GOFLAGS=-modfile=FILE to use another
// version.
package main

import (
	"flag"
	"fmt"
	"os"
)

func main() {
	out := flag.String("o", "", "file to write")
	flag.Parse()
	if flag.NArg() > 0 || *out == "" {
		fmt.Fprintln(os.Stderr, "usage: generate -o FILE")
		os.Exit(2)
	}
	if err := run(*out); err != nil {
		fmt.Fprintln(os.Stderr, "generate:", err)
		os.Exit(1)
	}
}

// run generates the source and writes it to file.
func run(file string) error {
	source, err := generate()
	if err != nil {
		return err
	}
	return os.WriteFile(file, source, 0o644)
}

// generate returns the source of generated.go.
func generate() ([]byte, error) {
	api, err := load("github.com/twmb/franz-go/pkg/kgo")
	if err != nil {
		return nil, err
	}
	names, err := api.reexported()
	if err != nil {
		return nil, err
	}
	return render(names)
}

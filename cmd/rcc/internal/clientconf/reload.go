package clientconf

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
)

// input is a file as [Load] read it.
type input struct {
	content string
	mode    fs.FileMode
}

// inputs holds the files of a configuration, by path.
type inputs map[string]input

// record returns a function that adds the results of read to in.
func (in inputs) record(read readFunc) readFunc {
	return func(name string) ([]byte, fs.FileMode, error) {
		data, mode, err := read(name)
		if err == nil {
			in[name] = input{string(data), mode}
		}
		return data, mode, err
	}
}

// reread is like [readFile], but opens only regular files. A pipe keeps its content,
// because reading it again would block or return nothing.
func (in inputs) reread(name string) ([]byte, fs.FileMode, error) {
	if earlier, ok := in[name]; ok && !earlier.mode.IsRegular() {
		return []byte(earlier.content), earlier.mode, nil
	}
	if info, err := os.Stat(name); err == nil && !info.Mode().IsRegular() {
		return nil, 0, errors.New("not a regular file")
	}
	return readFile(name)
}

// Reload reads the properties and the files they refer to again. It returns c itself if no
// file has changed. It refuses another security.protocol, because a file that is being
// rewritten can be empty, which means PLAINTEXT.
func (c *Config) Reload() (*Config, error) {
	if len(c.inputs) == 0 {
		return c, nil
	}
	sources := c.sources
	sources.read = c.inputs.reread
	next, err := Load(sources)
	switch {
	case err != nil:
		return nil, err
	case maps.Equal(next.inputs, c.inputs):
		return c, nil
	case next.Protocol != c.Protocol:
		return nil, fmt.Errorf("changing %s from %s to %s needs a restart", securityProtocol, c.Protocol, next.Protocol)
	}
	return next, nil
}

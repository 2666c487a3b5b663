package textfile

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
)

// Limit is the largest size of a file, in MiB.
type Limit int64

// The limits. Real files, such as CA bundles, are much smaller.
const (
	ConfigLimit Limit = 8  // properties, certificates, keys and the web configuration
	ReportLimit Limit = 64 // reports and known-failing files
)

func (l Limit) bytes() int64 { return int64(l) << 20 }

// Check returns an [fs.PathError] if size, in bytes, exceeds the limit.
func (l Limit) Check(name string, size int64) error {
	if size > l.bytes() {
		return &fs.PathError{Op: "read", Path: name, Err: fmt.Errorf("larger than %d MiB", l)}
	}
	return nil
}

// Read reads a file or pipe to its end. Each error is an [fs.PathError].
func Read(name string, limit Limit) ([]byte, fs.FileMode, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, 0, err
	}
	defer func() { _ = f.Close() }() // opened read-only
	info, err := f.Stat()
	if err == nil {
		err = limit.Check(name, info.Size())
	}
	if err != nil {
		return nil, 0, err
	}
	data, err := io.ReadAll(io.LimitReader(f, limit.bytes()+1)) // a pipe or device has no size
	if err == nil {
		err = limit.Check(name, int64(len(data)))
	}
	if err != nil {
		return nil, 0, err
	}
	return data, info.Mode(), nil
}

// maxLines limits a file with one item on each line, because an item costs far more than its bytes.
const maxLines = 100_000

// CheckLines returns an error if decoded text has too many lines.
func CheckLines(text string) error {
	if strings.Count(strings.TrimSuffix(text, "\n"), "\n") >= maxLines {
		return fmt.Errorf("more than %d lines", maxLines)
	}
	return nil
}

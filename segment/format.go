package segment

import (
	"cmp"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var redpandaName = regexp.MustCompile(`^\d+-[\d-]+-v\d+\.log`)

// formatOfName returns "" unless the name implies a format other than a Kafka log.
func formatOfName(path string) string {
	if redpandaName.MatchString(filepath.Base(path)) {
		return "a Redpanda segment"
	}
	return map[string]string{
		".index": "an offset index", ".timeindex": "a time index", ".txnindex": "a transaction index", ".snapshot": "a producer snapshot",
	}[filepath.Ext(path)]
}

// formatOfContent returns "" unless it recognizes a format other than a Kafka log.
func formatOfContent(f file) string {
	buf := make([]byte, 512)
	n, _ := f.f.ReadAt(buf, 0) // a scan reports read errors
	head := string(buf[:n])
	if n == 0 || head[0] == 0 { // the high byte of any practical offset
		return ""
	}
	for magic, format := range map[string]string{
		"\x1f\x8b": "a gzip file", "PK\x03\x04": "a zip archive", "\x28\xb5\x2f\xfd": "a zstd file", "\xfd7zXZ": "an xz file", "PAR1": "a Parquet file",
	} {
		if strings.HasPrefix(head, magic) {
			return format
		}
	}
	switch {
	case n > 262 && head[257:262] == "ustar":
		return "a tar archive"
	case !strings.ContainsFunc(head, func(r rune) bool { return r < '\t' }):
		return "a text file"
	}
	return ""
}

// checkFormat fails if no segment is usable. One bad file among good ones is
// corruption instead.
func (l *Log) checkFormat() (first error) {
	for _, s := range l.segments {
		err := s.log.err
		if format := formatOfContent(s.log); format != "" {
			err = &FormatError{s.log.path, format}
		}
		if err == nil {
			return nil
		}
		first = cmp.Or(first, err)
	}
	return first
}

func formatOfDirectory(dir string, entries []os.DirEntry) error {
	switch {
	case slices.ContainsFunc(entries, func(e os.DirEntry) bool { return redpandaName.MatchString(e.Name()) }):
		return &FormatError{dir, "a Redpanda partition"}
	case slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.IsDir() && directoryName.MatchString(e.Name()) }):
		return &FormatError{dir, "a parent of partition directories"}
	}
	return &FormatError{dir, "a directory without segments"}
}

// firstOffset returns the base offset of a renamed segment.
func firstOffset(f file) (offset int64, ok bool) {
	r := newBatchReader(f, 0, math.MaxInt64, nil)
	b, _ := r.read()
	if b == nil {
		return 0, false
	}
	return b.FirstOffset, true
}

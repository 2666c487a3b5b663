package clientcheck

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
)

const (
	noShellHint = "the command runs without a shell; check its path, and use sh -c '...' for pipes or variables"
	// maxHeadBytes is the part of a file in which Linux looks for the #! line.
	maxHeadBytes = 256
)

// startHint suggests why starting the named program has failed with err.
func startHint(name string, err error) string {
	path, inCurrentDir := findFile(name)
	info, statErr := os.Stat(path)
	switch {
	case statErr != nil || runtime.GOOS == "windows":
		return noShellHint
	case info.IsDir():
		return path + " is a directory; name the program in it"
	case !info.Mode().IsRegular():
		return noShellHint
	}
	var causes []string
	if inCurrentDir {
		causes = append(causes, fmt.Sprintf("%s is not in the PATH; name it ./%[1]s", path))
	}
	executable := info.Mode()&0o111 != 0
	if !executable {
		causes = append(causes, fmt.Sprintf("%s lacks the execute bit; set it with chmod +x", path))
	}
	head, readErr := readHead(path)
	line, _, _ := bytes.Cut(head, []byte{'\n'})
	interpreter, isScript := bytes.CutPrefix(line, []byte("#!"))
	switch {
	case readErr == nil && !isScript && !bytes.Contains(head, []byte{0}):
		causes = append(causes, path+" has no #! line; add one, or put its interpreter first in the command")
	case isScript && bytes.HasSuffix(interpreter, []byte{'\r'}):
		causes = append(causes, fmt.Sprintf("the #! line of %s ends in a carriage return; save it with Unix line ends", path))
	case len(causes) > 0:
	case isScript && errors.Is(err, fs.ErrNotExist):
		return fmt.Sprintf("the #! line of %s names an interpreter that does not exist: %s", path, bytes.TrimSpace(interpreter))
	case errors.Is(err, fs.ErrPermission):
		return fmt.Sprintf("you may not execute %s or its interpreter; check their execute bits, and for a noexec mount", path)
	case !isScript && (errors.Is(err, syscall.ENOEXEC) || errors.Is(err, fs.ErrNotExist)):
		return path + " is not a program for this system; build it for this platform and C library, or put its runtime first in the command"
	default:
		return noShellHint
	}
	return strings.Join(causes, "; also, ")
}

// findFile returns the file that the user means by a program's name, even if it is not executable.
func findFile(name string) (path string, inCurrentDir bool) {
	if filepath.Base(name) != name {
		return name, false
	}
	if path, err := exec.LookPath(name); err == nil {
		return path, false
	}
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		if info, err := os.Stat(filepath.Join(dir, name)); err == nil && info.Mode().IsRegular() && filepath.IsAbs(dir) {
			return filepath.Join(dir, name), false
		}
	}
	return name, true
}

func readHead(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // it is only read
	return io.ReadAll(io.LimitReader(f, maxHeadBytes))
}

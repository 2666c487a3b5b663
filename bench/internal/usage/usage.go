// Package usage reads the CPU time and memory use of processes.
package usage

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// Memory counts the work of managing a Go process's memory. It varies less than CPU time.
type Memory struct {
	AllocatedBytes   uint64 `json:"allocated_bytes,omitempty"`
	AllocatedObjects uint64 `json:"allocated_objects,omitempty"`
	Collections      uint64 `json:"collections,omitempty"`
	PageFaults       uint64 `json:"page_faults,omitempty"`
}

// ReadMemory returns the counts since the process started.
func ReadMemory() Memory {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return Memory{AllocatedBytes: m.TotalAlloc, AllocatedObjects: m.Mallocs, Collections: uint64(m.NumGC), PageFaults: pageFaults()}
}

// Since returns the counts after start.
func (m Memory) Since(start Memory) Memory {
	m.AllocatedBytes -= start.AllocatedBytes
	m.AllocatedObjects -= start.AllocatedObjects
	m.Collections -= start.Collections
	m.PageFaults -= start.PageFaults
	return m
}

// PeakKiB returns the peak resident memory of a running process, or 0 if it is
// unknown. It reads VmHWM, because ru_maxrss is inherited from the parent.
func PeakKiB(pid int) int64 {
	kib, _ := strconv.ParseInt(strings.TrimSuffix(field(fmt.Sprintf("/proc/%d/status", pid), "VmHWM"), " kB"), 10, 64)
	return kib
}

// Machine describes the hardware and the Go version.
func Machine() string {
	model := cmp.Or(field("/proc/cpuinfo", "model name"), "unknown CPU")
	return fmt.Sprintf("%s, %d cores, %s/%s, %s", model, runtime.NumCPU(), runtime.GOOS, runtime.GOARCH, runtime.Version())
}

func field(file, name string) string {
	text, _ := os.ReadFile(file) // only Linux has these files
	for line := range strings.Lines(string(text)) {
		if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// ProcessCPU returns the CPU time of the threads of a running process, or 0 if it is unknown. It reads schedstat, because stat
// counts in steps of 10 ms.
func ProcessCPU(pid int) (total time.Duration) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid)) // the pattern is valid
	for _, path := range threads {
		var running time.Duration
		if text, err := os.ReadFile(path); err == nil { // a thread may have ended
			_, _ = fmt.Sscan(string(text), &running)
		}
		total += running
	}
	return total
}

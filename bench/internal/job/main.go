package job

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"runtime"
	"runtime/pprof"
	"time"
)

// Main runs a Go client process. consume creates a client and feeds the meter until
// it is done. It need not close the client, because the process exits.
func Main(consume func(Job, *Meter) error) {
	heap := flag.Int("heap", 0, "keep `MiB` of application data live")
	profile := flag.String("cpuprofile", "", "write a CPU profile to `FILE`")
	pollWait := flag.Duration("pollwait", 0, "wait for `DURATION` after each poll")
	flag.Parse()
	if err := run(consume, *heap, *profile, *pollWait); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(consume func(Job, *Meter) error, heapMiB int, profile string, pollWait time.Duration) error {
	j, err := Read(os.Stdin)
	if err != nil {
		return fmt.Errorf("read the job: %w", err)
	}
	j.PollWait = pollWait
	defer runtime.KeepAlive(liveHeap(heapMiB))
	runtime.GC()
	var samples bytes.Buffer
	if profile != "" {
		if err := pprof.StartCPUProfile(&samples); err != nil {
			return err
		}
	}
	m := startMeter(j)
	if err := consume(j, m); err != nil {
		return err
	}
	if profile != "" {
		pprof.StopCPUProfile()
		if err := os.WriteFile(profile, samples.Bytes(), 0o644); err != nil {
			return err
		}
	}
	return json.NewEncoder(os.Stdout).Encode(m.report)
}

// liveHeap stands in for an application's data: resident objects of 1 KiB that each
// collection must mark.
func liveHeap(mib int) []*[1024]byte {
	objects := make([]*[1024]byte, mib<<10)
	for i := range objects {
		objects[i] = &[1024]byte{1}
	}
	return objects
}

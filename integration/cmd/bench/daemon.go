package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"strings"
	"syscall"

	"github.com/skep-project/skep/cli"
)

// Environment variables of a manager process.
const (
	envProfile = "BENCH_CPUPROFILE" // file for the CPU profile
	envHeap    = "BENCH_HEAP"       // file for the size of the live heap, written on SIGUSR1
)

// A heap is a manager's memory use after a garbage collection.
type heap struct {
	LiveBytes uint64 `json:"live_bytes"`
}

// daemon runs "ctl daemon" unchanged. It adds a CPU profile and reports the heap on
// request.
func daemon() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if file := os.Getenv(envProfile); file != "" {
		profile(file)
		defer pprof.StopCPUProfile()
	}
	asked := make(chan os.Signal, 1) // one request at a time
	signal.Notify(asked, syscall.SIGUSR1)
	go func() {
		for range asked {
			if err := writeHeap(os.Getenv(envHeap)); err != nil {
				fmt.Fprintln(os.Stderr, err)
			}
		}
	}()
	return cli.Main(ctx, append([]string{"ctl"}, os.Args[1:]...), cli.ProcessStreams())
}

// profile writes a CPU profile of each timed part of a scenario. SIGUSR2 marks the
// beginning and the end. The first profile goes to file, and later ones to numbered files
// beside it.
func profile(file string) {
	turns := make(chan os.Signal, 2) // beginning and end of a part
	signal.Notify(turns, syscall.SIGUSR2)
	go func() {
		for turn := 0; ; turn++ {
			<-turns
			if turn%2 == 1 {
				pprof.StopCPUProfile()
				continue
			}
			if err := startProfile(partOf(file, turn/2+1)); err != nil {
				fmt.Fprintln(os.Stderr, err)
			}
		}
	}()
}

// partOf returns the file for the profile of a part. The first part is 1.
func partOf(file string, part int) string {
	if part == 1 {
		return file
	}
	ext := filepath.Ext(file)
	return fmt.Sprintf("%s-part%d%s", strings.TrimSuffix(file, ext), part, ext)
}

func startProfile(file string) error {
	f, err := os.Create(file) // the file stays open while the process runs
	if err != nil {
		return err
	}
	return pprof.StartCPUProfile(f)
}

func writeHeap(file string) error {
	runtime.GC()
	runtime.GC() // frees what the first collection finalized
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	data, err := json.Marshal(heap{LiveBytes: m.HeapAlloc})
	if err != nil {
		return err
	}
	if p := os.Getenv(envProfile); p != "" {
		if err := profileHeap(p + ".heap"); err != nil {
			return err
		}
	}
	next := filepath.Join(filepath.Dir(file), ".heap")
	if err := os.WriteFile(next, data, 0o600); err != nil {
		return err
	}
	return os.Rename(next, file)
}

// profileHeap writes a profile of the live heap.
func profileHeap(file string) error {
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	return errors.Join(pprof.Lookup("heap").WriteTo(f, 0), f.Close())
}

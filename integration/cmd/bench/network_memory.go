package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/wait"
)

// The memory of the processes that a node has for its networks.
const (
	dnsMemory        = "memory of the DNS server"
	tunnelMemory     = "memory of the tunnel"
	busyTunnelMemory = "memory of the tunnel during a stream"
)

// measureEncryption measures a stream between two hosts that encrypt, and the memory of the processes on one of them.
func (env *environment) measureEncryption(ctx context.Context, x stream, host *fleets.Member) (rate float64, err error) {
	dns, dnsErr := commandMemory(host, "dns-server")
	idle, idleErr := commandMemory(host, "tunnel")
	if err := errors.Join(dnsErr, idleErr); err != nil {
		return 0, err
	}
	busy, err := peakMemory(host, "tunnel", func() error {
		rate, err = env.measureStream(ctx, encryptedVXLAN, x)
		return err
	})
	if err != nil {
		return 0, err
	}
	for name, bytes := range map[string]uint64{dnsMemory: dns, tunnelMemory: idle, busyTunnelMemory: busy} {
		env.record(name, "MB", plain, float64(bytes)/1e6)
	}
	return rate, nil
}

// peakMemory returns the highest result of commandMemory while f runs.
func peakMemory(host *fleets.Member, command string, f func() error) (peak uint64, err error) {
	ctx, stop := context.WithCancel(context.Background())
	var watching sync.WaitGroup
	var watchErr error
	watching.Go(func() {
		for watchErr == nil && wait.Sleep(ctx, 100*time.Millisecond) {
			var now uint64
			now, watchErr = commandMemory(host, command)
			peak = max(peak, now)
		}
	})
	err = f()
	stop()
	watching.Wait()
	return peak, errors.Join(err, watchErr)
}

// commandMemory returns the memory in bytes that a process "ctl COMMAND" of a host shares with no other process. It is 0 if
// the host has none.
func commandMemory(host *fleets.Member, command string) (uint64, error) {
	process, err := findCommand(host, command)
	if err != nil || process == "" {
		return 0, err
	}
	private, err := number(filepath.Join(process, "smaps_rollup"), "Private_Dirty:")
	return private << 10, err
}

// findCommand returns the directory in /proc of a process "ctl COMMAND" of a host, or "" if the host has none.
func findCommand(host *fleets.Member, command string) (string, error) {
	files, err := filepath.Glob(host.MachinePath("/proc/[0-9]*/cmdline"))
	if err != nil {
		return "", err
	}
	for _, file := range files {
		line, _ := os.ReadFile(file) // a process can end at any time
		if args := strings.Split(string(line), "\x00"); len(args) > 1 && args[1] == command {
			return filepath.Dir(file), nil
		}
	}
	return "", nil
}

package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// userHZ is the unit of the times in /proc/PID/stat: 100 per second on every Linux that
// Go supports.
const userHZ = 100

// A usage is the resources that a process has used since its start.
type usage struct {
	cpu     time.Duration
	system  time.Duration // the kernel's part of cpu
	peak    uint64        // peak resident memory in bytes since the last mark
	written uint64        // bytes written to disks
}

// cpuTimes reads the stat file of a process. It returns its user and system time, and those of the children that it has waited for.
func cpuTimes(file string) (times [4]time.Duration, err error) {
	stat, err := os.ReadFile(file)
	if err != nil {
		return times, err
	}
	// The second field is the program's name in parentheses, which may contain spaces and
	// parentheses.
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	if len(fields) < 15 {
		return times, fmt.Errorf("%s: %d fields", file, len(fields))
	}
	for i, f := range fields[11:15] {
		n, err := strconv.ParseInt(f, 10, 64)
		if err != nil {
			return times, fmt.Errorf("%s: %w", file, err)
		}
		times[i] = time.Duration(n) * time.Second / userHZ
	}
	return times, nil
}

// usageOf reads the resource usage of a process from /proc.
func usageOf(pid int) (u usage, err error) {
	dir := fmt.Sprintf("/proc/%d/", pid)
	times, err := cpuTimes(dir + "stat")
	if err != nil {
		return u, err
	}
	u.cpu, u.system = times[0]+times[1], times[1]
	if u.peak, err = number(dir+"status", "VmHWM:"); err != nil {
		return u, err
	}
	u.peak <<= 10
	u.written, err = number(dir+"io", "write_bytes:")
	return u, err
}

// resetPeak is the value for the file clear_refs that resets the peak memory of a process.
const resetPeak = "5"

// markPeak resets the peak memory of a process.
func markPeak(pid int) error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte(resetPeak), 0)
}

// number reads the number after a name in a file of names and numbers.
func number(file, name string) (uint64, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return 0, err
	}
	_, rest, found := strings.Cut("\n"+string(text), "\n"+name)
	fields := strings.Fields(rest)
	if !found || len(fields) == 0 {
		return 0, fmt.Errorf("%s: no %s", file, name)
	}
	return strconv.ParseUint(fields[0], 10, 64)
}

package main

import (
	"errors"
	"os"
	"syscall"
)

const (
	unprivilegedID = 65534
	// At these limits, the process ends without a response.
	maxMemory     = 1 << 30
	maxCPUSeconds = 5
)

// confine limits this process. As root, it also gives up its files and its privileges. After this change of its user, the kernel
// lets no other process of that user trace it.
func confine() error {
	if err := errors.Join(lower(syscall.RLIMIT_DATA, maxMemory), lower(syscall.RLIMIT_CPU, maxCPUSeconds), lower(syscall.RLIMIT_CORE, 0)); err != nil || os.Geteuid() != 0 {
		return err
	}
	// This directory exists on every host, also with a full disk, and leads to no file.
	return errors.Join(syscall.Chroot("/proc/self/fdinfo"), syscall.Chdir("/"),
		syscall.Setgroups(nil), syscall.Setgid(unprivilegedID), syscall.Setuid(unprivilegedID))
}

func lower(resource int, to uint64) error {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(resource, &limit); err != nil {
		return err
	}
	return syscall.Setrlimit(resource, &syscall.Rlimit{Cur: min(limit.Cur, to), Max: min(limit.Max, to)})
}

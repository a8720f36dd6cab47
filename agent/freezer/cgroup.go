package freezer

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// A cgroup is the path of a link to the directory of a cgroup.
//
// With version 1, a frozen process that gets SIGKILL ends only when it is thawed. It executes no further instruction, so the
// guard of an exclusive service works with both versions.
//
// Source: Linux, Documentation/admin-guide/cgroup-v2.rst, "cgroup.freeze", and kernel/cgroup/legacy_freezer.c.
type cgroup string

func (c cgroup) file(name string) string { return filepath.Join(string(c), name) }

func (c cgroup) isV1() bool {
	_, err := os.Stat(c.file("freezer.state"))
	return err == nil
}

// freeze returns before the processes stand.
func (c cgroup) freeze() error { return c.write("FROZEN", "1") }

func (c cgroup) thaw() error { return ignoreGone(c.write("THAWED", "0")) }

func (c cgroup) write(v1, v2 string) error {
	name, value := "cgroup.freeze", v2
	if c.isV1() {
		name, value = "freezer.state", v1
	}
	f, err := os.OpenFile(c.file(name), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	return errors.Join(err, f.Close())
}

// isFrozen reports whether all processes stand.
func (c cgroup) isFrozen() bool {
	return c.hasLine("cgroup.events", "frozen 1") || c.hasLine("freezer.state", "FROZEN")
}

func (c cgroup) hasLine(file, line string) bool {
	data, err := os.ReadFile(c.file(file))
	return err == nil && slices.Contains(strings.Split(string(data), "\n"), line)
}

// checkHeld returns ErrInterrupted if a cgroup was thawed or removed. runc thaws a container to kill it.
func checkHeld(groups []cgroup) error {
	for _, g := range groups {
		if !g.hasLine("cgroup.freeze", "1") && !g.hasLine("freezer.self_freezing", "1") {
			return ErrInterrupted
		}
	}
	return nil
}

func thaw(groups []cgroup) (err error) {
	for _, g := range groups {
		err = errors.Join(err, g.thaw())
	}
	return err
}

// ignoreGone drops the errors for a removed cgroup or link.
func ignoreGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENODEV) {
		return nil
	}
	return err
}

package cluster

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// A Process is the program of a running container, found in the machine's process
// list without asking a daemon.
type Process struct {
	Service string `json:"service"`
	Slot    string `json:"slot"` // slot number, or the node's id for a global service
	Task    string `json:"task"`
	Host    string `json:"host"`
	Pid     int    `json:"pid"` // on this machine
}

// Kill ends the program, and with it the other processes of its container. It needs no daemon and no shim.
func (p Process) Kill() error {
	if !runsProgram("/proc/" + strconv.Itoa(p.Pid)) {
		return fmt.Errorf("kill the program of task %s: it has already ended", p.Task)
	}
	return syscall.Kill(p.Pid, syscall.SIGKILL)
}

// Runs reports whether a process is on the member's host.
func (m *Member) Runs(p Process) bool { return p.Host == m.Name() }

const markVariable = "SKEP_FLEET"

// Mark returns the flag of "ctl service create" that makes a service's containers
// recognizable from outside.
func (f *Fleet) Mark() string {
	return "--env '" + markVariable + "=" + f.Lab.Name() + "|{{.Service.Name}}|{{.Task.Slot}}|{{.Task.ID}}|{{.Node.Hostname}}'"
}

// program is what the containers of Create run.
const program = "sleep 1000000"

// Create creates a service of marked containers, with flags of "ctl service create", and
// waits until they run.
func (f *Fleet) Create(ctx context.Context, name, flags string) error {
	return f.create(ctx, name, flags, program)
}

func (f *Fleet) create(ctx context.Context, name, flags, command string) error {
	_, err := f.Members[0].Run(ctx, fmt.Sprintf("ctl service create --name %s --stop-grace-period 1s %s %s alpine %s",
		name, f.Mark(), flags, command))
	return err
}

// Processes returns the marked containers of this fleet that exist, including those of
// paused hosts.
func (f *Fleet) Processes() []Process {
	var all []Process
	dirs, _ := filepath.Glob("/proc/[0-9]*") // fails only for a malformed pattern
	for _, dir := range dirs {
		pid, err := strconv.Atoi(filepath.Base(dir))
		if err != nil || !runsProgram(dir) {
			continue
		}
		environ, err := os.ReadFile(filepath.Join(dir, "environ"))
		if err != nil {
			continue // the process has ended
		}
		if p, ok := parseMark(environ, f.Lab.Name()); ok {
			p.Pid = pid
			all = append(all, p)
		}
	}
	return all
}

// ProcessesOf returns the Processes of one service.
func (f *Fleet) ProcessesOf(service string) []Process {
	return slices.DeleteFunc(f.Processes(), func(p Process) bool { return p.Service != service })
}

// parseMark finds the mark of a lab in a process's environment.
func parseMark(environ []byte, labName string) (Process, bool) {
	for field := range bytes.SplitSeq(environ, []byte{0}) {
		rest, ok := strings.CutPrefix(string(field), markVariable+"="+labName+"|")
		if !ok {
			continue
		}
		if p := strings.Split(rest, "|"); len(p) == 4 {
			return Process{Service: p[0], Slot: p[1], Task: p[2], Host: p[3]}, true
		}
	}
	return Process{}, false
}

// runsProgram reports whether a process runs the program of its container. Processes of runc
// that start a container already have the container's environment.
func runsProgram(dir string) bool {
	line, err := os.ReadFile(filepath.Join(dir, "cmdline"))
	return err == nil && string(line) == strings.ReplaceAll(program, " ", "\x00")+"\x00"
}

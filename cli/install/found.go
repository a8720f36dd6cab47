package install

import (
	"context"
	"os/exec"
	"slices"
	"strings"
)

// found is the state of a host before "ctl install" changes it. An upgrade keeps what the operator has done with systemctl.
type found struct {
	// installed is true if an earlier command has installed a program, and sameProgram if that is this one.
	installed, sameProgram bool
	enabled                bool
	// activity is the word of "systemctl is-active".
	activity string
}

func inspect(ctx context.Context, in installation, program file) (found, error) {
	listed, err := in.entries()
	_, has := read(program.path)
	isListed := slices.ContainsFunc(listed, func(e entry) bool { return e.path == program.path })
	activity, _ := exec.CommandContext(ctx, "systemctl", "is-active", unitName).Output() // it fails unless the word is "active"
	return found{
		installed: isListed && exists(program.path), sameProgram: has == program.entry(),
		activity: strings.TrimSpace(string(activity)),
	}, err
}

// startsDaemon reports whether the command starts or restarts the daemon. It starts an enabled daemon that has failed, because the
// installation can be the repair. With the same program, the command repeats one that may have been interrupted before the start.
func (f found) startsDaemon() bool {
	switch {
	case !f.installed, f.activity == "active", f.activity == "activating":
		return true
	case !f.enabled:
		return false
	}
	return f.activity == "failed" || f.sameProgram
}

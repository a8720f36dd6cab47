package containerd

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/volumespec"
)

// writers returns the tasks whose running containers can write to one of the volumes. It does not wait for containerd. For the
// task of a team, it returns an error if one of them is outside of the team.
func (c *controller) writers(volumes ...string) (tasks []id.ID, err error) {
	for _, name := range volumes {
		users, err := c.cfg.Volumes.Users(name)
		if err != nil {
			return nil, err
		}
		for _, task := range users {
			if slices.Contains(tasks, task) || !c.programRuns(task) {
				continue
			}
			other := c.spec.Other(task)
			if written, known := writtenVolumes(other); known && !slices.Contains(written, name) {
				continue
			}
			if team := c.spec.TeamName(); team != "" && team != other.TeamName() {
				return nil, fmt.Errorf("a task outside of team %s writes to %s: ask an admin to back up the volume, or use --snapshot none", team, name)
			}
			tasks = append(tasks, task)
		}
	}
	return tasks, nil
}

// programRuns reports whether the program of a container may run. Until its start, the cgroup has only runc, whose pipe exists.
func (r *Runtime) programRuns(task id.ID) bool {
	return r.hasProcesses(task) && !exists(filepath.Join(runcStates, r.cfg.Namespace, task.String(), "exec.fifo"))
}

// writtenVolumes returns the named volumes that a task mounts writable. known is false without its template.
func writtenVolumes(s exec.Spec) (names []string, known bool) {
	if !volumespec.HasNamedVolumes(s.Template) {
		return nil, s.Template != nil
	}
	tmpl, err := placeholder.Expand(s.Placeholders())
	for _, m := range tmpl.GetContainer().GetMounts() {
		if volumespec.IsNamedVolume(m) && !m.GetReadOnly() && !volumespec.IsSnapshot(m) {
			names = append(names, m.GetSource())
		}
	}
	return names, err == nil
}

// volumeKeys returns the keys of volumes in Runtime.gate.
func volumeKeys(names ...string) (keys []string) {
	for _, name := range names {
		keys = append(keys, "volume "+name)
	}
	return keys
}

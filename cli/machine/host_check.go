package machine

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxWarning limits a warning from a host in bytes. An ellipsis replaces the rest.
const maxWarning = 2000

// check runs "ctl host check" on the host and keeps the problems. A problem is not an error, because such a host may still join.
// An older ctl does not have the command, and reports no problems.
func (h *host) check(ctx context.Context) error {
	out, err := h.shell.run(ctx, h.program()+" host check --format json || true", nil)
	var report hostreport.Report
	if json.Unmarshal([]byte(out), &report) == nil {
		h.problems = hostreport.Problems(report.Checks)
	}
	return err
}

// hasProblem reports whether the host has not passed the check with the name.
func (h *host) hasProblem(name string) bool {
	return slices.ContainsFunc(h.problems, func(r hostreport.Result) bool { return r.Name == name })
}

// warnOfProblems prints the problems of a host that matter in a swarm with the settings. The host was checked for the defaults.
func (j *job) warnOfProblems(h *host, settings *modelv1.NetworkSettings) {
	unused := map[string]bool{
		hostreport.Encryption: settings.GetEncryption() == modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF,
		hostreport.DataPort:   clusterspec.DataPathPort(settings) != clusterspec.DataPathPort(nil),
	}
	for _, p := range h.problems {
		if !unused[p.Name] {
			j.s.Warn(h.name + ": " + rpc.OneLine(p.Warning(), maxWarning))
		}
	}
}

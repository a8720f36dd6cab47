package machine

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxWarning limits a warning from a host in bytes. An ellipsis replaces the rest.
const maxWarning = 2000

// check runs "ctl host check" on the host and keeps the problems. A problem is not an error, because such a host may still join.
// An older ctl does not have the command, and reports no problems. The host is checked for its role in a swarm with the settings.
func (h *host) check(ctx context.Context, role modelv1.Role, settings *modelv1.NetworkSettings) error {
	flags := fmt.Sprintf("--worker=%t --data-path-port %d", role == modelv1.Role_ROLE_WORKER, clusterspec.DataPathPort(settings))
	// A panic has the same exit code as an unknown command, so the script asks for the help to tell them apart.
	const script = `%[1]s host check --format json %[3]s || { code=$?; usage=0; %[1]s host check --help >/dev/null 2>&1 || usage=$?; [ $usage = %[2]d ] || echo "exit code $code"; }`
	out, err := h.shell.run(ctx, fmt.Sprintf(script, h.program(), iostreams.ExitUsage, flags), nil)
	h.problems = problemsIn(out)
	return err
}

// problemsIn returns the problems in the output of check. Output that does not begin with a report is a problem itself.
func problemsIn(out string) []hostreport.Result {
	var report hostreport.Report
	if out = strings.TrimSpace(out); out == "" || json.NewDecoder(strings.NewReader(out)).Decode(&report) == nil {
		return hostreport.Problems(report.Checks)
	}
	return []hostreport.Result{{Name: "command", Status: hostreport.Unchecked, Reason: "it has not printed a report: " + out}}
}

// hasProblem reports whether the host has not passed the check with the name.
func (h *host) hasProblem(name string) bool {
	return slices.ContainsFunc(h.problems, func(r hostreport.Result) bool { return r.Name == name })
}

// warnOfProblems prints the problems of a host that matter in a swarm with the settings.
func (j *job) warnOfProblems(h *host, settings *modelv1.NetworkSettings) {
	encrypts := settings.GetEncryption() != modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF
	for _, p := range h.problems {
		if encrypts || p.Name != hostreport.Encryption {
			j.s.Warn(h.name + ": " + rpc.OneLine(p.Warning(), maxWarning))
		}
	}
}

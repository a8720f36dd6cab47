package servicespec

import (
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/servicemode"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// minHealthTime is the shortest time of a health check, as in Docker.
const minHealthTime = time.Millisecond

// maxHealthRetries excludes typing errors.
const maxHealthRetries = 1 << 20

// health validates a health check; h may be nil. An empty value is that of the image.
func (f *findings) health(h *modelv1.HealthCheck) {
	if test := h.GetTest(); len(test) > 0 {
		switch test[0] {
		case containerspec.TestNone:
			f.Check(len(test) == 1, "health check NONE: want no command")
		case containerspec.TestCommand, containerspec.TestShell:
			f.Check(len(test) > 1 && test[1] != "", "health check %s: the command is missing", test[0])
		default:
			f.Check(false, "health check %q: want CMD, CMD-SHELL or NONE first", faults.Truncate(test[0]))
		}
		f.Check(!strings.ContainsRune(strings.Join(test, ""), 0), "health check: a command cannot contain the character NUL")
	}
	if probe := h.GetProbe(); probe != nil {
		err := containerspec.CheckProbe(probe)
		f.Check(err == nil, "health check: %v", err)
		f.Check(len(h.GetTest()) == 0, "health check: want a probe (HTTP or TCP) or a test, not both")
	}
	_, known := modelv1.HealthAction_name[int32(h.GetAction())]
	f.Check(known, "health check action %d: want restart or withdraw", h.GetAction())
	f.Check(!containerspec.Withdraws(h) || !slices.Equal(h.GetTest(), []string{containerspec.TestNone}), "health check NONE: the action withdraw needs a check")
	f.healthTime("interval", h.GetInterval())
	f.healthTime("timeout", h.GetTimeout())
	f.healthTime("start period", h.GetStartPeriod())
	f.healthTime("start interval", h.GetStartInterval())
	f.Check(h.GetRetries() <= maxHealthRetries, "health check retries %d: at most %d", h.GetRetries(), maxHealthRetries)
}

// healthAction refuses to withdraw the tasks of a job. Such a task would stay for ever, and its run would not end.
func (f *findings) healthAction(spec *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
	f.Check(!servicemode.IsJob(spec) || !containerspec.Withdraws(t.GetContainer().GetHealth()), "health check action withdraw: the tasks of a job cannot be withdrawn; want restart")
}

func (f *findings) healthTime(what string, nanos int64) {
	f.duration("health check "+what, nanos)
	f.Check(nanos <= 0 || nanos >= int64(minHealthTime), "health check %s %v: at least %v", what, time.Duration(nanos), minHealthTime)
}

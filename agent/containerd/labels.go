package containerd

import (
	"strconv"
	"time"

	"github.com/skep-project/skep/agent/exec"
)

// Container labels that store the container's state for later processes.
const (
	// labelStarted is set before the process is started, to the current time.
	labelStarted = "skep.started"
	// labelNoStart is set when the container must not be started any more.
	labelNoStart = "skep.barred"
	// labelCode, labelAt, labelOOM and labelOOMKills hold the container's exit.
	labelCode     = "skep.exit-code"
	labelAt       = "skep.exit-at"
	labelOOM      = "skep.exit-oom"
	labelOOMKills = "skep.exit-oom-kills"
	// labelHealthy, labelHealthFailures, labelUnhealthy, labelWithdrawn and labelProbeAnswer hold the state of the health check
	// (see exec.HealthState).
	labelHealthy        = "skep.healthy"
	labelHealthFailures = "skep.health-failures"
	labelUnhealthy      = "skep.unhealthy"
	labelWithdrawn      = "skep.withdrawn"
	labelProbeAnswer    = "skep.probe-answer"
	// labelSignal is the number of the stop signal; labelGrace is the stop grace period.
	// Shutdown uses them when the template is unknown.
	labelSignal = "skep.stop-signal"
	labelGrace  = "skep.stop-grace"
	// labelInitSystem is the result of initSystem.
	labelInitSystem = "skep.init-system"
)

// exitLabels returns the labels that store an exit.
func exitLabels(e exec.Exit) map[string]string {
	l := map[string]string{labelCode: strconv.Itoa(int(e.Code)), labelAt: ""}
	if !e.At.IsZero() {
		l[labelAt] = e.At.UTC().Format(time.RFC3339Nano)
	}
	if e.OOM {
		l[labelOOM] = "true"
	}
	if e.OOMKills > 0 {
		l[labelOOMKills] = strconv.Itoa(e.OOMKills)
	}
	return l
}

// exitOf returns the exit stored in a container's labels; nil if there is none.
func exitOf(labels map[string]string) *exec.Exit {
	code, err := strconv.ParseInt(labels[labelCode], 10, 32)
	if err != nil {
		return nil
	}
	at, _ := time.Parse(time.RFC3339Nano, labels[labelAt]) // zero if unknown
	kills, _ := strconv.Atoi(labels[labelOOMKills])        // 0 without the label
	return &exec.Exit{
		Code: int32(code), At: at, OOM: labels[labelOOM] == "true", OOMKills: kills, Unhealthy: labels[labelUnhealthy], Hint: exitHint(labels, int32(code)),
	}
}

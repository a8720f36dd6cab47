package exec

import (
	"cmp"
	"time"

	"github.com/skep-project/skep/internal/containerspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Health is the health check of a container and its state.
type Health struct {
	// Check has no empty times, and its test has the type [containerspec.TestCommand]. With a probe, the test has no command.
	// Check is nil if the container has no check. It must not be changed.
	Check *modelv1.HealthCheck
	// MinInterval is the shortest pause between two checks that the owner of the container may cause, or 0.
	MinInterval time.Duration
	// StartedAt is the time at which the container was started.
	StartedAt time.Time
	State     HealthState
	Pauses    Pauses
}

// Pauses are the times in which this agent has paused a container for the snapshot of a volume.
type Pauses struct {
	// Total is their sum.
	Total time.Duration
	// Last is the end of the newest one, or the present time while it lasts. It is zero if there was none.
	Last time.Time
}

// A HealthState is the result of a container's checks. The runtime stores it, so that the next
// agent continues with it.
type HealthState struct {
	// Healthy is true if a check has ever succeeded.
	Healthy bool
	// Failures is the number of failures since the last success, as far as they count.
	Failures int
	// Unhealthy is the reason why the container is unhealthy. It stays so, and must be stopped.
	Unhealthy string
	// Withdrawn takes the place of Unhealthy if the action of the check is to withdraw. It is empty again after a success.
	Withdrawn string
	// Answer is the best answer that the container has given to its probe. It never decreases.
	Answer modelv1.ProbeAnswer
}

// CompleteHealthCheck returns the health check of a container from those of its service and its
// image, either of which may be nil. It returns nil for no check. shell runs the tests of type
// [containerspec.TestShell]; empty means /bin/sh.
func CompleteHealthCheck(service, image *modelv1.HealthCheck, shell []string) *modelv1.HealthCheck {
	test := service.GetTest()
	if len(test) == 0 {
		test = image.GetTest()
	}
	if service.GetProbe() != nil {
		test = []string{containerspec.TestCommand} // an older agent that adopts the container requires a type
	} else if len(test) < 2 {
		return nil
	}
	command := []string{containerspec.TestCommand}
	switch {
	case test[0] == containerspec.TestShell && len(shell) == 0:
		command = append(command, "/bin/sh", "-c")
	case test[0] == containerspec.TestShell:
		command = append(command, shell...)
	case test[0] != containerspec.TestCommand: // as in Docker, an image with an unknown type has no check
		return nil
	}
	return &modelv1.HealthCheck{
		Test:          append(command, test[1:]...),
		Probe:         service.GetProbe(),
		Action:        service.GetAction(),
		Interval:      cmp.Or(service.GetInterval(), image.GetInterval(), int64(30*time.Second)),
		Timeout:       cmp.Or(service.GetTimeout(), image.GetTimeout(), int64(30*time.Second)),
		Retries:       cmp.Or(service.GetRetries(), image.GetRetries(), 3),
		StartPeriod:   cmp.Or(service.GetStartPeriod(), image.GetStartPeriod()),
		StartInterval: cmp.Or(service.GetStartInterval(), image.GetStartInterval(), int64(5*time.Second)),
	}
}

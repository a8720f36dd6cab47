package stackspec

import (
	"cmp"
	"maps"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
)

// A Condition is the state that a service must have before those that depend on it are deployed.
type Condition string

// The conditions of depends_on.
const (
	// Started needs only that the managers have accepted the service.
	Started Condition = types.ServiceConditionStarted
	// Healthy needs a service that has converged.
	Healthy Condition = types.ServiceConditionHealthy
	// Completed needs a job whose last run has completed.
	Completed Condition = types.ServiceConditionCompletedSuccessfully
)

// A Dependency is an entry of depends_on.
type Dependency struct {
	Path Path
	// Service is the name of the other service in the swarm. The stack may lack it.
	Service   string
	Condition Condition
	// Optional reports that the deployment continues with a warning if the other service is missing or fails.
	Optional bool
}

// dependencies translates depends_on, by name.
func (t *translator) dependencies(at Path, all types.DependsOnConfig) (out []Dependency) {
	for _, key := range slices.Sorted(maps.Keys(all)) {
		d := all[key]
		if d.Restart {
			t.warn(at.With(key, "restart"), "no effect: a service is updated only if its own settings change")
		}
		out = append(out, Dependency{Path: at.With(key), Service: t.name("", key, false), Condition: cmp.Or(Condition(d.Condition), Started), Optional: !d.Required})
	}
	return out
}

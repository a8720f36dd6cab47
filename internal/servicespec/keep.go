package servicespec

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The rules in this file are for updates from a stack file or from Docker's API. Both describe a whole service in a
// format that lacks some of its settings.

// KeepReplicas gives spec the stored number of tasks, if both have the same mode. Callers use it for an update without a
// number, which would otherwise undo each "service scale".
func KeepReplicas(spec, stored *modelv1.ServiceSpec) {
	if next, old := spec.GetReplicated(), stored.GetReplicated(); next != nil && old != nil {
		next.Replicas = old.GetReplicas()
	}
	if next, old := spec.GetReplicatedJob(), stored.GetReplicatedJob(); next != nil && old != nil {
		next.Completions, next.MaxConcurrent = old.GetCompletions(), old.GetMaxConcurrent()
	}
}

// KeepMaxDelay gives spec the stored limit of a growing restart delay. The limit rises with the delay, because the
// sender of the update could not correct it.
func KeepMaxDelay(spec, stored *modelv1.ServiceSpec) {
	limit := stored.GetRestart().GetMaxDelay()
	if limit == 0 || proto.Equal(spec.GetRestart(), stored.GetRestart()) {
		return
	}
	spec.Restart = cmp.Or(spec.GetRestart(), &modelv1.RestartPolicy{Delay: int64(DefaultRestartDelay)})
	spec.Restart.MaxDelay = max(limit, spec.GetRestart().GetDelay())
}

// DropRedundantNoNewPrivileges clears that setting in next if it is the only change of the tasks, and the defaults of
// stored forbid new privileges anyway. Earlier versions did not store the setting, so an unchanged file or request would
// replace the tasks. unchanged reports whether an update to a template leaves the tasks as they are.
func DropRedundantNoNewPrivileges(next, stored *modelv1.TaskTemplate, unchanged func(*modelv1.TaskTemplate) bool) {
	if !next.GetContainer().GetNoNewPrivileges() || clusterspec.AllowsNewPrivileges(stored.GetDefaults()) {
		return
	}
	without := proto.CloneOf(next)
	without.Container.NoNewPrivileges = false
	if unchanged(without) {
		next.Container.NoNewPrivileges = false
	}
}

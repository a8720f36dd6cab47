package schedule

import (
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/nodefault/nodefaulttest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func rowOf(code nodefault.Code) *nodefault.Row {
	rows := nodefault.Rows()
	return rows[slices.IndexFunc(rows, func(r *nodefault.Row) bool { return r.Code == code })]
}

func TestEachFaultKeepsAwayTheTasksThatItsEffectNames(t *testing.T) {
	t.Parallel()
	for _, row := range nodefault.Rows() {
		v, _ := nodefaulttest.Example(t, row, time.Unix(17e8, 0))
		n := NodeOf(v.GetNode())
		groups := map[string]*Group{
			"plain": {}, "data": {Volumes: []Volume{{Name: "db", Node: n.ID}}}, "networks": {Networks: true}, "newer": {FeatureLevel: nodefaulttest.FeatureLevel},
			"memory": must(t, &modelv1.TaskTemplate{Limits: &modelv1.Limits{MemoryBytes: 1 << 20}}, web),
		}
		refused := map[nodefault.Effect][]string{
			nodefault.NoNewTasks:             {"plain", "data", "networks", "newer", "memory"},
			nodefault.OnlyTasksWithData:      {"plain", "networks", "newer", "memory"},
			nodefault.NoTasksWithNetworks:    {"networks"},
			nodefault.NoNewerTasks:           {"newer"},
			nodefault.NoTasksWithMemoryLimit: {"memory"},
		}[row.Effect]
		if row.Effect == nodefault.OnlyTasksWithData && row.Stored != modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE {
			refused = append(refused, "data") // the task can wait for the repair
		}
		for kind, g := range groups {
			if reason, want := g.Refusal(&n), slices.Contains(refused, kind); (reason != "") != want {
				t.Errorf("%s and a task of the kind %s: got the refusal %q, want one: %v", row.Code, kind, reason, want)
			}
		}
	}
}

package state_test

import (
	"testing"
	"time"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
)

func TestANodeFollowsTheHealthChecksOfItsTasksBeforeTheManagersDo(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ sentReady, sentStopping, available, want bool }{
		{sentReady: true, available: false, want: false},
		{sentReady: false, available: true, want: true},
		{sentStopping: true, available: true, want: false},
	} {
		swarm := networktest.NewSwarm("10.99.0.11", "10.99.0.12")
		web := swarm.Network("web", "10.0.1.0/24")
		sent := swarm.Task(1, swarm.Service("api", web, "10.0.1.10"), web, "10.0.1.11")
		sent.Ready, sent.Stopping = tt.sentReady, tt.sentStopping
		parsed := networktest.Parse(t, swarm.StateOf(1))

		var local state.LocalTasks
		x := id.ID(sent.GetTask())
		local.SetAvailable(x, tt.available)
		s := local.Update(nil, parsed, false, time.Now(), id.New)
		task := s.Tasks.Get(x)
		backends := s.Backends(state.Membership{Service: task.Service, Network: task.Attachments[0].Network})
		if (len(backends) == 1) != tt.want || task.Stopping != tt.sentStopping {
			t.Errorf("%+v: task %+v and backends %v", tt, task, backends)
		}
	}
}

package cli_test

import (
	"fmt"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestServiceFenceShowsTheNewestToken(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	db := s.Add(&modelv1.ServiceSpec{Name: "db.eu", Exclusive: true, Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{}}},
		&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "postgres:17"}})
	for slot, tokens := range map[uint64][]uint64{1: {42, 1 << 51, 17}, 2: {99}} {
		for _, token := range tokens {
			s.Tasks = append(s.Tasks, &controlv1.TaskView{Task: &modelv1.Task{
				Id: clitest.ID(fmt.Sprint("task ", token)), Service: db.Service.Id, Slot: slot, CreatedIndex: token, Status: &modelv1.TaskStatus{}}})
		}
	}
	s.Tasks = append(s.Tasks, &controlv1.TaskView{Task: &modelv1.Task{
		Id: clitest.ID("held"), Service: db.Service.Id, Slot: 2, CreatedIndex: 100, Role: modelv1.TaskRole_TASK_ROLE_HELD, Status: &modelv1.TaskStatus{}}})
	check(t, clitest.Run(t, s, "service", "fence", "db.eu.1"), 0, "2251799813685248\n")
	check(t, clitest.Run(t, s, "service", "fence", "db.eu.2"), 0, "99\n")
	check(t, clitest.Run(t, s, "service", "fence", "db.eu.3"), 1, "", "service db.eu has no replica 3")
	for _, arg := range []string{"db", "db.", "db.0", ".1", "db.one"} {
		check(t, clitest.Run(t, s, "service", "fence", arg), 2, "", "want SERVICE.REPLICA, such as db.1")
	}
}

func TestSwarmUpdateSetsTheExclusiveGracePeriod(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	check(t, clitest.Run(t, s, "swarm", "update", "--exclusive-grace", "1m"), 0, "Swarm updated.\n")
	if got := s.Cluster.GetCluster().GetSpec().GetExclusiveGrace(); got != 60_000_000_000 {
		t.Errorf("exclusive grace period %d ns, want a minute", got)
	}
	check(t, clitest.Run(t, s, "info"), 0, "Exclusive Grace Period: 1m")
	for _, text := range []string{"1ms", "2h", "-1s", "x"} {
		check(t, clitest.Run(t, s, "swarm", "update", "--exclusive-grace="+text), 2, "", "--exclusive-grace")
	}
}

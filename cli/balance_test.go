package cli_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestServiceBalanceShowsAndMakesTheMoves(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	ping := s.Services[0].GetService().GetId()
	s.Balance = &controlv1.BalanceServicesResponse{
		Tasks: 31, Remaining: 1,
		Moves: []*controlv1.TaskMoveView{
			{Service: ping, ServiceName: "ping", Slot: 2, FromName: "dev01", ToName: "dev03", FromTasks: 2},
			{Service: ping, ServiceName: "ping", Slot: 7, FromName: "dev01", ToName: "dev02", FromTasks: 9, ToTasks: 4, ByNode: true},
		},
		Services: []*controlv1.MovedService{{Name: "ping", AtOnce: 1, StartFirst: true}},
		Skipped:  []*controlv1.SkippedService{{Name: "db", Reason: "its update is paused"}, {Name: "logs", Reason: "it is global"}, {Name: "web", Reason: "its update is paused"}},
	}
	table := "SERVICE   TASK      FROM      TO        WHY\n" +
		"ping      ping.2    dev01     dev03     dev01 runs 2, dev03 none\n" +
		"ping      ping.7    dev01     dev02     dev01 runs 9, dev02 4, of all services\n"
	check(t, clitest.Run(t, s, "service", "balance", "--dry-run"), 0, table,
		"ctl: not moved: db, web (its update is paused)\n", "ctl: not moved: logs (it is global)\n", "ctl: 2 of 31 tasks would restart, one at a time per service (start-first: ping)\n", "ctl: 1 move left")
	if slices.ContainsFunc(s.Calls, func(c string) bool { return c == "WatchServiceStatus" }) {
		t.Errorf("calls %v: a dry run waits for nothing", s.Calls)
	}
	check(t, clitest.Run(t, s, "service", "balance", "--max", "2", "ping"), 0, table, "ctl: 2 of 31 tasks restart\n", "verify: Service converged\n")
	if q := s.BalanceRequest; !slices.Equal(q.GetServices(), []string{"ping"}) || q.GetMaxMoves() != 2 {
		t.Errorf("request %v, want at most 2 moves of ping", q)
	}
	s.Balance = &controlv1.BalanceServicesResponse{}
	check(t, clitest.Run(t, s, "service", "balance"), 0, "", "ctl: no task has a better place on another node\n")
}

func TestServiceBalanceFailsIfATaskFailsOnItsNextNode(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	ping := s.Services[0].GetService()
	s.Balance = &controlv1.BalanceServicesResponse{Tasks: 2, Moves: []*controlv1.TaskMoveView{{Service: ping.GetId(), ServiceName: "ping", Slot: 2, FromName: "dev01", ToName: "dev03", FromTasks: 2}}}
	ping.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_COMPLETED, Message: "0 of 1 tasks moved: task 7 failed"}
	if r := clitest.Run(t, s, "service", "balance"); r.Code != 1 || !strings.Contains(r.Err, "0 of 1 tasks moved: task 7 failed") {
		t.Errorf("exit code %d, %q; want 1 and the task that failed", r.Code, r.Err)
	}
}

func TestADryRunShowsHowServicesReplaceTheirTasks(t *testing.T) {
	t.Parallel()
	one, both, all := &controlv1.MovedService{Name: "api", AtOnce: 1}, &controlv1.MovedService{Name: "web", AtOnce: 2, StartFirst: true}, &controlv1.MovedService{Name: "db", AtOnce: 3}
	for _, tt := range []struct {
		moves    int
		services []*controlv1.MovedService
		want     string
	}{
		{1, []*controlv1.MovedService{one}, ""},
		{2, nil, ""}, // an older manager
		{2, []*controlv1.MovedService{one}, ", one at a time per service"},
		{3, []*controlv1.MovedService{one, both}, ", one at a time per service (start-first: web; at the same time: web 2)"},
		{5, []*controlv1.MovedService{both, all}, " (start-first: web; at the same time: web 2, db 3)"},
	} {
		s := clitest.ThreeManagers()
		s.Balance = &controlv1.BalanceServicesResponse{Tasks: 9, Services: tt.services}
		for range tt.moves {
			s.Balance.Moves = append(s.Balance.Moves, &controlv1.TaskMoveView{ServiceName: "x", FromName: "dev01", ToName: "dev02"})
		}
		result := clitest.Run(t, s, "service", "balance", "--dry-run")
		if want := fmt.Sprintf("ctl: %d of 9 tasks would restart%s\n", tt.moves, tt.want); !strings.Contains(result.Err, want) {
			t.Errorf("%d moves of %v: %q, want %q", tt.moves, tt.services, result.Err, want)
		}
	}
}

func TestSwarmUpdateTurnsAutomaticBalanceOn(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	for text, want := range map[string]bool{" Auto\r": true, "off": false} {
		check(t, clitest.Run(t, s, "swarm", "update", "--balance", text), 0, "Swarm updated.\n")
		if got := s.Cluster.GetCluster().GetSpec().GetAutoBalance(); got != want {
			t.Errorf("--balance %q: automatic balance %t", text, got)
		}
	}
	check(t, clitest.Run(t, s, "swarm", "update", "--balance", "on"), 2, "", `--balance "on": want auto or off`)
}

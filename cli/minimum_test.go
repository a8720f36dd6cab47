package cli_test

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestAMinimumStaysUntilItIsRemoved(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		service := func(line string) clitest.Result { return s.RunLine("service " + line) }
		const create = "create -d --no-resolve-image --name db --replicas 3 --min-available 2 alpine"
		for _, tt := range []struct {
			line string
			want bool
		}{{create, true}, {"scale -d db=5", true}, {"update -d --env-add A=1 db", true}, {"update -d --min-available 0 db", false}} {
			s.Ctl("service " + tt.line)
			json, pretty := service("inspect db").Out, strings.Join(strings.Fields(service("inspect --pretty db").Out), " ")
			if strings.Contains(json, `"MinAvailable": 2`) != tt.want || strings.Contains(pretty, "Min Available: 2") != tt.want {
				t.Errorf("%s: got %s and %s, want the minimum: %t", tt.line, json, pretty, tt.want)
			}
		}
		check(t, service("create -d --no-resolve-image --mode global --min-available 1 alpine"), 2, "", "--min-available: want --mode replicated")
		check(t, service("update --min-available half db"), 2, "", "--min-available")
	})
}

func TestAMinimumOf0DiffersFromTheDefault(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		service := func(line string) clitest.Result { return s.RunLine("service " + line) }
		for _, tt := range []struct {
			line string
			want bool
		}{{"create -d --no-resolve-image --name db --replicas 3 alpine", false}, {"update -d --min-available 0 db", true}, {"update -d --min-available default db", false}} {
			s.Ctl("service " + tt.line)
			json, pretty := service("inspect db").Out, strings.Join(strings.Fields(service("inspect --pretty db").Out), " ")
			if strings.Contains(json, `"MinAvailable": 0`) != tt.want || strings.Contains(pretty, "Min Available: 0") != tt.want {
				t.Errorf("%s: got %s and %s, want a minimum of 0: %t", tt.line, json, pretty, tt.want)
			}
		}
	})
}

func TestADrainNamesTheLastTaskThatItsDeadlineHasStopped(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Nodes: 2}, func(s *clitest.Swarm) {
		s.Ctl("service create --name web --replicas 2 --mount source=db-{{.Task.Slot}},target=/data alpine")
		s.PowerOff(2)
		s.Want(drainDev01+" --deadline 5s", 0, " keeps running, because ", "stopped at the deadline")
	})
}

// keptByMinimum has the arguments of a service that needs one of its two tasks. No successor becomes ready on dev03.
const keptByMinimum = "--replicas 2 --min-available 1 alpine hang-on-3"

func TestADrainFailsAtItsTimeoutWhileAMinimumKeepsATask(t *testing.T) {
	t.Parallel()
	withTaskOnDev01(t, keptByMinimum, func(s *clitest.Swarm) {
		r := s.Want(drainDev01+" --deadline 1s --timeout 3s", 1, "gave up after 3s waiting for 1 task to leave node dev01: web.", " keeps running, because ")
		if got := len(regexp.MustCompile(`warning: web.\d keeps running, because `).FindAllString(r.Err, -1)); got != 1 {
			t.Errorf("want one warning about the task, got %v", r)
		}
		s.Ctl(drainDev01 + " --timeout 3s --force")
		if got := s.View("web").GetRunning(); got != 0 {
			t.Errorf("%d tasks run after a drain with force, want none", got)
		}
	})
}

func TestADrainWithASoftDeadlineDoesNotSucceedWithoutAnAnswer(t *testing.T) {
	t.Parallel()
	withTaskOnDev01(t, keptByMinimum, func(s *clitest.Swarm) {
		clitest.OnRequest(s, func(context.Context, *controlv1.ListTasksRequest) error {
			return rpc.Errorf(errdefs.ErrInternal, "it broke")
		})
		s.Want(drainDev01+" --deadline 1s --timeout 3s", 1, "gave up after 3s")
	})
}

func TestADrainDoesNotSucceedWhileAMinimumThatIsNewerThanItsRequestKeepsATask(t *testing.T) {
	t.Parallel()
	withTaskOnDev01(t, "--replicas 2 --min-available 0 --update-order start-first alpine hang-on-3", func(s *clitest.Swarm) {
		time.AfterFunc(time.Second, func() { s.RunLine("service update -d --min-available 1 web") })
		s.Want(drainDev01+" --timeout 3s", 1, "gave up after 3s")
	})
}

func TestForceWaitsForTheTasksOfAnEarlierDrain(t *testing.T) {
	t.Parallel()
	withTaskOnDev01(t, keptByMinimum+" stubborn", func(s *clitest.Swarm) {
		s.Ctl(drainDev01 + " --detach")
		s.Want("node update dev01 --force --timeout 3s", 0, "all tasks are being stopped, no longer waiting for 2 tasks")
	})
}

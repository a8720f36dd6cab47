package audit_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
)

func TestTheTrailSaysWhatChangedInAService(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withTrail, func(s *clitest.Swarm) {
		one, two := "sha256:"+strings.Repeat("1", 64), "sha256:"+strings.Repeat("2", 64)
		s.Registry.Push("app:1", clitest.Image{Digest: one})
		s.Registry.Push("app:2", clitest.Image{Digest: two})
		first, second := "image docker.io/library/app:1@"+one, "image docker.io/library/app:2@"+two
		wantListed := func(flags string, texts ...string) {
			s.Helper()
			got := s.Ctl("audit ls " + flags)
			for _, want := range texts {
				if !strings.Contains(got, want) {
					s.Errorf("audit ls %s:\n%swant %q", flags, got, want)
				}
			}
		}

		s.Ctl("service create --name web --network isolated --env PASSWORD=hunter2 --update-failure-action rollback app:1 hunter3")
		wantListed("--tail 1", "CreateService", "\n     added "+first+"\n")

		s.Ctl("service update --image app:2 --cap-add ALL --mount-add type=bind,source=/etc,target=/host,readonly --env-add PASSWORD=hunter4 " +
			"--publish-add published=9999,target=80,from=10.0.0.0/8 web")
		wantListed("--tail 1", "added "+second, "removed "+first, "added capability ALL", "added bind mount /etc:/host:ro",
			"added published port 9999:80/tcp from 10.0.0.0/8", "changed variables")
		wantListed("--tail 1 --format json", `{"change":"added","kind":"bind mount","value":"/etc:/host:ro"}`)
		wantListed("--tail 1 --format {{.Changes}}", "added capability ALL; added bind mount")

		s.Ctl("service rollback web")
		wantListed("--tail 1", "web (rolled back, revision 1)", "added "+first, "removed capability ALL")

		for _, program := range []string{"crash", "missing"} {
			s.Want("service update --image app:2 --args "+program+" web", 1)
			time.Sleep(time.Minute)
			wantListed("--tail 1", "swarm", "RollBackService", "web (rolled back, revision 1)", "done: task ", "added "+first, "removed "+second)
		}
		if got := s.Ctl("audit ls --action RollBackService --format {{.Reason}}"); len(strings.Split(strings.TrimSpace(got), "\n")) != 2 {
			s.Errorf("automatic rollbacks:\n%swant one for each failed update", got)
		}

		s.Ctl("service run --detach web hunter5")
		wantListed("--tail 1", "RunService", "(created from service web)", "added "+first)

		s.Ctl(s.Deploy(`db: {image: "app:2", cap_add: [NET_ADMIN], environment: [PASSWORD=hunter6]}`))
		wantListed("--object s_db", "added "+second, "added capability CAP_NET_ADMIN")

		if got := s.Ctl("audit ls --format json"); strings.Contains(got, "hunter") {
			s.Errorf("the trail contains a variable or an argument:\n%s", got)
		}
	})
}

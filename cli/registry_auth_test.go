package cli_test

import (
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/manager/control/swarmtest"
)

func TestRegistryAuthRmRemovesTheStoredCredentials(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("service create -d --name web app")
		giveLogin(s, "web")
		for _, step := range []struct {
			flag   string
			logins int
		}{{"--label-add a=b", 1}, {"--registry-auth-rm", 0}} {
			s.Ctl("service update -d " + step.flag + " web")
			if got := len(s.Snapshot().Service(swarmtest.ID(s.View("web").GetService().GetId())).GetRegistryAuths()); got != step.logins {
				t.Errorf("after %s the service has %d logins, want %d", step.flag, got, step.logins)
			}
		}
		s.Want("service update -d --registry-auth-rm --with-registry-auth web", iostreams.ExitUsage, "cannot be used with --with-registry-auth")
	})
}

package dockerapi_test

import (
	"fmt"
	"net/http"
	"reflect"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/cli/clitest"
)

func TestPreviousSpecAndARollbackHaveThePreviousReleaseWithTheRotatedSecret(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		inspect := func() (svc swarm.Service) {
			c.send(http.MethodGet, "/services/app", "", &svc)
			return svc
		}
		s.Ctl("secret create pw - <leaked")
		s.Ctl("service create --name app --secret pw --env R=1 alpine")
		s.Ctl("secret rotate pw <second")
		if svc := inspect(); !reflect.DeepEqual(svc.PreviousSpec, &svc.Spec) {
			t.Errorf("after only a rotation, PreviousSpec is %+v, want Spec", svc.PreviousSpec)
		}
		s.Ctl("service update --env-add R=2 app")
		s.Ctl("secret rotate pw <third")
		before := inspect()
		c.send(http.MethodPost, fmt.Sprintf("/services/app/update?rollback=previous&version=%d", before.Version.Index), "{}", &swarm.ServiceUpdateResponse{})
		secret := before.Spec.TaskTemplate.ContainerSpec.Secrets[0].SecretID
		for what, spec := range map[string]swarm.ServiceSpec{"PreviousSpec": *before.PreviousSpec, "the rollback": inspect().Spec} {
			if got := spec.TaskTemplate.ContainerSpec; got.Env[0] != "R=1" || got.Secrets[0].SecretID != secret {
				t.Errorf("%s has %v and secret %s, want R=1 and %s", what, got.Env, got.Secrets[0].SecretID, secret)
			}
		}
	})
}

package daemon

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/node"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestDockerSocketsHaveARole(t *testing.T) {
	t.Parallel()
	got, err := dockerSockets([]string{"/run/a.sock,role=discovery", " unix:///run//b.sock , role=Operator"})
	if err != nil || len(got) != 2 || got[0].Role != modelv1.UserRole_USER_ROLE_DISCOVERY || got[1].Path != "/run/b.sock" || got[1].Role != modelv1.UserRole_USER_ROLE_OPERATOR {
		t.Errorf("got %+v, %v", got, err)
	}
	for value, want := range map[string]string{
		"":                                    "want an absolute path and a role",
		"docker.sock,role=viewer":             "want an absolute path and a role",
		"/run/a.sock":                         "want role=discovery, viewer, operator or admin",
		"/run/a.sock,viewer":                  "want role=discovery, viewer, operator or admin",
		"/run/a.sock,role=":                   "want role=discovery, viewer, operator or admin",
		"/run/a.sock,role=rotator":            "want role=discovery, viewer, operator or admin",
		"/run/a.sock,role=supplier":           "want role=discovery, viewer, operator or admin",
		"/run/a.sock,role=viewer,rw":          `unknown option "rw"`,
		"/run/a.sock,volumes=node":            "want role=discovery, viewer, operator or admin",
		"/run/a.sock,role=viewer,":            `unknown option ""`,
		"/run/a.sock,role=viewer,volumes=own": `unknown option "volumes=own": want volumes=node`,
		"/run/a.sock,role=viewer,role=admin":  `the option "role" is given twice`,
	} {
		if _, err := dockerSockets([]string{value}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q gives %v, want %q", value, err, want)
		}
	}
	if _, err := dockerSockets([]string{"/run/a.sock,role=viewer", "/run/a.sock,role=admin"}); err == nil || !strings.Contains(err.Error(), "given twice") {
		t.Errorf("a socket with two roles gives %v", err)
	}
}

func TestTheOptionsOfADockerSocketChooseItsLists(t *testing.T) {
	t.Parallel()
	for options, want := range map[string]node.DockerSocket{
		"role=admin": {},
		"role=admin,volumes=swarm,containers=node": {},
		"role=admin,containers=swarm":              {AllContainers: true},
		"role=admin, volumes=node":                 {OwnVolumes: true},
		"volumes=node,role=admin":                  {OwnVolumes: true},
	} {
		want.Path, want.Role = "/run/a.sock", modelv1.UserRole_USER_ROLE_ADMIN
		if got, err := dockerSocket("/run/a.sock," + options); err != nil || got != want {
			t.Errorf("%s: got %+v, %v; want %+v", options, got, err, want)
		}
	}
}

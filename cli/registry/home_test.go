package registry

import (
	"os/user"
	"path/filepath"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

func TestWithoutHOMELoginsAreInTheHomeOfTheUser(t *testing.T) {
	t.Setenv("HOME", "")
	t.Setenv("DOCKER_CONFIG", "")
	u, err := user.Current()
	if err != nil {
		testenv.Lacks(t, "a user with an account: %v", err)
	}
	if got, want := configFile(), filepath.Join(u.HomeDir, ".docker/config.json"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

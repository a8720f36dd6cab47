package cli_test

import (
	"strconv"
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
)

func TestUpdateListsChangedDefaults(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.DefaultsChanged = []string{"the capability NET_RAW is dropped"}
	check(t, clitest.Run(t, s, "service", "create", "--name", "web", "-d", "--no-resolve-image", "alpine"), 0, "\n")
	check(t, clitest.Run(t, s, "service", "update", "-d", "--defaults", "old", "web"), 2, "", `--defaults "old": want "latest"`)
	check(t, clitest.Run(t, s, "service", "update", "-d", "--defaults", "latest", "web"), 0, "web\n", "defaults: the capability NET_RAW is dropped\n")
	if r := clitest.Run(t, s, "service", "update", "-d", "--replicas", "2", "web"); r.Err != "" {
		t.Errorf("update without --defaults: got stderr %q, want none", r.Err)
	}
}

// TestSwarmUpdateRaisesTheFeatureLevelFirst uses managers that do not know the call, so its error shows that it came first.
func TestSwarmUpdateRaisesTheFeatureLevelFirst(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	r := clitest.Run(t, s, "swarm", "update", "--default-network", "isolated", "--feature-level", "latest")
	check(t, r, 1, "", "RaiseFeatureLevel")
	r = clitest.Run(t, s, "swarm", "update", "--lease", "3s", "--feature-level", "latest")
	check(t, r, 2, "", "--lease 3s: want at least 3 heartbeats of 2s")
}

func TestTheContainerDefaultsAreASetting(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	check(t, clitest.Run(t, s, "info"), 0, " Container Defaults: 1\n")
	for _, tt := range []struct{ text, want string }{{"latest", "3"}, {"1", "1"}, {"2", "2"}} {
		check(t, clitest.Run(t, s, "swarm", "update", "--container-defaults", tt.text), 0, "Swarm updated.\n")
		check(t, clitest.Run(t, s, "info", "--format", "{{.Swarm.Cluster.ContainerDefaults}}"), 0, tt.want+"\n")
	}
	for _, text := range []string{"0", "4", "new"} {
		check(t, clitest.Run(t, s, "swarm", "update", "--container-defaults", text), 2, "", "want 1 to 3, or latest")
	}
}

func TestInspectShowsWhetherNewPrivilegesAreForbidden(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	want := func(forbidden bool) {
		t.Helper()
		const field = "{{.Spec.TaskTemplate.ContainerSpec.Privileges.NoNewPrivileges}}"
		check(t, clitest.Run(t, s, "service", "inspect", "--format", field, "web"), 0, strconv.FormatBool(forbidden)+"\n")
		if got := clitest.Run(t, s, "service", "inspect", "--pretty", "web").Out; strings.Contains(got, "No New Privileges:") != forbidden {
			t.Errorf("forbidden is %t, and inspect prints:\n%s", forbidden, got)
		}
	}
	create := []string{"service", "create", "--name", "web", "-d", "--no-new-privileges", "alpine"}
	check(t, clitest.Run(t, s, create...), 0, "\n")
	s.Services[0].Template.Defaults = 2
	want(true)
	check(t, clitest.Run(t, s, "service", "update", "-d", "--no-new-privileges=false", "web"), 0, "web\n")
	want(false)
	s.Services[0].Template.Defaults = 1
	want(true)
	check(t, clitest.Run(t, s, "service", "update", "-d", "--no-new-privileges=false", "web"), 1, "",
		"service web has container defaults 1, which allow no new privileges", `add "--defaults latest"`)
}

func TestAStackFileForbidsNewPrivileges(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		option    string
		forbidden bool
		warning   string
	}{
		{"no-new-privileges", true, ""}, {"no-new-privileges:true", true, ""}, {"no-new-privileges=true", true, ""},
		{"no-new-privileges:false", false, ""}, {"no-new-privileges=0", false, ""},
		{"no-new-privileges:yes", true, "counts as no-new-privileges:true"}, {"label:disable", false, "no effect: label:disable"},
		{"seccomp=unconfined", false, "no effect: seccomp=unconfined"},
	} {
		s := newStackTest(t)
		s.write("shop.yml", "services: {web: {image: nginx, security_opt: [\""+tt.option+"\"]}}\n")
		r := s.run("deploy", "shop", "-d")
		check(t, r, 0, "", tt.warning)
		if got := s.swarm.Services[0].GetTemplate().GetContainer().GetNoNewPrivileges(); got != tt.forbidden || tt.warning == "" && r.Err != "" {
			t.Errorf("%s: forbidden is %t, with the warnings %q; want %t", tt.option, got, r.Err, tt.forbidden)
		}
	}
}

package cli_test

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func raiseToLevelFour(s *clitest.Swarm) {
	s.Cluster.FeatureLevel = &controlv1.FeatureLevelStatus{Level: 4, Available: 4, Newest: 4}
}

func TestSettingsOfTheFourthLevelAreRefusedBelowIt(t *testing.T) {
	t.Parallel()
	for setting, tt := range map[string]struct{ flag, updateFlag, value, inStack string }{
		"a placeholder with if or with": {"--env", "--env-add", "A={{if .Task.Slot}}a{{end}}", `environment: {A: "{{if .Task.Slot}}a{{end}}"}`},
		"host-gateway":                  {"--host", "--host-add", "gw:host-gateway", `extra_hosts: ["gw:host-gateway"]`},
	} {
		st := newStackTest(t)
		st.write("shop.yml", "services:\n  web: {image: alpine, "+tt.inStack+"}\n")
		service := func(args ...string) clitest.Result {
			return clitest.Run(t, st.swarm, slices.Concat([]string{"service", args[0], "--detach", "--no-resolve-image"}, args[1:])...)
		}
		if r := service("create", "--name", "old", "alpine"); r.Code != 0 {
			t.Fatal(r.Err)
		}
		commands := []func() clitest.Result{
			func() clitest.Result { return service("create", "--name", "new", tt.flag, tt.value, "alpine") },
			func() clitest.Result { return st.run("deploy", "--detach", "shop") },
		}
		for _, run := range commands {
			check(t, run(), 1, "", setting+" needs feature level 4, and the swarm is at level 2", "--feature-level latest")
		}
		st.wantNoChange()
		st.swarm.Edit(raiseToLevelFour)
		for i, run := range commands {
			if r := run(); r.Code != 0 {
				t.Errorf("%s: command %d at level 4: exit %d, %s", setting, i+1, r.Code, r.Err)
			}
		}
	}
}

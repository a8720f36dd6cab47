package cli_test

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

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

func TestAnEmptyEntrypointInAStackRemovesThatOfTheImage(t *testing.T) {
	t.Parallel()
	for value, want := range map[string][]string{"[]": {""}, `""`: {""}, `[""]`: {""}, "null": nil} {
		st := newStackTest(t)
		st.write("shop.yml", "services:\n  web: {image: alpine, command: ls, entrypoint: "+value+"}\n")
		command := func() []string { return st.swarm.Services[0].GetTemplate().GetContainer().GetCommand() }
		r := st.run("deploy", "--detach", "shop")
		warned := strings.Contains(r.Err, "shop.yml: line 2: services.web.entrypoint: no effect: an empty entrypoint needs feature level 4")
		if r.Code != 0 || warned != (want != nil) || len(command()) > 0 {
			t.Fatalf("%s at level 2: exit %d, stderr %q; want the image's entrypoint, and a warning if it is empty", value, r.Code, r.Err)
		}
		st.swarm.Edit(raiseToLevelFour)
		if r := st.run("deploy", "--detach", "shop"); r.Code != 0 || !slices.Equal(command(), want) {
			t.Errorf("%s: command %q, exit %d, stderr %q; want %q", value, command(), r.Code, r.Err, want)
		}
	}
}

// TestTheFlagEntrypointHasTwoEmptyValues: as in Docker's services, no word restores the entrypoint of the image.
func TestTheFlagEntrypointHasTwoEmptyValues(t *testing.T) {
	t.Parallel()
	for value, want := range map[string][]string{"": nil, `""`: {""}} {
		s := clitest.ThreeManagers()
		raiseToLevelFour(s)
		if r := clitest.Run(t, s, "service", "create", "--detach", "--no-resolve-image", "--entrypoint", value, "alpine", "ls"); r.Code != 0 {
			t.Fatal(r.Err)
		}
		if got := s.Services[0].GetTemplate().GetContainer().GetCommand(); !slices.Equal(got, want) {
			t.Errorf("--entrypoint %q: command %q, want %q", value, got, want)
		}
	}
}

// TestAnOlderManagerGetsNoSettingThatItWouldIgnore uses a fake that accepts every request.
func TestAnOlderManagerGetsNoSettingThatItWouldIgnore(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"service update -d --update-prepare=true ping":     "--update-prepare needs feature level 4",
		"service update -d --no-new-privileges=false ping": "--no-new-privileges needs feature level 3",
		"service update -d --cap-add ALL ping":             "adding all capabilities needs feature level 2",
	} {
		s := clitest.ThreeManagers().AddPing()
		check(t, runWords(t, s, line), 1, "", want)
		if slices.Contains(s.Calls, "UpdateService") {
			t.Errorf("%s has sent its request", line)
		}
	}
}

// TestAnUpdateKeepsTheSettingsOfNewerVersions changes objects with a field that this client does not know.
func TestAnUpdateKeepsTheSettingsOfNewerVersions(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	settings := func() []proto.Message {
		v := s.Services[0]
		return []proto.Message{s.Cluster.GetCluster().GetSpec(), v.GetService().GetSpec(), v.GetService().GetSpec().GetUpdate(), v.GetTemplate(), v.GetTemplate().GetContainer()}
	}
	newer := protowire.AppendVarint(protowire.AppendTag(nil, 999, protowire.VarintType), 1)
	for _, m := range settings() {
		m.ProtoReflect().SetUnknown(newer)
	}
	for _, line := range []string{"swarm update --task-history-limit 2", "service update -d --env-add C=3 --update-delay 1s ping", "service scale -d ping=3"} {
		if r := runWords(t, s, line); r.Code != 0 {
			t.Fatalf("%s: %s", line, r.Err)
		}
		for _, m := range settings() {
			if !slices.Equal(m.ProtoReflect().GetUnknown(), newer) {
				t.Errorf("%s has dropped the newer field of %s", line, m.ProtoReflect().Descriptor().Name())
			}
		}
	}
}

package cli_test

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	clitest "github.com/skep-project/skep/cli/faketest"
)

func TestAnEmptyEntrypointInAStackRemovesThatOfTheImage(t *testing.T) {
	t.Parallel()
	for value, want := range map[string][]string{"[]": {""}, `""`: {""}, `[""]`: {""}, "null": nil} {
		st := newStackTest(t)
		st.write("shop.yml", "services:\n  web: {image: alpine, command: ls, entrypoint: "+value+"}\n")
		command := func() []string { return st.swarm.Services[0].GetTemplate().GetContainer().GetCommand() }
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
		if r := clitest.Run(t, s, "service", "create", "--detach", "--no-resolve-image", "--entrypoint", value, "alpine", "ls"); r.Code != 0 {
			t.Fatal(r.Err)
		}
		if got := s.Services[0].GetTemplate().GetContainer().GetCommand(); !slices.Equal(got, want) {
			t.Errorf("--entrypoint %q: command %q, want %q", value, got, want)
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
	const ignorable = 1999 // the manager of this test would refuse a field with another number
	newer := protowire.AppendVarint(protowire.AppendTag(nil, ignorable, protowire.VarintType), 1)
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

func TestOnlyASettingAboveTheFloorNeedsALevel(t *testing.T) {
	t.Parallel()
	st := newStackTest(t)
	const create, refusal = "service create -d --no-resolve-image --mount src=data,dst=/d,volume-opt=sharing=all alpine", "the volume option sharing needs feature level 7, and the swarm is at level 6"
	st.write("shop.yml", "services: {web: {image: alpine, volumes: ['data:/d']}}\nvolumes: {data: {driver_opts: {sharing: all}}}\n")
	check(t, runWords(t, st.swarm, create), 1, "", refusal, "--feature-level latest")
	check(t, st.run("deploy", "--detach", "shop"), 1, "", refusal)
	st.wantNoChange()
	st.swarm.Cluster.FeatureLevel.Level = 7
	check(t, runWords(t, st.swarm, create), 0, "")
}

func TestASwarmBelowTheFloorGetsNoService(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Cluster.FeatureLevel.Level = 1
	check(t, runWords(t, s, "service create -d --no-resolve-image --min-available 1 alpine"), 1, "", "this swarm is at feature level 1", "--feature-level latest")
	if len(s.Services) > 0 {
		t.Errorf("the managers have got the services %v, whose settings they would drop", s.Services)
	}
	check(t, runWords(t, s, "info"), 0, "Feature Level: 1")
}

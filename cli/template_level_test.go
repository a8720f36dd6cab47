package cli_test

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnEmptyEntrypointInAStackRemovesThatOfTheImage(t *testing.T) {
	t.Parallel()
	for value, want := range map[string][]string{"[]": {""}, `""`: {""}, `[""]`: {""}, "null": nil} {
		inShop(t, func(s shop) {
			s.write("shop.yml", "services:\n  web: {image: alpine, command: ls, entrypoint: "+value+"}\n")
			command := func() []string { return s.View("shop_web").GetTemplate().GetContainer().GetCommand() }
			if r := s.run("deploy", "--detach", "shop"); r.Code != 0 || !slices.Equal(command(), want) {
				t.Errorf("%s: command %q, exit %d, stderr %q; want %q", value, command(), r.Code, r.Err, want)
			}
		})
	}
}

// TestTheFlagEntrypointHasTwoEmptyValues: as in Docker's services, no word restores the entrypoint of the image.
func TestTheFlagEntrypointHasTwoEmptyValues(t *testing.T) {
	t.Parallel()
	for value, want := range map[string][]string{"": nil, `""`: {""}} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			if r := s.RunArgs("service", "create", "--detach", "--name", "web", "--entrypoint", value, "alpine", "ls"); r.Code != 0 {
				s.Fatal(r.Err)
			}
			if got := s.View("web").GetTemplate().GetContainer().GetCommand(); !slices.Equal(got, want) {
				t.Errorf("--entrypoint %q: command %q, want %q", value, got, want)
			}
		})
	}
}

// TestAnUpdateKeepsTheSettingsOfNewerVersions changes objects with a field that this client does not know.
func TestAnUpdateKeepsTheSettingsOfNewerVersions(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		const ignorable = 1999 // the manager would refuse a field with another number
		newer := protowire.AppendVarint(protowire.AppendTag(nil, ignorable, protowire.VarintType), 1)
		settings := func(cluster *modelv1.ClusterSpec, spec *modelv1.ServiceSpec, template *modelv1.TaskTemplate) []proto.Message {
			return []proto.Message{cluster, spec, spec.GetUpdate(), template, template.GetContainer()}
		}
		cluster, web := proto.CloneOf(s.Snapshot().Cluster()), swarmtest.Web()
		web.Spec.Update = &modelv1.UpdateConfig{Parallelism: 1}
		for _, m := range settings(cluster.GetSpec(), web.GetSpec(), web.GetTemplate()) {
			m.ProtoReflect().SetUnknown(newer)
		}
		s.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: cluster}})
		s.Create(web)
		for _, line := range []string{"swarm update --task-history-limit 2", "service update -d --env-add C=3 --update-delay 1s web", "service scale -d web=3"} {
			s.Ctl(line)
			v := s.View("web")
			for _, m := range settings(s.Snapshot().Cluster().GetSpec(), v.GetService().GetSpec(), v.GetTemplate()) {
				if !slices.Equal(m.ProtoReflect().GetUnknown(), newer) {
					t.Errorf("%s has dropped the newer field of %s", line, m.ProtoReflect().Descriptor().Name())
				}
			}
		}
	})
}

func TestOnlyASettingAboveTheFloorNeedsALevel(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Previous: true}, func(swarm *clitest.Swarm) {
		s := newShop(swarm)
		const create, refusal = "service create -d --no-resolve-image --mount src=data,dst=/d,volume-opt=sharing=all alpine", "the volume option sharing needs feature level 7, and the swarm is at level 6"
		s.write("shop.yml", "services: {web: {image: alpine, volumes: ['data:/d']}}\nvolumes: {data: {driver_opts: {sharing: all}}}\n")
		s.Want(create, 1, refusal, "--feature-level latest")
		check(t, s.run("deploy", "--detach", "shop"), 1, "", refusal)
		s.wantNoChange()
		upgradeNodes(swarm)
		s.Ctl("swarm update --feature-level latest")
		s.Ctl(create)
	})
}

func TestASwarmBelowTheFloorGetsNoService(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.ReopenBelowFloor(1)
		s.Want("service create -d --no-resolve-image --min-available 1 alpine", 1, "this swarm is at feature level 1", "--feature-level latest")
		if sent := clitest.Requests[*controlv1.CreateServiceRequest](s); len(sent) > 0 {
			t.Errorf("the managers have got the services %v, whose settings they would drop", sent)
		}
		check(t, s.RunLine("info"), 0, "Feature Level: 1")
	})
}

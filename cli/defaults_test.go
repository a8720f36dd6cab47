package cli_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/featurelevel"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestUpdateListsChangedDefaults(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("swarm update --container-defaults 2")
		s.Ctl("service create --name web -d alpine")
		s.Ctl("swarm update --container-defaults latest")
		if r := s.Want("service update -d --replicas 2 web", 0); r.Err != "" {
			t.Errorf("update without --defaults: got stderr %q, want none", r.Err)
		}
		s.Want("service update -d --defaults old web", 2, `--defaults "old": want "latest"`)
		check(t, s.RunLine("service update -d --defaults latest web"), 0, "web\n", "defaults: a helper process, /.skep-hc, stays in containers")
	})
}

func TestSwarmUpdateRaisesTheFeatureLevelFirst(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Previous: true}, func(s *clitest.Swarm) {
		upgradeNodes(s)
		s.Want("swarm update --lease 3s --feature-level latest", 2, "--lease 3s: want at least 3 heartbeats of 2s")
		if got := s.Snapshot().FeatureLevel(); got != featurelevel.Floor {
			t.Errorf("a refused command has raised the level to %d", got)
		}
		s.Ctl("swarm update --default-network isolated --feature-level latest")
		if calls := s.Calls(); s.Snapshot().FeatureLevel() != featurelevel.Seventh || slices.Index(calls, "RaiseFeatureLevel") > slices.Index(calls, "UpdateCluster") {
			t.Errorf("level %d after the calls %q, want the latest before the change", s.Snapshot().FeatureLevel(), calls)
		}
	})
}

func TestTheContainerDefaultsAreASetting(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		check(t, s.RunLine("info"), 0, " Container Defaults: 1\n")
		for _, tt := range []struct{ text, want string }{{"latest", "3"}, {"1", "1"}, {"2", "2"}} {
			check(t, s.RunArgs("swarm", "update", "--container-defaults", tt.text), 0, "Swarm updated.\n")
			check(t, s.RunLine("info --format {{.Swarm.Cluster.ContainerDefaults}}"), 0, tt.want+"\n")
		}
		for _, text := range []string{"0", "4", "new"} {
			check(t, s.RunArgs("swarm", "update", "--container-defaults", text), 2, "", "want 1 to 3, or latest")
		}
	})
}

func TestInspectShowsWhetherNewPrivilegesAreForbidden(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		want := func(service string, forbidden bool) {
			t.Helper()
			const field = "{{.Spec.TaskTemplate.ContainerSpec.Privileges.NoNewPrivileges}}"
			check(t, s.RunArgs("service", "inspect", "--format", field, service), 0, strconv.FormatBool(forbidden)+"\n")
			if got := s.RunArgs("service", "inspect", "--pretty", service).Out; strings.Contains(got, "No New Privileges:") != forbidden {
				t.Errorf("forbidden is %t, and inspect prints:\n%s", forbidden, got)
			}
		}
		for _, version := range []string{"1", "2"} {
			s.Ctl("swarm update --container-defaults " + version)
			s.Ctl("service create -d --name v" + version + " alpine")
		}
		want("v2", false)
		s.Ctl("service update -d --no-new-privileges v2")
		want("v2", true)
		s.Ctl("service update -d --no-new-privileges=false v2")
		want("v2", false)
		want("v1", true)
		s.Want("service update -d --no-new-privileges=false v1", 1, "service v1 has container defaults 1, which allow no new privileges", `add "--defaults latest"`)
	})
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
		inShop(t, func(s shop) {
			s.write("shop.yml", "services: {web: {image: nginx, security_opt: [\""+tt.option+"\"]}}\n")
			r := s.run("deploy", "shop", "-d")
			check(t, r, 0, "", tt.warning)
			if got := s.View("shop_web").GetTemplate().GetContainer().GetNoNewPrivileges(); got != tt.forbidden || tt.warning == "" && r.Err != "" {
				t.Errorf("%s: forbidden is %t, with the warnings %q; want %t", tt.option, got, r.Err, tt.forbidden)
			}
		})
	}
}

// upgradeNodes gives the manager and the two workers of a swarm of the previous release this version. The level of the swarm stays.
func upgradeNodes(s *clitest.Swarm) {
	m := proto.CloneOf(s.Snapshot().Member(1))
	m.FeatureLevel = featurelevel.Seventh
	s.Do(&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: m}})
	for n := range byte(3) {
		s.Describe(n+1, func(d *modelv1.NodeDescription) { d.FeatureLevel = featurelevel.Seventh })
	}
}

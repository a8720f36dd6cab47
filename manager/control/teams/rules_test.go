package teams_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	bindsRoot = `template {container {mounts {type: MOUNT_TYPE_BIND source: "/" target: "/host"}} placement {constraints: "node.role==worker"} limits {memory_bytes: 536870912}} networks {ref: "isolated"}`
	onWorkers = `template {container {userns: USERNS_PRIVATE} placement {constraints: "node.role==worker"} limits {memory_bytes: 536870912}} networks {ref: "isolated"}`
)

func replicas(n int) string { return fmt.Sprintf("spec {replicated {replicas: %d}}", n) }

func TestARefusalNamesEveryBrokenRuleWhoeverAsks(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", ""))
	const settings = `spec {ports {published: 443 target: 80} replicated {replicas: 40}} template {container {cap_add: "SYS_ADMIN"}} networks {ref: "front"}`
	for _, s := range []controlv1.ControlServer{w.as("shop"), w.Server} {
		_, err := w.service(s, "SHOP-web", settings)
		for text, flag := range map[string]string{
			"the network front": "--allow network=front", "the published port 443": "--allow port=443", "the capability SYS_ADMIN": "--allow cap=SYS_ADMIN",
			"more memory than 16GiB": "--limit-memory 20GiB",
		} {
			w.WantRefusal(err, errdefs.IsPermissionDenied, text, flag)
		}
	}
	w.must(w.service(w.Server, "shopping", strings.ReplaceAll(settings, "443", "444")))
	w.must(w.updateTeam("shop", `allow: ["network=front", "port=443", "cap=sys_admin"] limits {memory_bytes: 21474836480}`))
	w.must(w.service(w.as("shop"), "SHOP-web", settings))
}

func TestATakenPortAndAForeignSecretHideNoBrokenRule(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", ""))
	w.must(w.secret(w.Server, "tls", 1))
	w.must(w.service(w.Server, "proxy", "spec {ports {published: 80 target: 80}}"))
	_, err := w.service(w.as("shop"), "shop_a", `spec {ports {published: 80 target: 80} replicated {replicas: 40}} template {secrets {name: "tls"} container {cap_add: "NET_ADMIN"}}`)
	for _, want := range []string{"the secret tls, which it does not own", "the capability NET_ADMIN", "more memory than 16GiB", "port 80 is not available"} {
		w.WantRefusal(err, errdefs.IsPermissionDenied, want, "--limit-memory 20GiB")
	}
}

func TestAServiceOfATeamGetsANameANetworkAndLimitsByDefault(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", ""))
	resp, err := w.service(w.as("shop"), "", "spec {ports {target: 80}}")
	w.must(resp, err)
	v := w.View(swarmtest.ID(resp.GetId()).String())
	name, limits := v.GetService().GetSpec().GetName(), v.GetTemplate().GetLimits()
	if !strings.HasPrefix(name, "shop_") || v.GetNetworks()[0].GetName() != "isolated" || limits.GetMemoryBytes() != 512<<20 || limits.GetPids() != 4096 {
		t.Errorf("got %v, want a name of the team, the isolated network, 512 MiB and 4096 processes", v)
	}
	w.must(nil, w.Update(name, func(r *controlv1.UpdateServiceRequest) { r.Template.Limits = nil }))
	if got := w.View(name).GetService().GetTarget(); got != 1 {
		t.Errorf("the same settings without limits lead to revision %d, want 1", got)
	}
}

func TestAConstraintThatContradictsThoseOfTheTeamCausesAWarning(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", ""))
	resp, err := w.service(w.as("shop"), "shop_web", `template {placement {constraints: "node.role==manager"}}`)
	w.must(resp, err)
	if want := "service shop_web runs on no node, because none satisfies node.role==worker and node.role==manager"; !slices.Contains(resp.GetWarnings(), want) {
		t.Errorf("got the warnings %q, want %q", resp.GetWarnings(), want)
	}
}

func TestATeamSharesPortsAndSubnetsWithoutLearningNames(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", ""))
	const everyNode, ownNode = "spec {ports {published: %d target: 80}}", "template {host_ports {published: %d target: 80}}"
	for i, modes := range [][2]string{{everyNode, everyNode}, {everyNode, ownNode}, {ownNode, everyNode}, {ownNode, ownNode}} {
		w.must(w.service(w.Server, fmt.Sprint("bank", i), fmt.Sprintf(modes[0], 30000+i)))
		_, err := w.service(w.as("shop"), "shop_web", fmt.Sprintf(modes[1], 30000+i))
		w.WantRefusal(err, errdefs.IsAlreadyExists, " is not available", "choose another port")
	}
	w.must(w.as("shop").CreateNetwork(w.Ctx(), parse(t, &controlv1.CreateNetworkRequest{}, `spec {name: "shop_back"}`)))
}

func TestNotEvenAnAdminSharesAHostPortOfATeam(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", ""))
	w.must(w.team("bank", ""))
	const port = "template {host_ports {published: 30000 target: 80}}"
	w.must(w.service(w.Server, "shop_a", port))
	w.must(w.service(w.Server, "shop_b", port))
	for _, name := range []string{"bank_a", "proxy"} {
		_, err := w.service(w.Server, name, port)
		w.WantRefusal(err, errdefs.IsAlreadyExists, "a team shares its ports with no other service", "choose another port")
	}
}

func TestNoTwoTeamsGetOneHostName(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("bank", `allow: ["host=bank.example.com", "host=*.bank.example.org"]`))
	w.must(w.team("shop", `allow: ["host=*.bank.example.com", "host=mybank.example.org"]`))
	for _, host := range []string{"BANK.example.com", "*.example.com", "a.bank.example.org", "*.a.bank.example.org"} {
		_, err := w.updateTeam("shop", fmt.Sprintf(`allow: "host=%s"`, host))
		w.WantRefusal(err, errdefs.IsInvalidArgument, "belongs to team bank", "")
	}
}

func TestOnlyNetworksOfNoTeamAreShared(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", `allow: "network=front"`))
	w.Network("shop_back")
	w.must(w.secret(w.Server, "shop_key", 1))
	w.must(w.secret(w.Server, "key", 1))
	_, err := w.service(w.Server, "proxy", `networks {ref: "shop_back"}`)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "team shop could change its network shop_back", "")
	_, err = w.service(w.Server, "proxy", `template {secrets {name: "shop_key"}}`)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "team shop could change its secret shop_key", "")
	_, err = w.service(w.Server, "shop_web", `template {secrets {name: "key"}}`)
	w.WantRefusal(err, errdefs.IsPermissionDenied, "the secret key, which it does not own", "")
	_, err = w.as("shop").RemoveNetwork(w.Ctx(), parse(t, &controlv1.RemoveNetworkRequest{}, `ref: "front"`))
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "network front is shared", "")
	for name, spec := range map[string]string{"bank": `allow: "network=shop_back"`, "front": "", "shop-eu": "", "blog": `stacks: "SHOP"`} {
		_, err = w.team(name, spec)
		w.WantRefusal(err, errdefs.IsInvalidArgument, "team shop", "")
	}
}

func TestChangesAboveTheRateWaitAndAFloodIsRefused(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.team("shop", ""))
		w.must(w.team("bank", ""))
		var passed atomic.Int32
		var calls sync.WaitGroup
		for range 1000 {
			calls.Go(func() {
				if _, err := w.ForTeams(w.Ctx(), []string{"shop"}, true); !errdefs.IsResourceExhausted(err) {
					passed.Add(1)
				}
			})
		}
		synctest.Wait()
		atOnce := passed.Load()
		w.must(w.ForTeams(w.Ctx(), []string{"bank"}, true))
		w.must(w.ForTeams(w.Ctx(), []string{"shop"}, false))
		// The turn of the last one comes together with its timeout.
		if calls.Wait(); atOnce != 300 || passed.Load() < 349 || passed.Load() > 350 {
			w.Errorf("%d changes passed at once and %d in all, want 300 and 50 more", atOnce, passed.Load())
		}
	})
}

func TestVolumesOfATeamFollowItsRulesAndConstraints(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", ""))
	create := func(s controlv1.ControlServer, text string) (*controlv1.CreateVolumeResponse, error) {
		return s.CreateVolume(w.Ctx(), parse(t, &controlv1.CreateVolumeRequest{}, `name: "shop_data" `+text))
	}
	_, err := create(w.Server, `node: "dev02" options: [{key: "type" value: "none"}, {key: "o" value: "bind"}, {key: "device" value: "/"}]`)
	w.WantRefusal(err, errdefs.IsPermissionDenied, "the volume options", "--allow 'volume=device=/ o=bind type=none'")
	_, err = create(w.as("shop"), `node: "dev01"`)
	w.WantRefusal(err, errdefs.IsPermissionDenied, "node dev01 does not satisfy node.role==worker of team shop", "")
	resp, err := create(w.as("shop"), `node: "self" options {key: "pin" value: "true"}`)
	if w.must(resp, err); resp.GetVolume().GetNodeName() != "dev02" {
		t.Errorf("the volume is on %s, want the worker dev02", resp.GetVolume().GetNodeName())
	}
	_, err = w.as("shop").MoveVolume(w.Ctx(), parse(t, &controlv1.MoveVolumeRequest{}, `ref: "shop_data" node: "dev01"`))
	w.WantRefusal(err, errdefs.IsPermissionDenied, "node dev01 does not satisfy", "")
	w.describe(3, featurelevel.Floor-1, nil)
	_, err = w.as("shop").MoveVolume(w.Ctx(), parse(t, &controlv1.MoveVolumeRequest{}, `ref: "shop_data" node: "dev03"`))
	w.WantRefusal(err, errdefs.IsPermissionDenied, "node dev03 runs an older version", "")
}

func TestTasksOfATeamLeaveAPromotedNodeAndAvoidOlderAgents(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		want := func(nodes ...byte) {
			w.Helper()
			if w.run(); !slices.Equal(w.nodesOf("shop_web"), nodes) {
				w.Errorf("the service runs on the nodes %v, want %v", w.nodesOf("shop_web"), nodes)
			}
		}
		w.must(w.team("shop", ""))
		w.describe(3, featurelevel.Floor-1, nil)
		w.must(w.service(w.as("shop"), "shop_web", replicas(3)))
		want(2, 2, 2)
		w.describe(3, featurelevel.Floor, nil)
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeRole{NodeRole: &logv1.NodeRole{Node: swarmtest.Num(2).Bytes(), Role: modelv1.Role_ROLE_MANAGER}}})
		want(3, 3, 3)
		_, err := w.updateTeam("shop", `constraints: "node.hostname==typo"`)
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "all its tasks would stop", "")
		w.must(w.updateTeam("shop", `constraints: "node.hostname==dev01"`))
		if w.Settle(swarmtest.Ends(taskstate.Preparing, "")); len(w.nodesOf("shop_web")) != 3 {
			w.Errorf("while the successors pull their image, the service runs on %v, want three tasks", w.nodesOf("shop_web"))
		}
		want(1, 1, 1)
	})
}

func TestARandomNameGivesNoServiceOfAnAdminToATeam(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("fleet", `stacks: ["able", "bold", "calm", "fair", "keen", "swift", "wise"]`))
	for range 100 {
		w.must(w.service(w.Server, "", replicas(0)))
	}
	for svc := range w.Snapshot().ForTeams([]string{"fleet"}).Services() {
		t.Errorf("the team owns %s", svc.GetSpec().GetName())
	}
}

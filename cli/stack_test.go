package cli_test

import (
	"strings"
	"testing"
	"time"

	clitest "github.com/skep-project/skep/cli/faketest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// shopStack returns a swarm with the stack shop, a service of the stack other and one without a stack.
func shopStack() *clitest.Swarm {
	s := clitest.ThreeManagers().AddPing().AddNetworks()
	labels := func(stack string) map[string]string { return map[string]string{"com.docker.stack.namespace": stack} }
	for _, name := range []string{"shop_web", "shop_db", "other_web"} {
		stack, _, _ := strings.Cut(name, "_")
		s.Add(&modelv1.ServiceSpec{Name: name, Labels: labels(stack), Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}}},
			&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "docker.io/library/nginx:1"}})
	}
	s.Networks = append(s.Networks, &modelv1.Network{Id: clitest.ID("net"), Spec: &modelv1.NetworkSpec{Name: "shop_default", Labels: labels("shop")}})
	for kind, name := range map[modelv1.FileKind]string{modelv1.FileKind_FILE_KIND_SECRET: "shop_key", modelv1.FileKind_FILE_KIND_CONFIG: "shop_page"} {
		s.Files = append(s.Files, &modelv1.File{Id: clitest.ID(name), Kind: kind, Meta: &modelv1.Meta{Version: 1}, Spec: &modelv1.FileSpec{Name: name, Labels: labels("shop")}})
	}
	return s
}

func TestStacksAreListedAndRemoved(t *testing.T) {
	t.Parallel()
	s := shopStack()
	run := func(line string) clitest.Result { return clitest.Run(t, s, strings.Fields(line)...) }
	check(t, run("stack ls"), 0, "NAME      SERVICES\nother     1\nshop      2\n")
	check(t, run("stack services shop --format {{.Name}}"), 0, "shop_db\nshop_web\n")
	if r := run("stack services shop --filter label=tier -q"); r.Code != 0 || r.Out+r.Err != "" {
		t.Errorf("the services with another label are %q, exit %d, stderr %q; want none", r.Out, r.Code, r.Err)
	}
	check(t, run("stack services none"), 0, "", "ctl: nothing found in stack: none\n")
	check(t, run("stack ps shop --format {{.Name}}"), 0, "shop_db.1\nshop_web.1\n")
	check(t, run("stack ps none"), 1, "", "ctl: nothing found in stack: none\n")
	check(t, run("stack ps"), 2, "", "stack ps: no stack given")
	for _, line := range []string{"stack deploy", "stack deploy shop.yml", "stack deploy -c shop.yml"} {
		check(t, run(line), 2, "", "stack deploy: want a stack file and the name of the stack", `"ctl stack deploy -c shop.yml shop"`)
	}
	check(t, run("stack ps shop other"), 2, "", "stack ps: want one stack, got 2")
	check(t, run("stack rm shop --detach=false"), 0,
		"Removing service shop_db\nRemoving service shop_web\nRemoving secret shop_key\nRemoving config shop_page\nRemoving network shop_default\n")
	if len(s.Services) != 2 || len(s.Files) != 0 || len(s.Networks) != 2 {
		t.Errorf("%d services, %d secrets and configs and %d networks are left, want those of others: 2, 0 and 2", len(s.Services), len(s.Files), len(s.Networks))
	}
	check(t, run("stack rm shop"), 0, "", "ctl: nothing found in stack: shop\n")
}

// TestTheRemovalOfAStackDoesNotWaitForLostNodes: the tasks there end when the nodes return.
func TestTheRemovalOfAStackDoesNotWaitForLostNodes(t *testing.T) {
	t.Parallel()
	s := shopStack()
	s.LostTasksStay = true
	for _, task := range s.Tasks {
		if task.GetServiceName() == "shop_web" {
			task.UnknownSince, task.NodeName = clitest.Ago(time.Minute), "dev03"
		}
	}
	r := clitest.Run(t, s, "stack", "rm", "shop", "--detach=false")
	check(t, r, 0, r.Out, "ctl: warning: tasks of stack shop may still run on dev03, which the managers have lost; they end when it returns\n")
}

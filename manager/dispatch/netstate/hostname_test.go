package netstate

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/manager/dispatch/clustertest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// hostnameCluster returns a cluster with a starting task that has a host name, and a function that returns the name that
// another node has received.
func hostnameCluster(t *testing.T, hostname string) (c *clustertest.Cluster, received func() string) {
	t.Helper()
	c = clustertest.New(t.Fatalf, 2, 2, 1)
	revision := putAliases(50, 1)
	revision.GetPutRevision().Template.Container = &modelv1.ContainerSpec{Hostname: hostname}
	c.Must(revision, describeHost("dev01"), clustertest.CreateTask(101, 50, 1, 70), clustertest.CreateTask(102, 51, 2, 70))
	v, agent := (&Networks{store: c.Store}).Open(clustertest.ID(2), make(chan struct{}, 1)), receivedNetworks{}
	return c, func() string {
		agent.receive(t.Fatalf, v, false)
		task, ok := agent[keyOfMessage(&dispatchv1.NetworkTask{Task: clustertest.ID(101).Bytes()})].(*dispatchv1.NetworkTask)
		if !ok {
			t.Fatalf("host name %q: the other node does not have the task", hostname)
		}
		return task.GetHostname()
	}
}

func describeHost(hostname string) *logv1.Operation {
	op := clustertest.SeeNode(1, "", "10.9.0.1:3456")
	d := op.GetNodeObservation().GetDescription()
	d.Hostname, d.Os, d.Architecture = hostname, "linux", "riscv64"
	return op
}

func TestNodesReceiveTheHostNamesOfTasks(t *testing.T) {
	t.Parallel()
	for hostname, want := range map[string]string{
		"":                                     "",
		"Node1.example":                        "Node1.example",
		"node{{.Task.Slot}}":                   "node101",
		"{{.Service.Name}}-{{.Node.Hostname}}": "service0-dev01",
		"{{.Node.Platform.Architecture}}":      "riscv64",
		"{{.Task.ID}}":                         clustertest.ID(101).String(),
		"{{.Service.Labels.missing}}":          "",
		`a{{"\xff"}}`:                          "",
		`{{"."}}`:                              "",
		strings.Repeat("a", 62) + "{{.Task.Slot}}": "",
	} {
		if _, received := hostnameCluster(t, hostname); received() != want {
			t.Errorf("host name %q: another node receives %q, want %q", hostname, received(), want)
		}
	}
}

// TestAHostNameFollowsItsPlaceholders matters because all managers must send the same name, whenever they have started.
func TestAHostNameFollowsItsPlaceholders(t *testing.T) {
	t.Parallel()
	c, received := hostnameCluster(t, "{{.Service.Labels.zone}}-{{.Node.Hostname}}")
	check := func(what, want string) {
		t.Helper()
		if got := received(); got != want {
			t.Errorf("%s: another node has the host name %q, want %q", what, got, want)
		}
	}
	check("without the label", "")
	op := clustertest.PutService(50, "service0", 1)
	op.GetPutService().Spec.Labels = map[string]string{"zone": "east"}
	c.Must(op)
	check("with the label", "east-dev01")
	c.Must(describeHost("dev02"))
	check("the node has another name", "east-dev02")
}

func TestAPlaceholderInTheHostNameOrAVolumeMakesTasksDistinct(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		container *modelv1.ContainerSpec
		want      bool
	}{
		{&modelv1.ContainerSpec{Hostname: "db{{.Task.Slot}}"}, true},
		{&modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{Source: "logs"}, {Source: "db-{{.Task.Slot}}"}}}, true},
		{&modelv1.ContainerSpec{Hostname: "web", Env: []string{"SLOT={{.Task.Slot}}"}, Mounts: []*modelv1.Mount{{Source: "logs"}}}, false},
	} {
		if got := hasDistinctTasks(&modelv1.TaskTemplate{Container: tt.container}); got != tt.want {
			t.Errorf("%v: got %t", tt.container, got)
		}
	}
}

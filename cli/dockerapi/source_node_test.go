package dockerapi_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/system"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/inventory"
	"github.com/skep-project/skep/agent/worker"
	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A fakeNode is a node with the running container web.1 and the ended one web.2, both in the network front.
type fakeNode struct {
	id, network id.ID
	role        modelv1.Role
	socket      modelv1.UserRole
	containers  []worker.Container
}

func newFakeNode() *fakeNode {
	n := &fakeNode{id: id.New(), network: id.New(), role: modelv1.Role_ROLE_WORKER}
	template := &modelv1.TaskTemplate{
		Defaults: 2, Networks: []*modelv1.NetworkMembership{{Network: n.network.Bytes()}}, LogDriver: &modelv1.LogDriver{Tag: "{{.Service.Name}}"},
		Container: &modelv1.ContainerSpec{
			Image: "docker.io/library/nginx:latest", Labels: map[string]string{"team": "shop"}, Hostname: "{{.Node.Hostname}}-{{.Task.Slot}}",
			Env: []string{"PASSWORD=honey"}, Args: []string{"--password=honey"},
			Mounts: []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "share", Target: "/share", VolumeOptions: map[string]string{"o": "password=wax"}}},
		},
	}
	spec := exec.Spec{Node: n.id, Service: id.New(), Revision: 3, ServiceName: "web", NodeHostname: "w1", Template: template}
	running, ended := spec, spec
	running.Task, running.Slot, ended.Task, ended.Slot = id.New(), 1, id.New(), 2
	n.containers = []worker.Container{
		{Spec: running, Status: &modelv1.TaskStatus{State: taskstate.Running}, Attachments: []*modelv1.Attachment{{Network: n.network.Bytes(), Address: []byte{10, 0, 1, 5}}}},
		{Spec: ended, Status: &modelv1.TaskStatus{State: taskstate.Failed, ExitCode: new(int32(3)), Error: "no file honey"}},
	}
	return n
}

func (n *fakeNode) Info() *localv1.InfoResponse {
	return &localv1.InfoResponse{
		State: localv1.State_STATE_ACTIVE, Role: n.role, Node: n.id.Bytes(), Hostname: "w1", Address: "192.0.2.7", Description: &modelv1.NodeDescription{Architecture: "aarch64"},
	}
}

func (n *fakeNode) Inventory() (dockerapi.Inventory, bool) {
	return inventory.Inventory{Agent: n, Role: n.socket}, n.role == modelv1.Role_ROLE_MANAGER
}

func (n *fakeNode) Containers() ([]worker.Container, []*dispatchv1.Network, error) {
	return append([]worker.Container(nil), n.containers...), []*dispatchv1.Network{{Id: n.network.Bytes(), Name: "front", Subnets: []string{"10.0.1.0/24"}}}, nil
}

// ListVolumes has the volume share of both containers, and the unused one spare.
func (n *fakeNode) ListVolumes(_ context.Context, req *dispatchv1.ListVolumesRequest) (*dispatchv1.ListVolumesResponse, error) {
	share := &modelv1.NodeVolume{Name: "share", Tasks: [][]byte{n.containers[0].Spec.Task.Bytes(), n.containers[1].Spec.Task.Bytes()}}
	if req.GetSizes() {
		share.Size = 4096
	}
	return &dispatchv1.ListVolumesResponse{Volumes: []*modelv1.NodeVolume{share, {Name: "spare"}}}, nil
}

// ResolveImage has a registry with the one image r.test/web:1.
func (n *fakeNode) ResolveImage(_ context.Context, image string, _ *modelv1.RegistryAuth) (string, error) {
	if image != "r.test/web:1" {
		return "", fmt.Errorf("no such image %s", image)
	}
	return image + "@" + someDigest, nil
}

func (n *fakeNode) ImagePlatforms(context.Context, string, *modelv1.RegistryAuth) ([]string, error) {
	return []string{"linux/arm64"}, nil
}

// WatchEvents has the past event that web.1 has started at second 10, and the new one that web.2 has exited at second 20.
func (n *fakeNode) WatchEvents(_ context.Context, send func([]worker.Event) error) error {
	if err := send([]worker.Event{{Action: worker.Started, At: time.Unix(10, 0), Container: n.containers[0]}}); err != nil {
		return err
	}
	return send([]worker.Event{{Action: worker.Exited, At: time.Unix(20, 0), Container: n.containers[1]}})
}

func (n *fakeNode) WatchUsage(ctx context.Context, req *controlv1.NodeStatsRequest, send func(*controlv1.NodeStatsResponse) error) (err error) {
	for second := int64(1); err == nil && ctx.Err() == nil; second++ {
		m := &controlv1.NodeStatsResponse{}
		if string(req.GetTasks()[0]) == string(n.containers[0].Spec.Task.Bytes()) {
			m.Tasks = []*controlv1.TaskUsage{{At: second * 1e9, Memory: 1 << 20}}
		}
		err = send(m)
	}
	return err
}

func (n *fakeNode) Processes(context.Context, *controlv1.ListProcessesRequest) (*controlv1.ListProcessesResponse, error) {
	return &controlv1.ListProcessesResponse{Processes: []*controlv1.ProcessInfo{ // process ids have wrapped around
		{Pid: 7, Parent: 32767, StartedAt: 5.5e9}, {Pid: 8, Parent: 900, StartedAt: 9e9}, {Pid: 32767, Parent: 900, StartedAt: 5.5e9},
	}}, nil
}

func (n *fakeNode) ReadLogs(_ context.Context, req *localv1.ReadLogsRequest, send func(proto.Message) error) error {
	text := "all lines"
	if req.Tail != nil {
		text = fmt.Sprint("last ", req.GetTail())
	}
	return send(&localv1.ReadLogsResponse{Lines: []*localv1.LogLine{{Task: req.GetTasks()[0].GetTask(), Text: []byte(text)}}})
}

// atSocket returns a client of a socket of the node, which has only the node's volumes. No manager answers.
func (n *fakeNode) atSocket(t *testing.T, role modelv1.UserRole) client {
	t.Helper()
	n.socket = role
	return clientOf(t, dockerapi.Config{Node: n, Role: role, OwnVolumes: true})
}

func TestAWorkerDescribesItselfAndItsContainers(t *testing.T) {
	t.Parallel()
	c := newFakeNode().atSocket(t, modelv1.UserRole_USER_ROLE_VIEWER)
	if got := c.send("GET", "/_ping", "", nil).Header().Get("Swarm"); got != "active/worker" {
		t.Errorf("ping: %q, want active/worker", got)
	}
	var info system.Info
	if c.send("GET", "/info", "", &info); info.Name != "w1" || info.Swarm.ControlAvailable || info.ContainersRunning != 1 || info.ContainersStopped != 1 {
		t.Errorf("info: %+v", info)
	}
	var listed []container.Summary
	c.send("GET", "/containers/json?filters="+escape(`{"label":["team=shop"],"network":["front"]}`), "", &listed)
	if len(listed) != 1 || listed[0].Image != "nginx:latest" || listed[0].NetworkSettings.Networks["front"].IPAddress.String() != "10.0.1.5" {
		t.Fatalf("containers: %+v", listed)
	}
	for _, ref := range []string{"web.1", listed[0].ID[:12], listed[0].Names[0][1:]} {
		var got container.InspectResponse
		c.send("GET", "/containers/"+ref+"/json", "", &got)
		if got.ID != listed[0].ID || got.Config.Hostname != "w1-1" || got.State.Pid != 32767 || got.State.StartedAt != "1970-01-01T00:00:05Z" || got.HostConfig.SecurityOpt != nil {
			t.Errorf("%s: %+v with %+v and %+v", ref, got, got.Config, got.State)
		}
	}
	var ended container.InspectResponse
	if c.send("GET", "/containers/web.2/json", "", &ended); ended.State.ExitCode != 3 || ended.State.Pid != 0 || ended.NetworkSettings.Networks["front"] == nil {
		t.Errorf("an ended container: %+v in %+v", ended.State, ended.NetworkSettings.Networks)
	}
	c.refused(c.send("GET", "/containers/web.3/json", "", nil), 404, "No such container: web.3")
	c.refused(c.send("GET", "/containers/.1/json", "", nil), 404, "No such container: .1")
}

// TestAWorkerHasTheNetworksOfItsContainers: the discovery of Prometheus and Promtail fails without them.
func TestAWorkerHasTheNetworksOfItsContainers(t *testing.T) {
	t.Parallel()
	c := newFakeNode().atSocket(t, modelv1.UserRole_USER_ROLE_DISCOVERY)
	var listed []network.Summary
	if c.send("GET", "/networks", "", &listed); len(listed) != 2 || listed[1].Name != "front" {
		t.Fatalf("got %+v, want host and front", listed)
	}
	for _, ref := range []string{"front", listed[1].ID[:12]} {
		var got network.Inspect
		if c.send("GET", "/networks/"+ref, "", &got); got.ID != listed[1].ID || len(got.Containers) != 1 {
			t.Errorf("%s: %+v, want it with the running container", ref, got)
		}
	}
	c.refused(c.send("GET", "/networks/back", "", nil), 404, "network back not found")
}

func TestAWorkerSendsLogsAndUsage(t *testing.T) {
	t.Parallel()
	c := newFakeNode().atSocket(t, modelv1.UserRole_USER_ROLE_VIEWER)
	if got := c.send("GET", "/containers/web.1/logs?stdout=1&tail=5&details=1", "", nil).Body.String(); !strings.HasSuffix(got, ",tag=web last 5\n") {
		t.Errorf("logs: %q", got)
	}
	for _, tail := range []string{"all", "-1"} {
		if got := c.send("GET", "/containers/web.1/logs?stdout=1&tail="+tail, "", nil).Body.String(); !strings.HasSuffix(got, "all lines\n") {
			t.Errorf("logs with the tail %s: %q", tail, got)
		}
	}
	var usage container.StatsResponse
	if c.send("GET", "/containers/web.1/stats?stream=0", "", &usage); usage.MemoryStats.Usage != 1<<20 || usage.CPUStats.SystemUsage-usage.PreCPUStats.SystemUsage != 1e9 {
		t.Errorf("stats: %+v", usage)
	}
	c.refused(c.send("GET", "/containers/web.2/stats", "", nil), 404, "the container has exited")
}

// TestAWorkerRefusesTheLogsOfAContainerThatHasNone: a collector that follows them would keep its connection for ever, because no
// log ends.
func TestAWorkerRefusesTheLogsOfAContainerThatHasNone(t *testing.T) {
	t.Parallel()
	n := newFakeNode()
	n.containers[0].Spec.Template.LogDriver = &modelv1.LogDriver{Name: "none"}
	c := n.atSocket(t, modelv1.UserRole_USER_ROLE_VIEWER)
	for _, path := range []string{"/containers/web.1/logs?stdout=1", "/containers/web.2/logs?stdout=1&follow=1"} {
		c.refused(c.send("GET", path, "", nil), 400, "service web has the log driver none")
	}
}

// TestEventsAtAManagerHaveTheLabelsOfItsOwnContainers: a collector sends the same request on every node.
func TestEventsAtAManagerHaveTheLabelsOfItsOwnContainers(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		const create = "service create --quiet --update-monitor 1ms --constraint node.hostname==dev01 --name "
		n := newFakeNode()
		n.role, n.socket = modelv1.Role_ROLE_MANAGER, modelv1.UserRole_USER_ROLE_VIEWER
		started, removed := n.containers[0], n.containers[1]
		s.Ctl(create + "old nginx")
		since := nextSecond()
		s.Ctl(create + "web --replicas 2 nginx") // the node does not know web.2
		started.Spec.Task, removed.Spec.Task = s.RunningTask("web.1").ID, s.RunningTask("old.1").ID
		s.Ctl("service rm old")
		s.Await("the deletion of old.1", func() bool { return s.Snapshot().Task(removed.Spec.Task) == nil })
		changing := &changingNode{fakeNode: n, before: []worker.Container{removed}}
		n.containers = []worker.Container{started}
		c := newClient(s, func(cfg *dockerapi.Config) { cfg.Node, cfg.Role = changing, n.socket })
		var got []string
		for _, e := range c.events("since=" + since + "&until=" + nextSecond() + "&filters=" + escape(`{"label":["team=shop"]}`)) {
			got = append(got, fmt.Sprint(e.Action, " ", e.Actor.Attributes["image"], " on ", e.Actor.Attributes["node"]))
		}
		if want := []string{"start nginx:latest on dev01", "destroy nginx:latest on dev01"}; !slices.Equal(got, want) {
			s.Errorf("got the events %q, want %q", got, want)
		}
	})
}

// A changingNode has other containers in its first answer.
type changingNode struct {
	*fakeNode
	before []worker.Container
}

func (n *changingNode) Inventory() (dockerapi.Inventory, bool) {
	return inventory.Inventory{Agent: n, Role: n.socket}, true
}

func (n *changingNode) Containers() (all []worker.Container, networks []*dispatchv1.Network, err error) {
	if all, n.before = n.before, nil; all != nil {
		return all, nil, nil
	}
	return n.fakeNode.Containers()
}

func TestAWorkerSendsTheEventsOfItsContainers(t *testing.T) {
	t.Parallel()
	c := newFakeNode().atSocket(t, modelv1.UserRole_USER_ROLE_VIEWER)
	for query, want := range map[string]string{
		"":                  "die3 ",
		"?since=0":          "start die3 ",
		"?since=11":         "die3 ",
		"?since=0&until=19": "start ",
		"?since=0&filters=" + escape(`{"label":["team=shop"],"event":["start"]}`): "start ",
	} {
		var got strings.Builder
		for dec := json.NewDecoder(c.send("GET", "/events"+query, "", nil).Body); dec.More(); {
			var e events.Message
			if err := dec.Decode(&e); err != nil {
				t.Fatal(err)
			}
			got.WriteString(string(e.Action) + e.Actor.Attributes["exitCode"] + " ")
		}
		if got.String() != want {
			t.Errorf("%s: got %q, want %q", query, got.String(), want)
		}
	}
}

func TestARoleSeesNoMoreAtAWorkerThanAtAManager(t *testing.T) {
	t.Parallel()
	c := newFakeNode().atSocket(t, modelv1.UserRole_USER_ROLE_DISCOVERY)
	for _, path := range []string{"/info", "/containers/json?all=1", "/containers/web.1/json", "/containers/web.2/json", "/networks/front"} {
		if w := c.send("GET", path, "", nil); w.Code != 200 || strings.Contains(w.Body.String(), "honey") {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
	for path, role := range map[string]string{"/containers/web.1/logs?stdout=1": "viewer", "/containers/web.1/stats": "viewer", "/events": "viewer", "/distribution/r.test/web:1/json": "operator", "/volumes": "viewer", "/volumes/share": "viewer", "/containers/web.1/top": "operator"} {
		c.refused(c.send("GET", path, "", nil), 403, "the role "+role+" is required")
	}
}

func TestAWorkerShowsThePasswordOfAVolumeToNoRole(t *testing.T) {
	t.Parallel()
	c := newFakeNode().atSocket(t, modelv1.UserRole_USER_ROLE_ADMIN)
	if got := c.send("GET", "/containers/web.1/json", "", nil).Body.String(); strings.Contains(got, "wax") || !strings.Contains(got, "password=(hidden)") {
		t.Errorf("got %s, want the option without the password", got)
	}
}

func TestAWorkerServesNoExecAndNoCopy(t *testing.T) {
	t.Parallel()
	c := newFakeNode().atSocket(t, modelv1.UserRole_USER_ROLE_ADMIN)
	const want = "this node is a worker: its socket serves no exec and no cp"
	c.refused(c.send("POST", "/containers/web.1/exec", `{"Cmd":["sh"]}`, nil), 501, want)
	c.refused(c.send("GET", "/containers/web.1/archive?path=/etc", "", nil), 501, want)
	c.refused(c.send("PUT", "/containers/web.1/archive?path=/etc", "", nil), 501, want)
}

func TestAManagerDescribesItselfToTheRoleDiscovery(t *testing.T) {
	t.Parallel()
	n := newFakeNode()
	n.role = modelv1.Role_ROLE_MANAGER
	var info system.Info
	if n.atSocket(t, modelv1.UserRole_USER_ROLE_DISCOVERY).send("GET", "/info", "", &info); !info.Swarm.ControlAvailable || info.Swarm.Cluster != nil || info.Containers != 2 {
		t.Errorf("got %+v, want a manager without the settings of the swarm", info)
	}
}

func TestAViewerAtAWorkerSeesNoValueOfAVariable(t *testing.T) {
	t.Parallel()
	n := newFakeNode()
	for role, want := range map[modelv1.UserRole]string{modelv1.UserRole_USER_ROLE_VIEWER: "PASSWORD=(hidden)", modelv1.UserRole_USER_ROLE_OPERATOR: "PASSWORD=honey"} {
		w := n.atSocket(t, role).send("GET", "/containers/"+n.containers[0].Spec.Task.String()+"/json", "", nil)
		if !strings.Contains(w.Body.String(), `"Env":["`+want+`"]`) {
			t.Errorf("role %v: got %s, want only the variable %s", role, w.Body, want)
		}
	}
}

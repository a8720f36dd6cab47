package dockerapi_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/common"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-project/skep/cli/dockerapi"
	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// A client sends requests to a server in front of a simulated swarm.
type client struct {
	*testing.T
	server  *dockerapi.Server
	handler http.Handler
}

// newClient returns a client of a server with all permissions. edits change the server's configuration.
func newClient(t *testing.T, s *clitest.Swarm, edits ...func(*dockerapi.Config)) client {
	t.Helper()
	socket, stop, err := s.Listen()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	cc, err := rpc.DialUnix(socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cc.Close() })
	cfg := dockerapi.Config{Control: controlv1.NewControlClient(cc), Log: slog.New(slog.DiscardHandler)}
	for _, edit := range edits {
		edit(&cfg)
	}
	server := dockerapi.New(cfg)
	return client{t, server, server.Handler()}
}

// send sends a request and decodes the answer into a pointer, unless that is nil.
func (c client) send(method, path, body string, into any) *httptest.ResponseRecorder {
	c.Helper()
	r, w := httptest.NewRequestWithContext(c.Context(), method, path, strings.NewReader(body)), httptest.NewRecorder()
	c.handler.ServeHTTP(w, r)
	if into != nil {
		if w.Code >= 300 {
			c.Fatalf("%s %s: %d %s", method, path, w.Code, w.Body)
		}
		if err := json.Unmarshal(w.Body.Bytes(), into); err != nil {
			c.Fatalf("%s %s: %v", method, path, err)
		}
	}
	return w
}

// refused checks the status and the message of an error.
func (c client) refused(w *httptest.ResponseRecorder, status int, want string) {
	c.Helper()
	var got common.ErrorResponse
	if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil || w.Code != status || !strings.Contains(got.Message, want) {
		c.Errorf("got %d %q (%v), want %d with %q", w.Code, got.Message, err, status, want)
	}
}

func TestPingAnswersWithoutASwarm(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Isolated = true
	for _, path := range []string{"/_ping", "/v1.24/_ping", "/v1.50/_ping"} {
		w := newClient(t, s).send("GET", path, "", nil)
		if w.Code != 200 || w.Body.String() != "OK" || w.Header().Get("Api-Version") != "1.50" || w.Header().Get("Ostype") != "linux" || w.Header().Get("Swarm") != "active/manager" {
			t.Errorf("%s: %d %q %v", path, w.Code, w.Body, w.Header())
		}
	}
}

func TestOtherVersionsAreRefused(t *testing.T) {
	t.Parallel()
	c := newClient(t, clitest.ThreeManagers())
	c.refused(c.send("GET", "/v1.51/nodes", "", nil), 400, "client version 1.51 is too new. Maximum supported API version is 1.50")
	c.refused(c.send("GET", "/v1.23/nodes", "", nil), 400, "client version 1.23 is too old. Minimum supported API version is 1.24")
	c.refused(c.send("GET", "/v2.30/nodes", "", nil), 400, "too new")
}

func TestRequestsThatAreNotServedSayWhy(t *testing.T) {
	t.Parallel()
	c := newClient(t, clitest.ThreeManagers())
	for path, want := range map[string]string{
		"/v1.50/containers/create": "a swarm's containers belong to services\nhint: docker service create IMAGE",
		"/build":                   "does not build images",
		"/images/create?fromSrc=-": "a swarm imports no images",
		"/networks/front/connect":  "the networks of a container are those of its service\nhint: docker service update --network-add NETWORK SERVICE",
		"/containersX":             "POST /containersX is not served by this version",
	} {
		c.refused(c.send("POST", path, "{}", nil), 501, want)
	}
}

func TestNodesAreListedWithFilters(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Nodes[1].Node.Spec.Labels = map[string]string{"zone": "a"}
	c := newClient(t, s)
	var nodes []swarm.Node
	c.send("GET", "/v1.50/nodes", "", &nodes)
	if len(nodes) != len(s.Nodes) {
		t.Fatalf("%d nodes, want %d", len(nodes), len(s.Nodes))
	}
	for _, filters := range []string{`{"node.label":{"zone=a":true}}`, `{"node.label":["zone"]}`, `{"name":{"` + s.Nodes[1].Node.Description.Hostname + `":true}}`} {
		c.send("GET", "/nodes?filters="+escape(filters), "", &nodes)
		if len(nodes) != 1 || nodes[0].Spec.Labels["zone"] != "a" {
			t.Errorf("%s: %+v", filters, nodes)
		}
	}
	c.refused(c.send("GET", "/nodes?filters="+escape(`{"colour":{"red":true}}`), "", nil), 400, "invalid filter 'colour'")
	c.refused(c.send("GET", "/nodes?filters=zone", "", nil), 400, "invalid filters")
}

func TestInfoDescribesTheManagerThatAnswers(t *testing.T) {
	t.Parallel()
	c := newClient(t, clitest.ThreeManagers())
	var info system.Info
	c.send("GET", "/info", "", &info)
	var node swarm.Node
	c.send("GET", "/nodes/self", "", &node)
	if info.Swarm.NodeID != node.ID || info.Swarm.LocalNodeState != swarm.LocalNodeStateActive || !info.Swarm.ControlAvailable || info.Swarm.Cluster.ID == "" {
		t.Errorf("%+v, want the node %s of an active swarm", info.Swarm, node.ID)
	}
}

// TestANodeListsItsDrivers: Portainer's page of a node fails without them, and its forms offer none.
func TestANodeListsItsDrivers(t *testing.T) {
	t.Parallel()
	c := newClient(t, clitest.ThreeManagers())
	var info system.Info
	c.send("GET", "/info", "", &info)
	if got, want := fmt.Sprint(info.Plugins.Log, info.Plugins.Network, info.Plugins.Volume), "[journald json-file local] [host overlay] [local]"; got != want {
		t.Errorf("info: got %s, want %s", got, want)
	}
	var node swarm.Node
	c.send("GET", "/nodes/self", "", &node)
	if got, want := fmt.Sprint(node.Description.Engine.Plugins), "[{Log journald} {Log json-file} {Log local} {Network host} {Network overlay} {Volume local}]"; got != want {
		t.Errorf("node: got %s, want %s", got, want)
	}
}

func TestANodeIsUpdatedFromTheSpecThatItHad(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	c := newClient(t, s)
	var node swarm.Node
	path := "/nodes/" + s.Nodes[2].Node.Description.Hostname
	c.send("GET", path, "", &node)
	node.Spec.Availability = swarm.NodeAvailabilityDrain
	body, _ := json.Marshal(node.Spec)
	if w := c.send("POST", path+"/update?version="+node.Version.String(), string(body), nil); w.Code != 200 {
		t.Fatal(w.Code, w.Body)
	}
	c.send("GET", path, "", &node)
	if node.Spec.Availability != swarm.NodeAvailabilityDrain {
		t.Errorf("got %+v, want drain", node.Spec)
	}
	c.refused(c.send("POST", path+"/update?version=0", string(body), nil), 400, "update out of sequence")
	c.refused(c.send("POST", path+"/update?version=1", `{"Role":"queen"}`, nil), 400, `invalid Role: "queen"`)
}

func TestErrorsHaveDockersStatusAndAHint(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Fail = map[string][]error{"RemoveNode": {
		rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node dev01 is a manager"), "ctl node demote dev01"),
		rpc.Errorf(errdefs.ErrPermissionDenied, "the role admin is required"),
		rpc.Errorf(errdefs.ErrAborted, "update out of sequence"),
		rpc.RefuseNotManager(nil),
	}}
	c := newClient(t, s)
	for _, want := range []struct {
		status int
		text   string
	}{{400, "node dev01 is a manager\nhint: ctl node demote dev01"}, {403, "the role admin"}, {409, "update out of sequence"}, {503, "not a manager"}} {
		c.refused(c.send("DELETE", "/nodes/dev01", "", nil), want.status, want.text)
	}
	c.refused(c.send("GET", "/nodes/nothing", "", nil), 404, "nothing")
	c.refused(c.send("POST", "/nodes/dev01/update?version=1", `{"Name":"`+strings.Repeat("x", 5<<20)+`"}`, nil), 413, "too large")
}

// TestRequestsOfOtherClients sends what newer versions of the docker command and other libraries send.
func TestRequestsOfOtherClients(t *testing.T) {
	t.Parallel()
	c := newClient(t, clitest.ThreeManagers())
	c.send("POST", "/services/create", `{"Name":"web","Mode":{"replicated":{"Replicas":3}},"TaskTemplate":{"ContainerSpec":{"Image":"nginx","StopGracePeriod":0,`+
		`"Mounts":[{"Type":"bind","Source":"/srv","Target":"/srv","BindOptions":{"NonRecursive":true}}]}}}`, new(swarm.ServiceCreateResponse))
	var web swarm.Service
	c.send("GET", "/services/web", "", &web)
	container := web.Spec.TaskTemplate.ContainerSpec
	if n := web.Spec.Mode.Replicated.Replicas; *n != 3 || *container.StopGracePeriod != 0 || !container.Mounts[0].BindOptions.NonRecursive {
		t.Errorf("%d replicas of %+v, want 3 without a grace period and with its mount", *n, container)
	}
	body, _ := json.Marshal(web.Spec)
	if w := c.send("POST", "/services/web/update?rollback=none&version="+web.Version.String(), string(body), nil); w.Code != 200 {
		t.Errorf("an update with rollback=none: %d %s", w.Code, w.Body)
	}
	c.refused(c.send("POST", "/services/create", `{"Name":"db","TaskTemplate":{"ContainerSpec":{"Image":"nginx","Ulimits":[null]}}}`, nil), 400, "is null")

	c.send("POST", "/services/create", `{"Name":"job","Mode":{"ReplicatedJob":{}},"TaskTemplate":{"ContainerSpec":{"Image":"nginx"}}}`, new(swarm.ServiceCreateResponse))
	var job swarm.Service
	if c.send("GET", "/services/job", "", &job); job.JobStatus == nil {
		t.Error("a job without a run has no status, which the docker command needs")
	}
}

// TestEmptyResourcesReturnAsSent: a client in Go follows the pointers that it has sent.
func TestEmptyResourcesReturnAsSent(t *testing.T) {
	t.Parallel()
	for _, sent := range []string{`{}`, `{"Limits":{}}`, `{"Limits":{"MemoryBytes":67108864},"Reservations":{},"SwapBytes":0}`} {
		c := newClient(t, clitest.ThreeManagers())
		c.send("POST", "/services/create", `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"nginx"},"Resources":`+sent+`}}`, new(swarm.ServiceCreateResponse))
		var got swarm.Service
		c.send("GET", "/services/web", "", &got)
		var want swarm.ResourceRequirements
		if err := json.Unmarshal([]byte(sent), &want); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(&want, got.Spec.TaskTemplate.Resources); diff != "" {
			t.Errorf("%s (-want +got):\n%s", sent, diff)
		}
	}
}

func TestLogsHaveFramesAndDetails(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	task, node := s.Tasks[0].GetTask(), s.Tasks[0].GetTask().GetNode()
	s.LogMessages = []*controlv1.ReadServiceLogsResponse{{
		Tasks: []*controlv1.LogTask{{Id: task.GetId(), Service: task.GetService(), Node: node}},
		Lines: []*localv1.LogLine{
			{Task: task.GetId(), Time: 1e9, Text: []byte("hel"), Partial: true}, {Task: task.GetId(), Time: 2e9, Text: []byte("lo")},
			{Task: task.GetId(), Time: 3e9, Text: []byte("fault"), Stderr: true},
		},
	}}
	c := newClient(t, s)
	w := c.send("GET", "/services/ping/logs?stdout=1&details=1&timestamps=1&tail=10", "", nil)
	text := w.Body.String()
	if w.Code != 200 || len(text) < 8 || text[0] != 1 || int(text[7]) != len(text)-8 ||
		!strings.HasPrefix(text[8:], "1970-01-01T00:00:02.000000000Z com.docker.swarm.node.id=") || !strings.HasSuffix(text, " hello\n") {
		t.Errorf("%d %q", w.Code, text)
	}
	c.refused(c.send("GET", "/services/ping/logs", "", nil), 400, "at least one stream")
	c.refused(c.send("GET", "/services/ping/logs?stdout=1&since=yesterday", "", nil), 400, "since")
}

func TestTheContainerOfAGlobalTaskHasTheIDOfItsNodeInEvents(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.EventMessages = []*controlv1.WatchEventsResponse{{Index: 1}, {Index: 2, At: 5e9, Last: true, Events: []*controlv1.Event{
		{Type: "task", Action: "running", Id: clitest.ID("web1"), Name: "web.dev01", Attributes: map[string]string{"service": "web", "node": "dev01", "nodeid": "7ww95"}},
	}}}
	var m events.Message
	err := json.NewDecoder(newClient(t, s).send("GET", "/events?until=9", "", nil).Body).Decode(&m)
	if got, want := m.Actor.Attributes["name"], "web.7ww95."+m.Actor.ID; err != nil || got != want {
		t.Errorf("name %q, %v; want %q", got, err, want)
	}
}

func TestEventsAreThoseThatDockerKnows(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.EventMessages = []*controlv1.WatchEventsResponse{{Index: 1}, {Index: 2, At: 5e9, Last: true, Events: []*controlv1.Event{
		{Type: "service", Action: "create", Id: clitest.ID("web"), Name: "web"}, {Type: "service", Action: "update-completed", Id: clitest.ID("web"), Name: "web"},
		{Type: "service", Action: "destroy", Id: clitest.ID("web"), Name: "web"}, {Type: "node", Action: "promote", Name: "dev01"},
		{Type: "task", Action: "running", Id: clitest.ID("web1"), Name: "web.1"}, {Type: "task", Action: "shutdown", Id: clitest.ID("web1"), Name: "web.1"},
		{Type: "task", Action: "failed", Id: clitest.ID("web1"), Name: "web.1", Attributes: map[string]string{"exitcode": "7", "service": "web"}},
	}}}
	c := newClient(t, s)
	for filters, want := range map[string]string{
		"{}": "create,update,update,start,die", `{"service":["web"]}`: "create,update", `{"event":["create"]}`: "create", `{"type":{"container":true}}`: "start,die",
		`{"label":["com.docker.swarm.service.name=web","exitCode=7"]}`: "die", `{"scope":["swarm"]}`: "create,update,update",
	} {
		var got []string
		d := json.NewDecoder(c.send("GET", "/events?until=9&filters="+escape(filters), "", nil).Body)
		for d.More() {
			var m events.Message
			if err := d.Decode(&m); err != nil {
				t.Fatal(err)
			}
			got = append(got, string(m.Action))
		}
		if strings.Join(got, ",") != want {
			t.Errorf("%s: %v, want %s", filters, got, want)
		}
	}
}

func escape(text string) string { return url.QueryEscape(text) }

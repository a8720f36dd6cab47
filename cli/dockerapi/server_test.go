package dockerapi_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/common"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A client sends requests to a server in front of a swarm.
type client struct {
	*testing.T
	server  *dockerapi.Server
	handler http.Handler
}

// inSwarm runs a test in a swarm of three managers and a worker.
func inSwarm(t *testing.T, test func(s *clitest.Swarm)) {
	t.Helper()
	clitest.InSwarm(t, clitest.Config{Managers: 3, Nodes: 4}, test)
}

// connect returns a connection to the daemon of dev01.
func connect(s *clitest.Swarm) *grpc.ClientConn {
	s.Helper()
	cc, err := rpc.DialUnix(clitest.Socket, rpc.WithDialer(s.Dial)...)
	if err != nil {
		s.Fatal(err)
	}
	s.Cleanup(func() { _ = cc.Close() })
	return cc
}

// newClient returns a client of a server with all permissions. edits change the server's configuration.
func newClient(s *clitest.Swarm, edits ...func(*dockerapi.Config)) client {
	s.Helper()
	cfg := dockerapi.Config{Control: controlv1.NewControlClient(connect(s))}
	for _, edit := range edits {
		edit(&cfg)
	}
	return clientOf(s.T, cfg)
}

func clientOf(t *testing.T, cfg dockerapi.Config) client {
	cfg.Log = slog.New(slog.DiscardHandler)
	server := dockerapi.New(cfg)
	return client{t, server, server.Handler()}
}

// nextSecond waits until the next full second, and returns it as a query has it. Events are before or after that time.
func nextSecond() string {
	next := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(next) + time.Millisecond)
	return strconv.FormatInt(next.Unix(), 10)
}

// events returns the events that a query selects.
func (c client) events(query string) (all []events.Message) {
	c.Helper()
	w := c.send("GET", "/events?"+query, "", nil)
	for d := json.NewDecoder(w.Body); d.More(); {
		var m events.Message
		if err := d.Decode(&m); err != nil || w.Code != 200 {
			c.Fatal(w.Code, err)
		}
		all = append(all, m)
	}
	return all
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
	inSwarm(t, func(s *clitest.Swarm) {
		s.Isolate(true)
		for _, path := range []string{"/_ping", "/v1.24/_ping", "/v1.50/_ping"} {
			w := newClient(s).send("GET", path, "", nil)
			if w.Code != 200 || w.Body.String() != "OK" || w.Header().Get("Api-Version") != "1.50" || w.Header().Get("Ostype") != "linux" || w.Header().Get("Swarm") != "active/manager" {
				s.Errorf("%s: %d %q %v", path, w.Code, w.Body, w.Header())
			}
		}
	})
}

func TestOtherVersionsAreRefused(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		c.refused(c.send("GET", "/v1.51/nodes", "", nil), 400, "client version 1.51 is too new. Maximum supported API version is 1.50")
		c.refused(c.send("GET", "/v1.23/nodes", "", nil), 400, "client version 1.23 is too old. Minimum supported API version is 1.24")
		c.refused(c.send("GET", "/v2.30/nodes", "", nil), 400, "too new")
	})
}

func TestRequestsThatAreNotServedSayWhy(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		for path, want := range map[string]string{
			"/v1.50/containers/create": "a swarm's containers belong to services\nhint: docker service create IMAGE",
			"/build":                   "does not build images",
			"/images/create?fromSrc=-": "a swarm imports no images",
			"/networks/front/connect":  "the networks of a container are those of its service\nhint: docker service update --network-add NETWORK SERVICE",
			"/containersX":             "POST /containersX is not served by this version",
		} {
			c.refused(c.send("POST", path, "{}", nil), 501, want)
		}
	})
}

func TestNodesAreListedWithFilters(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.Ctl("node update --label-add zone=a dev02")
		c := newClient(s)
		var nodes []swarm.Node
		c.send("GET", "/v1.50/nodes", "", &nodes)
		if len(nodes) != 4 {
			s.Fatalf("%d nodes, want 4", len(nodes))
		}
		for _, filters := range []string{`{"node.label":{"zone=a":true}}`, `{"node.label":["zone"]}`, `{"name":{"dev02":true}}`} {
			c.send("GET", "/nodes?filters="+escape(filters), "", &nodes)
			if len(nodes) != 1 || nodes[0].Spec.Labels["zone"] != "a" {
				s.Errorf("%s: %+v", filters, nodes)
			}
		}
		c.refused(c.send("GET", "/nodes?filters="+escape(`{"colour":{"red":true}}`), "", nil), 400, "invalid filter 'colour'")
		c.refused(c.send("GET", "/nodes?filters=zone", "", nil), 400, "invalid filters")
	})
}

func TestInfoDescribesTheManagerThatAnswers(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		var info system.Info
		c.send("GET", "/info", "", &info)
		var node swarm.Node
		c.send("GET", "/nodes/self", "", &node)
		if info.Swarm.NodeID != node.ID || info.Swarm.LocalNodeState != swarm.LocalNodeStateActive || !info.Swarm.ControlAvailable || info.Swarm.Cluster.ID == "" {
			s.Errorf("%+v, want the node %s of an active swarm", info.Swarm, node.ID)
		}
	})
}

// TestANodeListsItsDrivers: Portainer's page of a node fails without them, and its forms offer none.
func TestANodeListsItsDrivers(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		var info system.Info
		c.send("GET", "/info", "", &info)
		if got, want := fmt.Sprint(info.Plugins.Log, info.Plugins.Network, info.Plugins.Volume), "[journald json-file local] [host overlay] [local]"; got != want {
			s.Errorf("info: got %s, want %s", got, want)
		}
		var node swarm.Node
		c.send("GET", "/nodes/self", "", &node)
		if got, want := fmt.Sprint(node.Description.Engine.Plugins), "[{Log journald} {Log json-file} {Log local} {Network host} {Network overlay} {Volume local}]"; got != want {
			s.Errorf("node: got %s, want %s", got, want)
		}
	})
}

func TestANodeIsUpdatedFromTheSpecThatItHad(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		var node swarm.Node
		const path = "/nodes/dev03"
		c.send("GET", path, "", &node)
		node.Spec.Availability = swarm.NodeAvailabilityDrain
		body, _ := json.Marshal(node.Spec)
		if w := c.send("POST", path+"/update?version="+node.Version.String(), string(body), nil); w.Code != 200 {
			s.Fatal(w.Code, w.Body)
		}
		c.send("GET", path, "", &node)
		if node.Spec.Availability != swarm.NodeAvailabilityDrain {
			s.Errorf("got %+v, want drain", node.Spec)
		}
		c.refused(c.send("POST", path+"/update?version=0", string(body), nil), 400, "update out of sequence")
		c.refused(c.send("POST", path+"/update?version=1", `{"Role":"queen"}`, nil), 400, `invalid Role: "queen"`)
	})
}

func TestErrorsHaveDockersStatusAndAHint(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.Fail("RemoveNode", nil,
			rpc.Errorf(errdefs.ErrPermissionDenied, "the role admin is required"),
			rpc.Errorf(errdefs.ErrAborted, "update out of sequence"),
			rpc.RefuseNotManager(nil),
		)
		c := newClient(s)
		for _, want := range []struct {
			status int
			text   string
		}{{400, "demoted to worker before removal\nhint: ctl node demote dev01"}, {403, "the role admin"}, {409, "update out of sequence"}, {503, "not a manager"}} {
			c.refused(c.send("DELETE", "/nodes/dev01", "", nil), want.status, want.text)
		}
		c.refused(c.send("GET", "/nodes/nothing", "", nil), 404, "nothing")
		c.refused(c.send("POST", "/nodes/dev01/update?version=1", `{"Name":"`+strings.Repeat("x", 5<<20)+`"}`, nil), 413, "too large")
	})
}

// TestRequestsOfOtherClients sends what newer versions of the docker command and other libraries send.
func TestRequestsOfOtherClients(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		c.send("POST", "/services/create", `{"Name":"web","Mode":{"replicated":{"Replicas":3}},"TaskTemplate":{"ContainerSpec":{"Image":"nginx","StopGracePeriod":0,`+
			`"Mounts":[{"Type":"bind","Source":"/srv","Target":"/srv","BindOptions":{"NonRecursive":true}}]}}}`, new(swarm.ServiceCreateResponse))
		var web swarm.Service
		c.send("GET", "/services/web", "", &web)
		container := web.Spec.TaskTemplate.ContainerSpec
		if n := web.Spec.Mode.Replicated.Replicas; *n != 3 || *container.StopGracePeriod != 0 || !container.Mounts[0].BindOptions.NonRecursive {
			s.Errorf("%d replicas of %+v, want 3 without a grace period and with its mount", *n, container)
		}
		body, _ := json.Marshal(web.Spec)
		if w := c.send("POST", "/services/web/update?rollback=none&version="+web.Version.String(), string(body), nil); w.Code != 200 {
			s.Errorf("an update with rollback=none: %d %s", w.Code, w.Body)
		}
		c.refused(c.send("POST", "/services/create", `{"Name":"db","TaskTemplate":{"ContainerSpec":{"Image":"nginx","Ulimits":[null]}}}`, nil), 400, "is null")

		c.send("POST", "/services/create", `{"Name":"job","Mode":{"ReplicatedJob":{}},"TaskTemplate":{"ContainerSpec":{"Image":"nginx"}}}`, new(swarm.ServiceCreateResponse))
		var job swarm.Service
		if c.send("GET", "/services/job", "", &job); job.JobStatus == nil {
			s.Error("a job without a run has no status, which the docker command needs")
		}
	})
}

// TestEmptyResourcesReturnAsSent: a client in Go follows the pointers that it has sent.
func TestEmptyResourcesReturnAsSent(t *testing.T) {
	t.Parallel()
	for _, sent := range []string{`{}`, `{"Limits":{}}`, `{"Limits":{"MemoryBytes":67108864},"Reservations":{},"SwapBytes":0}`} {
		inSwarm(t, func(s *clitest.Swarm) {
			c := newClient(s)
			c.send("POST", "/services/create", `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"nginx"},"Resources":`+sent+`}}`, new(swarm.ServiceCreateResponse))
			var got swarm.Service
			c.send("GET", "/services/web", "", &got)
			var want swarm.ResourceRequirements
			if err := json.Unmarshal([]byte(sent), &want); err != nil {
				s.Fatal(err)
			}
			if diff := cmp.Diff(&want, got.Spec.TaskTemplate.Resources); diff != "" {
				s.Errorf("%s (-want +got):\n%s", sent, diff)
			}
		})
	}
}

func TestLogsHaveFramesAndDetails(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.AddPing("")
		s.Print(s.RunningTask("ping.1").ID, &localv1.LogLine{Time: 1e9, Text: []byte("hel"), Partial: true}, &localv1.LogLine{Time: 2e9, Text: []byte("lo")},
			&localv1.LogLine{Time: 3e9, Text: []byte("fault"), Stderr: true})
		c := newClient(s)
		w := c.send("GET", "/services/ping/logs?stdout=1&details=1&timestamps=1&tail=10", "", nil)
		text := w.Body.String()
		if w.Code != 200 || len(text) < 8 || text[0] != 1 || int(text[7]) != len(text)-8 ||
			!strings.HasPrefix(text[8:], "1970-01-01T00:00:02.000000000Z com.docker.swarm.node.id=") || !strings.HasSuffix(text, " hello\n") {
			s.Errorf("%d %q", w.Code, text)
		}
		c.refused(c.send("GET", "/services/ping/logs", "", nil), 400, "at least one stream")
		c.refused(c.send("GET", "/services/ping/logs?stdout=1&since=yesterday", "", nil), 400, "since")
	})
}

func TestTheContainerOfAGlobalTaskHasTheIDOfItsNodeInEvents(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.Ctl("service create --quiet --update-monitor 1ms --name web --mode global --constraint node.hostname==dev02 nginx")
		got := newClient(s).events("since=0&until=" + nextSecond() + "&filters=" + escape(`{"type":["container"]}`))
		if want := "web." + swarmtest.Num(2).String() + "." + s.RunningTask("web").ID.String(); len(got) != 1 || got[0].Actor.Attributes["name"] != want {
			s.Errorf("got %+v, want the start of %s", got, want)
		}
	})
}

func TestEventsAreThoseThatDockerKnows(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		since := nextSecond()
		s.Ctl("service create --quiet --update-monitor 1ms --restart-condition none --name web nginx")
		s.Ctl("service update --quiet --force web") // the first task is shut down
		s.EndTask(s.RunningTask("web.1"), &modelv1.TaskStatus{State: taskstate.Failed, ExitCode: new(int32(7))})
		s.Ctl("node update --label-add zone=a dev04")
		s.Ctl("service rm web")
		time.Sleep(time.Second)
		period := "since=" + since + "&until=" + nextSecond()
		c := newClient(s)
		for filters, want := range map[string]string{
			"{}":                          "create,start,update,start,update,die,update,remove,destroy,destroy",
			`{"service":["web"]}`:         "create,update,update,remove",
			`{"event":["create"]}`:        "create",
			`{"type":{"container":true}}`: "start,start,die,destroy,destroy",
			`{"label":["com.docker.swarm.service.name=web","exitCode=7"]}`: "die",
			`{"scope":["swarm"]}`: "create,update,update,update,remove",
		} {
			var got []string
			for _, m := range c.events(period + "&filters=" + escape(filters)) {
				got = append(got, string(m.Action))
			}
			if strings.Join(got, ",") != want {
				s.Errorf("%s: %v, want %s", filters, got, want)
			}
		}
	})
}

func escape(text string) string { return url.QueryEscape(text) }

package dockerapi_test

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/common"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/api/types/volume"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/internal/rpc"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The tests in this file send the requests of programs that were written for Docker.

// TestFieldsThatDockerDoesNotKnowAreIgnored updates objects as dockerode does, which repeats the query in the body.
func TestFieldsThatDockerDoesNotKnowAreIgnored(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.AddPing("")
		c := newClient(s)
		c.send("POST", "/secrets/create", `{"Name":"key","Data":"b25l","authconfig":{"a":1}}`, new(common.IDResponse))
		c.send("POST", "/networks/create", `{"Name":"front","CheckDuplicate":true}`, new(network.CreateResponse))
		for _, path := range []string{"/services/ping", "/nodes/dev02", "/secrets/key", "/swarm"} {
			var object struct {
				Version swarm.Version
				Spec    map[string]any
			}
			c.send("GET", path, "", &object)
			object.Spec["version"], object.Spec["_query"] = object.Version.Index, map[string]any{"a": true}
			body, _ := json.Marshal(object.Spec)
			if w := c.send("POST", path+"/update?version="+object.Version.String(), string(body), nil); w.Code != http.StatusOK {
				s.Errorf("%s: %d %s", path, w.Code, w.Body)
			}
		}
	})
}

func TestNetworksBesideTheTemplateAreServed(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		var front network.CreateResponse
		c.send("POST", "/networks/create", `{"Name":"front"}`, &front)
		const service = `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"nginx"}},"Networks":[{"Target":"front"}]}`
		c.send("POST", "/services/create", service, new(swarm.ServiceCreateResponse))
		var web swarm.Service
		if c.send("GET", "/services/web", "", &web); len(web.Spec.TaskTemplate.Networks) != 1 || web.Spec.TaskTemplate.Networks[0].Target != front.ID {
			s.Errorf("networks %v, want %s", web.Spec.TaskTemplate.Networks, front.ID)
		}
		c.refused(c.send("POST", "/services/create", strings.Replace(service, `"front"`, `"front","DriverOpts":{"a":"b"}`, 1), nil), 501, "DriverOpts.a: not served")
	})
}

func TestSettingsThatNetworksShareAreRefusedByName(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		c.refused(c.send("POST", "/networks/create", `{"Name":"a","ConfigOnly":true}`, nil), 501, "ConfigOnly")
		c.refused(c.send("POST", "/networks/create", `{"Name":"a","ConfigFrom":{"Network":"b"}}`, nil), 501, "ConfigFrom")
	})
}

func TestAnObjectThatIsBeingRemovedIsNotFound(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		var paths []string
		for kind, body := range map[string]string{"/networks/": `{"Name":"a"}`, "/secrets/": `{"Name":"b","Data":"b25l"}`, "/configs/": `{"Name":"c","Data":"b25l"}`} {
			var created common.IDResponse
			c.send("POST", kind+"create", body, &created)
			c.send("GET", kind+created.ID, "", new(any))
			paths = append(paths, kind+created.ID)
		}
		s.Ctl("service create --quiet --update-monitor 1ms --name web --network a --secret b --config c alpine stubborn")
		for _, path := range append([]string{"/services/web"}, paths...) { // the task keeps them
			if w := c.send("DELETE", path, "", nil); w.Code >= 300 {
				s.Fatalf("%s: %d %s", path, w.Code, w.Body)
			}
		}
		for _, path := range paths {
			c.refused(c.send("GET", path, "", nil), 404, " not found")
		}
	})
}

func TestErrorsHaveTheWordsThatClientsCompare(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.Ctl("service create --quiet --update-monitor 1ms --name db --mount source=data,target=/data postgres")
		s.Network("front")
		c := newClient(s)
		c.refused(c.send("DELETE", "/volumes/data", "", nil), 409, "volume is in use: volume data is in use by service db")
		c.refused(c.send("POST", "/networks/create", `{"Name":"front"}`, nil), 409, "network with name front already exists")
		if w := c.send("POST", "/nodes/dev02/update?version=1", `{"Availability":"drain"}`, nil); !strings.HasSuffix(w.Body.String(), ": update out of sequence\"}\n") {
			s.Errorf("an update of an old version: %s, want Docker's words at the end", w.Body)
		}
	})
}

func TestEventsSinceZeroAreAllThatTheManagersHave(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.Network("front")
		c, rest := newClient(s), "until="+nextSecond()+"&filters="+escape(`{"type":["network"]}`)
		for since, want := range map[string]int{"since=0&": 1, "since=0.000000000&": 1, "": 0} {
			if got := c.events(since + rest); len(got) != want {
				s.Errorf("%q: got %+v, want %d past events", since, got, want)
			}
		}
	})
}

func TestAManagerThatCannotAnswerDescribesItsNode(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.Fail("GetCluster", rpc.RefuseNotManager(nil))
		c := newClient(s, func(cfg *dockerapi.Config) { cfg.Local = promotedDaemon{} })
		var info system.Info
		if c.send("GET", "/info", "", &info); info.Name != "dev04" || info.Swarm.LocalNodeState != swarm.LocalNodeStateActive || info.Swarm.ControlAvailable || info.Swarm.Error == "" {
			s.Errorf("%s has %+v, want an active dev04 without control, and the reason", info.Name, info.Swarm)
		}
	})
}

// A promotedDaemon is the daemon of a node that has just become a manager.
type promotedDaemon struct{ localv1.LocalClient }

func (promotedDaemon) Info(context.Context, *localv1.InfoRequest, ...grpc.CallOption) (*localv1.InfoResponse, error) {
	return &localv1.InfoResponse{Hostname: "dev04", State: localv1.State_STATE_ACTIVE, Role: modelv1.Role_ROLE_MANAGER}, nil
}

func TestTheVersionSortsAfterOldVersionsOfDocker(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		var version system.VersionResponse
		var info system.Info
		c.send("GET", "/version", "", &version)
		c.send("GET", "/info", "", &info)
		for _, got := range []string{version.Version, info.ServerVersion} {
			if !strings.HasPrefix(got, "28.2.0+skep.") {
				s.Errorf("version %q, want that of Docker with the same API, and then that of Skep", got)
			}
		}
	})
}

func TestAChangeOfAContainerNamesTheCommandForItsService(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.AddPing("")
		c := newClient(s)
		for action, want := range map[string]string{
			"kill?signal=HUP": "docker exec ping.1 kill -s SIGNAL 1", "restart": "docker service update --force ping", "stop": "docker service scale ping=0",
		} {
			c.refused(c.send("POST", "/containers/ping.1/"+action, "", nil), 501, "belong to services\nhint: "+want)
		}
		c.refused(c.send("POST", "/containers/create", "", nil), 501, "docker stack deploy -c FILE NAME")
	})
}

// TestPruneRemovesVolumesWithoutAName sends the requests of "docker system prune --volumes".
func TestPruneRemovesVolumesWithoutAName(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		c.send("POST", "/volumes/create", `{}`, new(any))
		c.send("POST", "/volumes/create", `{"Name":"named"}`, new(any))
		for _, kind := range []string{"containers", "networks", "volumes", "images", "build"} {
			c.send("POST", "/"+kind+"/prune", "", new(any))
		}
		var left volume.ListResponse
		if c.send("GET", "/volumes", "", &left); len(left.Volumes) != 1 || left.Volumes[0].Name != "named" {
			s.Errorf("volumes %+v, want only the one with a name", left.Volumes)
		}
	})
}

func TestAContainerShowsItsLimitsAndMounts(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		c.send("POST", "/services/create", `{"Name":"web","TaskTemplate":{"Resources":{"Limits":{"MemoryBytes":64000000,"Pids":300},"SwapBytes":32000000},"Networks":[{"Target":"bridge"}],
		"ContainerSpec":{"Image":"nginx","Init":false,"Sysctls":{"net.ipv4.ip_nonlocal_bind":"1"},"Mounts":[{"Type":"tmpfs","Target":"/tmp"}]}}}`, new(any))
		time.Sleep(time.Second)
		var got container.InspectResponse
		c.send("GET", "/containers/web.1/json", "", &got)
		if h := got.HostConfig; h.PidsLimit == nil || *h.PidsLimit != 300 || h.MemorySwap != 96e6 || len(h.Sysctls) != 1 || len(h.Mounts) != 1 || h.Init == nil || *h.Init {
			s.Errorf("%+v, want the settings of the service", *h)
		}
	})
}

package dockerapi_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/common"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/cli/clitest"
)

// The tests in this file send the requests of programs that were written for Docker.

// TestFieldsThatDockerDoesNotKnowAreIgnored updates objects as dockerode does, which repeats the query in the body.
func TestFieldsThatDockerDoesNotKnowAreIgnored(t *testing.T) {
	t.Parallel()
	c := newClient(t, clitest.ThreeManagers().AddPing())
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
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
}

func TestNetworksBesideTheTemplateAreServed(t *testing.T) {
	t.Parallel()
	c := newClient(t, clitest.ThreeManagers())
	var front network.CreateResponse
	c.send("POST", "/networks/create", `{"Name":"front"}`, &front)
	const service = `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"nginx"}},"Networks":[{"Target":"front"}]}`
	c.send("POST", "/services/create", service, new(swarm.ServiceCreateResponse))
	var web swarm.Service
	if c.send("GET", "/services/web", "", &web); len(web.Spec.TaskTemplate.Networks) != 1 || web.Spec.TaskTemplate.Networks[0].Target != front.ID {
		t.Errorf("networks %v, want %s", web.Spec.TaskTemplate.Networks, front.ID)
	}
	c.refused(c.send("POST", "/services/create", strings.Replace(service, `"front"`, `"front","DriverOpts":{"a":"b"}`, 1), nil), 501, "DriverOpts.a: not served")
}

//go:build lab

package clients

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/guide"
)

// The sockets of the guide.
const (
	portainerSocket = "/run/skep/portainer/docker.sock"
	agentSocket     = "/run/skep/portainer-agent/docker.sock"
)

// TestPortainerWorksAsItsGuideSays runs the commands of the guide with alpine in place of Portainer's images. It then sends the
// requests of Portainer 2.23 and its agent, and checks the fields that they read.
func TestPortainerWorksAsItsGuideSays(t *testing.T) {
	s := newSwarm(t)
	server, agent := guideFlags(s, "## Start Portainer"), guideFlags(s, "add this socket")
	restart(s, "m1", slices.Concat(server, agent))
	restart(s, "w1", agent)
	s.Until("m1", "ctl node ls --format '{{.Status}}'", "Ready\nReady\n")

	const quick = "--detach --stop-grace-period 1s --update-monitor 500ms "
	s.Must("m1", guideCode(s, "Then create the service", "portainer/portainer-ce:lts="+quick+"alpine sh -c 'exec sleep 1d' portainer"))
	for host := range s.Hosts {
		s.Must(host, guideCode(s, "so create it on every node"))
	}
	s.Must("m1", guideCode(s, "Then start the agent", "portainer/agent:lts="+quick+"alpine sleep 1d"))
	s.Must("m1", "ctl service create --name web --constraint node.hostname==w1 --env GREETING=hello --mount type=volume,source=pages,target=/pages "+quick+
		"alpine sh -c 'echo home >/pages/index; exec sleep 1d'")
	s.Until("m1", "ctl service ls --format '{{.Replicas}}' | sort", "1/1\n1/1\n2/2\n")
	s.Must("m1", "ctl exec portainer.1 test -S /run/docker/docker.sock")

	for _, part := range []struct {
		name string
		run  func(socket)
	}{{"dashboard", dashboard}, {"console", console}, {"node", pageOfANode}, {"volumes", ownVolumes}, {"agent", agents}, {"webhook", webhookWithATag}} {
		t.Run(part.name, func(t *testing.T) { part.run(socket{s.In(t), "m1", portainerSocket}) })
	}
}

// guideCode returns the commands that follow words in the guide. See [guide.Code] for the changes.
func guideCode(s *fixture.Stage, words string, changes ...string) string {
	s.Helper()
	code, err := guide.Code("../../../docs/how-to/portainer.md", words, changes...)
	if err != nil {
		s.Fatal(err)
	}
	return "set -e\n" + code
}

// guideFlags returns the flags of the daemon that follow words in the guide.
func guideFlags(s *fixture.Stage, words string) []string {
	s.Helper()
	return strings.Fields(s.Must("m1", guideCode(s, words)+`echo "$SKEP_FLAGS"`))
}

func restart(s *fixture.Stage, host string, flags []string) {
	s.Helper()
	if err := s.Hosts[host].StopDaemon(s.Ctx); err != nil {
		s.Fatal(err)
	}
	if err := s.Hosts[host].StartDaemon(s.Ctx, flags...); err != nil {
		s.Fatal(err)
	}
	s.Until(host, "ctl info", "Swarm: active")
}

const serviceLabel = "com.docker.swarm.service.name"

// containerOf returns the id of the first running container of a service in the list of a socket.
func (s socket) containerOf(service string) string {
	s.Helper()
	var listed []struct {
		ID, State string
		Labels    map[string]string
	}
	s.get("/containers/json?all=1", &listed)
	for _, c := range listed {
		if c.Labels[serviceLabel] == service && c.State == "running" {
			return c.ID
		}
	}
	s.Fatalf("%s lists no container of %s: %+v", s.host, service, listed)
	return ""
}

func (s socket) hasVolumes(want ...string) {
	s.Helper()
	var listed struct{ Volumes []struct{ Name string } }
	s.get("/volumes", &listed)
	var got []string
	for _, v := range listed.Volumes {
		got = append(got, v.Name)
	}
	if !slices.Equal(got, want) {
		s.Errorf("%s lists the volumes %q, want %q", s.host, got, want)
	}
}

// dashboard sends the requests of a snapshot of the environment.
func dashboard(s socket) {
	for _, path := range []string{"/_ping", "/info", "/version", "/nodes", "/services", "/images/json", "/volumes", "/networks", "/plugins", "/swarm"} {
		s.send(http.MethodGet, path, nil, http.StatusOK)
	}
	for _, service := range []string{"portainer", "web"} {
		s.send(http.MethodGet, "/containers/"+s.containerOf(service)+"/json", nil, http.StatusOK)
	}
}

// console opens a shell in a container of the worker.
func console(s socket) {
	id := s.containerOf("web")
	var container struct{ Image string }
	s.get("/containers/"+id+"/json", &container)
	var image struct{ Os, Architecture string }
	if s.get("/images/"+container.Image+"/json", &image); image.Os != "linux" || image.Architecture == "" {
		s.Errorf("image %s: %+v", container.Image, image)
	}
	var exec struct{ ID string }
	shell := map[string]any{"AttachStdin": true, "AttachStdout": true, "AttachStderr": true, "Tty": true, "User": "", "Cmd": []string{"sh"}}
	s.decode(s.send(http.MethodPost, "/containers/"+id+"/exec", shell, http.StatusCreated), &exec)
	s.send(http.MethodPost, "/exec/"+exec.ID+"/resize?h=31&w=100", nil, http.StatusOK)
	s.typeInto(exec.ID, `echo "$GREETING $(stty size)"`, "hello 31 100")
	s.Until("m1", "ctl audit ls --format json | grep -F socket:"+portainerSocket+" | grep -ci exec", "1")
}

// A versioned is an object whose spec a client changes and sends back.
type versioned struct {
	ID      string
	Version struct{ Index uint64 }
	Spec    map[string]any
}

// pageOfANode reads the worker, and gives it a label.
func pageOfANode(s socket) {
	type plugin struct{ Type, Name string }
	var node struct {
		versioned
		Description struct{ Engine struct{ Plugins []plugin } }
	}
	s.get("/nodes/w1", &node)
	if got := node.Description.Engine.Plugins; !slices.Contains(got, plugin{"Volume", "local"}) || !slices.Contains(got, plugin{"Network", "overlay"}) {
		s.Errorf("the node has the plugins %v", got)
	}
	node.Spec["Labels"] = map[string]string{"zone": "a"}
	s.send(http.MethodPost, fmt.Sprintf("/nodes/%s/update?version=%d", node.ID, node.Version.Index), node.Spec, http.StatusOK)
	s.Must("m1", "ctl node inspect --format '{{.Spec.Labels}}' w1", "zone:a")
}

// ownVolumes removes a volume that both nodes have, and tries to remove that of the worker.
func ownVolumes(s socket) {
	s.Must("m1", "ctl volume create --node w1 cache")
	s.send(http.MethodPost, "/volumes/create", map[string]string{"Name": "cache", "Driver": "local"}, http.StatusCreated)
	s.hasVolumes("cache", "portainer")
	s.send(http.MethodDelete, "/volumes/cache", nil, http.StatusNoContent)
	s.send(http.MethodDelete, "/volumes/cache", nil, http.StatusNotFound)
	s.send(http.MethodDelete, "/volumes/w1/cache", nil, http.StatusNotFound)
	s.Must("w1", "test -d /var/lib/skep/volumes/cache/_data")
	s.Must("m1", "ctl volume rm w1/cache")
}

// agents sends the requests with which the agent of each node finds its address and its service, and lists the volumes.
func agents(portainer socket) {
	for host, volume := range map[string]string{"m1": "portainer", "w1": "pages"} {
		s := socket{portainer.Stage, host, agentSocket}
		var info struct {
			Name  string
			Swarm struct{ ControlAvailable bool }
		}
		if s.get("/info", &info); info.Name != host || info.Swarm.ControlAvailable != (host == "m1") {
			s.Errorf("%s describes itself as %+v", host, info)
		}
		inAgent := "ctl exec " + s.containerOf("portainer-agent")
		var own struct {
			NetworkSettings struct {
				Networks map[string]struct{ NetworkID, IPAddress string }
			}
		}
		s.get("/containers/"+strings.TrimSpace(s.Must("m1", inAgent+" hostname"))+"/json", &own)
		endpoint := own.NetworkSettings.Networks["portainer"]
		var network struct{ Scope string }
		if s.get("/networks/"+endpoint.NetworkID, &network); network.Scope != "swarm" || endpoint.IPAddress == "" {
			s.Errorf("the agent of %s has the address %+v in a network with %+v", host, endpoint, network)
		}
		s.hasVolumes(volume)
		s.send(http.MethodDelete, "/volumes/"+volume, nil, http.StatusForbidden)
		s.Must("m1", inAgent+" test -S /var/run/docker.sock -a -d /var/lib/docker/volumes/"+volume+"/_data")
	}
}

// webhookWithATag deploys another tag of an image.
func webhookWithATag(s socket) {
	const version = "/v1.45"
	s.send(http.MethodPost, version+"/images/create?fromImage=alpine&tag=missing", nil, http.StatusBadRequest)
	var web versioned
	s.get(version+"/services/web?insertDefaults=true", &web)
	s.send(http.MethodPost, version+"/images/create?fromImage=alpine&tag=3", nil, http.StatusOK)
	var found struct{ Descriptor struct{ Digest string } }
	s.get(version+"/distribution/alpine:3/json", &found)
	template, _ := web.Spec["TaskTemplate"].(map[string]any)
	container, _ := template["ContainerSpec"].(map[string]any)
	template["ForceUpdate"], container["Image"] = 1, "alpine:3@"+found.Descriptor.Digest
	s.send(http.MethodPost, fmt.Sprintf("%s/services/%s/update?version=%d", version, web.ID, web.Version.Index), web.Spec, http.StatusOK)
	s.Until("m1", "ctl service ps --filter desired-state=running --format '{{.Image}} {{.CurrentState}}' web", "alpine:3 Running")
}

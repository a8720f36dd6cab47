package dockerapi_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/volume"

	clitest "github.com/skep-project/skep/cli/faketest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestANetworkHasIPv4AndCanHaveIPv6(t *testing.T) {
	t.Parallel()
	c := newClient(t, clitest.ThreeManagers())
	c.send("POST", "/networks/create", `{"Name":"front","Driver":"overlay","EnableIPv4":true}`, new(network.CreateResponse))
	c.refused(c.send("POST", "/networks/create", `{"Name":"back","Driver":"overlay","EnableIPv4":false}`, nil), 501,
		"EnableIPv4: a network needs IPv4 addresses, from which the IPv6 ones follow\nhint: omit --ipv4=false")
	c.send("POST", "/networks/create", `{"Name":"dual","Driver":"overlay","EnableIPv6":true}`, new(network.CreateResponse))
	for name, want := range map[string]bool{"front": false, "dual": true} {
		var inspected network.Inspect
		var listed []network.Summary
		c.send("GET", "/networks/"+name, "", &inspected)
		c.send("GET", "/networks?filters="+escape(`{"name":["`+name+`"]}`), "", &listed)
		if len(listed) != 1 || inspected.EnableIPv6 != want || listed[0].EnableIPv6 != want {
			t.Errorf("network %s: %+v, in the list %+v; want IPv6 %v", name, inspected, listed, want)
		}
	}
}

func TestANetworkShowsItsContainers(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing().AddNetworks() // ping uses front
	s.Networks[0].Spec.Ipv6, s.Services[0].Networks[0].Ipv6 = true, true
	c := newClient(t, s)
	var front, back network.Inspect
	c.send("GET", "/networks/front", "", &front)
	c.send("GET", "/networks/back", "", &back)
	var listed []container.Summary
	c.send("GET", "/containers/json?filters="+escape(`{"network":["front"]}`), "", &listed)
	if len(listed) == 0 || len(front.Containers) != len(listed) || len(back.Containers) != 0 || back.Containers == nil {
		t.Errorf("front has the containers %+v, back %+v; want %d and none", front.Containers, back.Containers, len(listed))
	}
	for _, one := range listed {
		got, want := front.Containers[one.ID], one.NetworkSettings.Networks["front"]
		if "/"+got.Name != one.Names[0] || got.IPv4Address.Addr() != want.IPAddress || got.IPv4Address.Bits() != 24 || got.IPv6Address.Addr() != want.GlobalIPv6Address {
			t.Errorf("%s: %+v, want the addresses %s/24 and %s", one.Names[0], got, want.IPAddress, want.GlobalIPv6Address)
		}
	}
}

func TestAVerboseNetworkShowsItsServices(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	s.Add(&modelv1.ServiceSpec{Name: "idle", Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{}}}, &modelv1.TaskTemplate{})
	s.Add(&modelv1.ServiceSpec{Name: "removed"}, &modelv1.TaskTemplate{})
	s.Add(&modelv1.ServiceSpec{Name: "previously"}, &modelv1.TaskTemplate{})
	s.AddNetworks() // all services use front
	s.Services[0].Service.Spec.Ports = []*modelv1.PublishedPort{{Published: 8080, Target: 80}}
	s.Services[2].Service.Removing, s.Services[3].Service.VirtualAddresses = true, nil
	for _, v := range s.Tasks {
		v.NodeAddress = "192.0.2.1"
	}
	c := newClient(t, s)
	var short, front, back network.Inspect
	c.send("GET", "/networks/front", "", &short)
	c.send("GET", "/networks/front?verbose=true", "", &front)
	c.send("GET", "/networks/back?verbose=true", "", &back)
	if len(short.Services) != 0 || len(front.Services) != 2 || len(back.Services) != 0 {
		t.Errorf("front has the services %+v, back %+v, and front without verbose %+v; want ping and idle only in the first", front.Services, back.Services, short.Services)
	}
	vip := netip.MustParseAddr("10.0.1.2")
	if idle := front.Services["idle"]; idle.VIP != vip || idle.Tasks == nil || len(idle.Tasks) != 0 || idle.Ports == nil {
		t.Errorf("idle: %+v, want its virtual address and empty lists", idle)
	}
	ping := front.Services["ping"]
	if ping.VIP != vip || !slices.Equal(ping.Ports, []string{"Target: 80, Publish: 8080"}) || len(ping.Tasks) != 2 {
		t.Fatalf("ping: %+v, want %s, port 8080 and two tasks", ping, vip)
	}
	for i, got := range ping.Tasks {
		want := front.Containers[got.EndpointID]
		if got.Name != want.Name || !strings.HasPrefix(got.Name, fmt.Sprintf("ping.%d.", i+1)) || got.EndpointIP != want.IPv4Address.Addr() || got.Info["Host IP"] != "192.0.2.1" {
			t.Errorf("task %+v, want that of the container %+v and the address of its host", got, want)
		}
	}
}

// TestNetworksAndVolumesAreListedByPattern: scripts ask for "^front$" before they create a network.
func TestNetworksAndVolumesAreListedByPattern(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	names := []string{"front", "shop_front"}
	for _, name := range names {
		s.Volumes = append(s.Volumes, &controlv1.VolumeView{NodeName: "dev01", Volume: &modelv1.NodeVolume{Name: name}})
	}
	c := newClient(t, s)
	for _, name := range names {
		c.send("POST", "/networks/create", `{"Name":"`+name+`","Driver":"overlay"}`, new(network.CreateResponse))
	}
	for pattern, want := range map[string]int{"^front$": 1, "front": 2, "^shop_.*": 1, "^back": 0} {
		var networks []network.Summary
		var volumes volume.ListResponse
		c.send("GET", "/networks?filters="+escape(`{"name":["`+pattern+`"]}`), "", &networks)
		c.send("GET", "/volumes?filters="+escape(`{"name":["`+pattern+`"]}`), "", &volumes)
		if len(networks) != want || len(volumes.Volumes) != want {
			t.Errorf("%s: %d networks and %d volumes, want %d", pattern, len(networks), len(volumes.Volumes), want)
		}
	}
}

func TestAMissingVolumeCanBeRemovedWithForce(t *testing.T) {
	t.Parallel()
	c := newClient(t, clitest.ThreeManagers())
	c.refused(c.send("DELETE", "/volumes/nothing", "", nil), 404, "nothing")
	if w := c.send("DELETE", "/volumes/nothing?force=1", "", nil); w.Code != 204 {
		t.Errorf("with force: %d %s, want 204", w.Code, w.Body)
	}
}

func TestPruneRefusesInvalidFilters(t *testing.T) {
	t.Parallel()
	c := newClient(t, clitest.ThreeManagers().AddNetworks())
	for filters, want := range map[string]string{
		`{"until":["soon"]}`:     `filter until "soon": want a time`,
		`{"until":["1h","24h"]}`: "filter until: want one time",
		`{"label!":[""]}`:        `filter label "": want KEY or KEY=VALUE`,
		`{"name":["front"]}`:     "invalid filter 'name'",
	} {
		c.refused(c.send("POST", "/networks/prune?filters="+escape(filters), "", nil), 400, want)
	}
}

func TestPruneRemovesOnlyWhatNoServiceUses(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	volumeOn := func(name string, anonymous bool, services ...string) *controlv1.VolumeView {
		return &controlv1.VolumeView{Node: clitest.ID("dev01"), NodeName: "dev01", Services: services, Volume: &modelv1.NodeVolume{Name: name, Anonymous: anonymous, Size: 100}}
	}
	pinned := volumeOn("pinned", false)
	pinned.Pinned = true
	s.Volumes = []*controlv1.VolumeView{volumeOn("a1", true), volumeOn("a2", true, "web"), volumeOn("named", false), pinned}
	s.Volumes[2].Volume.Labels = map[string]string{"keep": ""}
	c := newClient(t, s)
	for _, name := range []string{"used", "old", "new", "last", "isolated"} {
		c.send("POST", "/networks/create", `{"Name":"`+name+`","Driver":"overlay","Labels":{"age":"`+name+`"}}`, new(network.CreateResponse))
	}
	c.send("POST", "/services/create", `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"nginx"},"Networks":[{"Target":"used"}]}}`, new(struct{}))
	for _, tt := range []struct{ query, want string }{
		{"?filters=" + escape(`{"until":{"2026-01-01":true}}`), ""}, {"?filters=" + escape(`{"label!":{"age":true}}`), ""},
		{"?filters=" + escape(`{"label":{"age=old":true},"until":{"2026-03-03":true}}`), "old"},
		{"?filters=" + escape(`{"label!":["age=last","age=other"]}`), "new"}, {"", "last"}, {"", ""},
	} {
		var got network.PruneReport
		if c.send("POST", "/networks/prune"+tt.query, "", &got); strings.Join(got.NetworksDeleted, ",") != tt.want || got.NetworksDeleted == nil {
			t.Errorf("networks%s: removed %q, want %q", tt.query, got.NetworksDeleted, tt.want)
		}
	}
	for _, tt := range []struct{ query, want string }{{"", "dev01/a1"}, {"?filters=" + escape(`{"all":["false"]}`), ""}, {"?filters=" + escape(`{"all":["1"],"label!":["keep"]}`), ""}, {"?filters=" + escape(`{"all":["1"]}`), "dev01/named"}} {
		var got volume.PruneReport
		if c.send("POST", "/volumes/prune"+tt.query, "", &got); strings.Join(got.VolumesDeleted, ",") != tt.want || got.SpaceReclaimed != uint64(100*len(got.VolumesDeleted)) {
			t.Errorf("volumes%s: removed %+v, want %q", tt.query, got, tt.want)
		}
	}
}

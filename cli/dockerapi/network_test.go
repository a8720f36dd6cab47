package dockerapi_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-project/skep/cli/clitest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestANetworkHasIPv4AndCanHaveIPv6(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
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
				s.Errorf("network %s: %+v, in the list %+v; want IPv6 %v", name, inspected, listed, want)
			}
		}
	})
}

func TestANetworkShowsItsContainers(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.Ctl("network create --ipv6 front")
		s.Network("back")
		s.AddPing("--network front")
		c := newClient(s)
		var front, back network.Inspect
		c.send("GET", "/networks/front", "", &front)
		c.send("GET", "/networks/back", "", &back)
		var listed []container.Summary
		c.send("GET", "/containers/json?filters="+escape(`{"network":["front"]}`), "", &listed)
		if len(listed) == 0 || len(front.Containers) != len(listed) || len(back.Containers) != 0 || back.Containers == nil {
			s.Errorf("front has the containers %+v, back %+v; want %d and none", front.Containers, back.Containers, len(listed))
		}
		for _, one := range listed {
			got, want := front.Containers[one.ID], one.NetworkSettings.Networks["front"]
			if "/"+got.Name != one.Names[0] || got.IPv4Address.Addr() != want.IPAddress || got.IPv4Address.Bits() != 24 || got.IPv6Address.Addr() != want.GlobalIPv6Address {
				s.Errorf("%s: %+v, want the addresses %s/24 and %s", one.Names[0], got, want.IPAddress, want.GlobalIPv6Address)
			}
		}
	})
}

func TestAVerboseNetworkShowsItsServices(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.Network("front", "10.0.1.0/24")
		s.Network("back")
		s.AddPing("--network front --publish 8080:80 --constraint node.hostname==dev01")
		s.Ctl("service create --detach --network front --name idle --replicas 0 alpine")
		s.Ctl("service create --quiet --update-monitor 1ms --network front --name removed alpine stubborn")
		s.Ctl("service create --quiet --update-monitor 1ms --network front --name previously alpine")
		s.Ctl("service update --quiet --network-rm front --network-add host previously")
		newClient(s).send("DELETE", "/services/removed", "", nil)
		c := newClient(s)
		var short, front, back network.Inspect
		c.send("GET", "/networks/front", "", &short)
		c.send("GET", "/networks/front?verbose=true", "", &front)
		c.send("GET", "/networks/back?verbose=true", "", &back)
		if len(short.Services) != 0 || len(front.Services) != 2 || len(back.Services) != 0 {
			s.Errorf("front has the services %+v, back %+v, and front without verbose %+v; want ping and idle only in the first", front.Services, back.Services, short.Services)
		}
		vip := netip.MustParseAddr("10.0.1.2")
		if idle := front.Services["idle"]; !idle.VIP.IsValid() || idle.VIP == vip || idle.Tasks == nil || len(idle.Tasks) != 0 || idle.Ports == nil {
			s.Errorf("idle: %+v, want its virtual address and empty lists", idle)
		}
		ping := front.Services["ping"]
		if ping.VIP != vip || !slices.Equal(ping.Ports, []string{"Target: 80, Publish: 8080"}) || len(ping.Tasks) != 2 {
			s.Fatalf("ping: %+v, want %s, port 8080 and two tasks", ping, vip)
		}
		for i, got := range ping.Tasks {
			want := front.Containers[got.EndpointID]
			if got.Name != want.Name || !strings.HasPrefix(got.Name, fmt.Sprintf("ping.%d.", i+1)) || got.EndpointIP != want.IPv4Address.Addr() || got.Info["Host IP"] != "192.0.2.1" {
				s.Errorf("task %+v, want that of the container %+v and the address of its host", got, want)
			}
		}
	})
}

// TestNetworksAndVolumesAreListedByPattern: scripts ask for "^front$" before they create a network.
func TestNetworksAndVolumesAreListedByPattern(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		names := []string{"front", "shop_front"}
		for _, name := range names {
			s.AddVolume(1, &modelv1.NodeVolume{Name: name})
		}
		c := newClient(s)
		for _, name := range names {
			c.send("POST", "/networks/create", `{"Name":"`+name+`","Driver":"overlay"}`, new(network.CreateResponse))
		}
		for pattern, want := range map[string]int{"^front$": 1, "front": 2, "^shop_.*": 1, "^back": 0} {
			var networks []network.Summary
			var volumes volume.ListResponse
			c.send("GET", "/networks?filters="+escape(`{"name":["`+pattern+`"]}`), "", &networks)
			c.send("GET", "/volumes?filters="+escape(`{"name":["`+pattern+`"]}`), "", &volumes)
			if len(networks) != want || len(volumes.Volumes) != want {
				s.Errorf("%s: %d networks and %d volumes, want %d", pattern, len(networks), len(volumes.Volumes), want)
			}
		}
	})
}

func TestAMissingVolumeCanBeRemovedWithForce(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		c.refused(c.send("DELETE", "/volumes/nothing", "", nil), 404, "nothing")
		if w := c.send("DELETE", "/volumes/nothing?force=1", "", nil); w.Code != 204 {
			s.Errorf("with force: %d %s, want 204", w.Code, w.Body)
		}
	})
}

func TestPruneRefusesInvalidFilters(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		for filters, want := range map[string]string{
			`{"until":["soon"]}`:     `filter until "soon": want a time`,
			`{"until":["1h","24h"]}`: "filter until: want one time",
			`{"label!":[""]}`:        `filter label "": want KEY or KEY=VALUE`,
			`{"name":["front"]}`:     "invalid filter 'name'",
		} {
			c.refused(c.send("POST", "/networks/prune?filters="+escape(filters), "", nil), 400, want)
		}
	})
}

func TestPruneRemovesOnlyWhatNoServiceUses(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.AddVolume(1, &modelv1.NodeVolume{Name: "a1", Anonymous: true, Size: 100})
		s.AddVolume(1, &modelv1.NodeVolume{Name: "named", Size: 100, Labels: map[string]string{"keep": ""}})
		s.Ctl("volume create --node dev01 --opt pin=true pinned")
		s.Ctl("service create --quiet --update-monitor 1ms --name db --constraint node.hostname==dev01 postgres")
		s.AddVolume(1, &modelv1.NodeVolume{Name: "a2", Anonymous: true, Size: 100, Tasks: [][]byte{s.RunningTask("db.1").ID.Bytes()}})
		c := newClient(s)
		for _, name := range []string{"used", "old", "new", "last"} {
			c.send("POST", "/networks/create", `{"Name":"`+name+`","Driver":"overlay","Labels":{"age":"`+name+`"}}`, new(network.CreateResponse))
		}
		s.Ctl("service create --detach --name gone --network isolated alpine") // it leaves that network unused
		s.Ctl("service rm gone")
		time.Sleep(time.Second)
		c.send("POST", "/services/create", `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"nginx"},"Networks":[{"Target":"used"}]}}`, new(struct{}))
		for _, tt := range []struct{ query, want string }{
			{"?filters=" + escape(`{"until":{"2026-01-01":true}}`), ""}, {"?filters=" + escape(`{"label!":{"age":true}}`), ""},
			{"?filters=" + escape(`{"label":{"age=old":true},"until":{"2026-03-03":true}}`), "old"},
			{"?filters=" + escape(`{"label!":["age=last","age=other"]}`), "new"}, {"", "last"}, {"", ""},
		} {
			var got network.PruneReport
			if c.send("POST", "/networks/prune"+tt.query, "", &got); strings.Join(got.NetworksDeleted, ",") != tt.want || got.NetworksDeleted == nil {
				s.Errorf("networks%s: removed %q, want %q", tt.query, got.NetworksDeleted, tt.want)
			}
		}
		for _, tt := range []struct{ query, want string }{{"", "dev01/a1"}, {"?filters=" + escape(`{"all":["false"]}`), ""}, {"?filters=" + escape(`{"all":["1"],"label!":["keep"]}`), ""}, {"?filters=" + escape(`{"all":["1"]}`), "dev01/named"}} {
			var got volume.PruneReport
			if c.send("POST", "/volumes/prune"+tt.query, "", &got); strings.Join(got.VolumesDeleted, ",") != tt.want || got.SpaceReclaimed != uint64(100*len(got.VolumesDeleted)) {
				s.Errorf("volumes%s: removed %+v, want %q", tt.query, got, tt.want)
			}
		}
	})
}

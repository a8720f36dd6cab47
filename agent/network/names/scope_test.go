package names

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/dns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/id"
)

// scopeText returns the containers and the sorted names of a scope.
func scopeText(s dns.Scope) string {
	var names []string
	for _, n := range slices.Concat(slices.Collect(maps.Values(s.Names))...) {
		names = append(names, fmt.Sprint(n.Name, n.Addresses))
	}
	slices.Sort(names)
	return fmt.Sprint(s.Containers, " ", strings.Join(names, " "))
}

func TestTheServicesOfAStackWinInItsContainers(t *testing.T) {
	s := networktest.NewSwarm("10.99.0.11", "10.99.0.12")
	public := s.Network("public", "10.0.1.0/24")
	one, two := s.Service("one_api", public, "10.0.1.2", "api"), s.Service("two_api", public, "10.0.1.3", "api")
	web, proxy := s.Service("one_web_main", public, "10.0.1.4", "main", "web_main"), s.Service("proxy", public, "10.0.1.5")
	s.Task(2, one, public, "10.0.1.12")
	s.Task(2, two, public, "10.0.1.13")
	s.Task(1, web, public, "10.0.1.14")
	s.Task(1, proxy, public, "10.0.1.15")
	for node, want := range map[uint32]map[string]string{
		1: {"one": "[10.0.1.14] api[10.0.1.2] tasks.api[10.0.1.12]"},
		2: {"one": "[10.0.1.12] api[10.0.1.2] tasks.api[10.0.1.12]", "two": "[10.0.1.13] api[10.0.1.3] tasks.api[10.0.1.13]"},
	} {
		names, _ := List{}.Update(networktest.Parse(t, s.StateOf(node)), nil)
		got := map[string]string{}
		for stack, scope := range names.DNS.Stacks {
			got[stack] = scopeText(scope)
		}
		if !maps.Equal(got, want) {
			t.Errorf("node %d: stacks %q\nwant %q", node, got, want)
		}
	}
}

func TestTheMembersOfAClusterFindEachOtherBeforeTheyAreHealthy(t *testing.T) {
	for _, virtual := range []string{"10.0.1.2", ""} {
		s := networktest.NewSwarm("10.99.0.11", "10.99.0.12")
		n := s.Network("net1", "10.0.1.0/24")
		clu := s.Service("clu", n, virtual)
		s.Task(1, clu, n, "10.0.1.11").Ready = false
		last, _ := List{}.Update(networktest.Parse(t, s.StateOf(1)), nil)
		s.Task(2, clu, n, "10.0.1.12").Ready = false
		s.Task(2, clu, n, "10.0.1.13").Ready = false
		old := s.Task(2, clu, n, "10.0.1.14")
		old.Ready, old.Stopping = false, true
		next, changed := last.Update(networktest.Parse(t, s.StateOf(1)), nil)
		scope := next.DNS.Starting[id.ID(clu.GetId())]
		for _, name := range scope.Names[id.ID(n.GetId())] {
			slices.SortFunc(name.Addresses, netip.Addr.Compare)
		}
		if got, want := scopeText(scope), "[10.0.1.11] tasks.clu[10.0.1.11 10.0.1.12 10.0.1.13]"; !changed || got != want {
			t.Errorf("virtual address %q: %s, changed: %t; want %s", virtual, got, changed, want)
		}
	}
}

func TestHostNamesLeadToReadyTasksOrElseToStartingOnes(t *testing.T) {
	s := networktest.NewSwarm("10.99.0.11", "10.99.0.12")
	n, private := s.Network("net1", "10.0.1.0/24"), s.Network("isolated", "10.0.3.0/24")
	private.Isolated = true
	minio := s.Service("minio", n, "10.0.1.2")
	s.Task(1, minio, n, "10.0.1.10")
	last, _ := List{}.Update(networktest.Parse(t, s.StateOf(1)), nil)
	add := func(hostname, address string, ready, stopping bool) {
		task := s.Task(2, minio, n, address)
		task.Hostname, task.Ready, task.Stopping = hostname, ready, stopping
	}
	add("Node1", "10.0.1.11", true, false)
	add("node1", "10.0.1.12", true, false)
	add("node1", "10.0.1.13", false, false)
	add("node2", "10.0.1.14", false, false)
	add("node2", "10.0.1.15", false, true)
	add("node3", "10.0.1.16", false, true)
	s.Task(1, s.Service("alone", private, ""), private, "10.0.3.11").Hostname = "node4"
	next, changed := last.Update(networktest.Parse(t, s.StateOf(1)), nil)
	hosts := next.DNS.Networks[id.ID(n.GetId())].Hosts
	for _, task := range s.Tasks[:7] {
		address, _ := netip.AddrFromSlice(task.GetAttachments()[0].GetAddress())
		isOwn := func(h dns.Name) bool {
			return h.Name == networktest.TaskID(task).Short() && slices.Equal(h.Addresses, []netip.Addr{address})
		}
		if !slices.ContainsFunc(hosts, isOwn) {
			t.Errorf("the short id of the task at %s is missing in %v", address, hosts)
		}
	}
	if got, want := fmt.Sprint(hosts[:len(hosts)-7]), "[{node1 [10.0.1.11 10.0.1.12]} {node2 [10.0.1.14]}]"; !changed || got != want {
		t.Errorf("host names %s, changed: %t; want %s", got, changed, want)
	}
	if got := next.DNS.Networks[id.ID(private.GetId())].Hosts; got != nil {
		t.Errorf("an isolated network has the host names %v, want none", got)
	}
}

func TestTheHostNamesOfAStackWinOnlyOverOtherHostNames(t *testing.T) {
	s := networktest.NewSwarm("10.99.0.11", "10.99.0.12")
	public := s.Network("public", "10.0.1.0/24")
	one, two := s.Service("one_a", public, "10.0.1.2", "a"), s.Service("two_b", public, "10.0.1.3", "b")
	s.Task(1, one, public, "10.0.1.11").Hostname = "node1"
	s.Task(2, one, public, "10.0.1.12").Hostname = "b"
	s.Task(2, two, public, "10.0.1.13").Hostname = "node1"
	names, _ := List{}.Update(networktest.Parse(t, s.StateOf(1)), nil)
	if got, want := scopeText(names.DNS.StackHosts["one"]), "[10.0.1.11] node1[10.0.1.11]"; got != want || names.DNS.Stacks != nil {
		t.Errorf("host names of the stack %s, other names %v; want %s and none", got, names.DNS.Stacks, want)
	}
}

package dns

import (
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/skep-project/skep/internal/id"
)

// wantAddresses checks the addresses that a container gets for a name, in ascending order of their texts.
func wantAddresses(t *testing.T, s State, from, name, want string) {
	t.Helper()
	s, err := readState(writeState(t, s))
	if err != nil {
		t.Fatal(err)
	}
	records, exists := newNames(s)[addresses(from)[0]].lookup(dns.Question{Name: name + ".", Qtype: dns.TypeA, Qclass: dns.ClassINET}, 100)
	var got []string
	for _, r := range records {
		if a, ok := r.(*dns.A); ok {
			got = append(got, a.A.String())
		}
	}
	if slices.Sort(got); !exists || strings.Join(got, " ") != want {
		t.Errorf("%s asks for %s: %q, exists: %t; want %s", from, name, got, exists, want)
	}
}

func TestANameOfTheOwnStackHidesTheOthers(t *testing.T) {
	t.Parallel()
	s := testState()
	s.Stacks = map[string]Scope{"one": {Containers: addresses(webAndDB, webOnly), Names: map[id.ID][]Name{
		db: {{"API", addresses("10.0.2.3")}, {"shared", nil}},
	}}}
	wantAddresses(t, s, webAndDB, "api", "10.0.2.3")
	wantAddresses(t, s, webAndDB, "shared", "")
	wantAddresses(t, s, webAndDB, "postgres", "10.0.2.4")
	wantAddresses(t, s, webOnly, "api", "10.0.1.2") // it is not in the network of its stack's service
	s.Stacks["one"].Containers[0] = addresses(secretOnly)[0]
	wantAddresses(t, s, webAndDB, "api", "10.0.1.2 10.0.2.2 10.0.2.3")
}

func TestOnlyTheContainersOfAServiceFindItsStartingTasks(t *testing.T) {
	t.Parallel()
	s := testState()
	s.Starting = map[id.ID]Scope{{9}: {Containers: addresses(webOnly), Names: map[id.ID][]Name{
		web: {{"tasks.api", addresses("10.0.1.14")}}, db: {{"tasks.api", addresses("10.0.2.14")}},
	}}}
	wantAddresses(t, s, webOnly, "tasks.api", "10.0.1.11 10.0.1.12 10.0.1.13 10.0.1.14")
	wantAddresses(t, s, webOnly, "api", "10.0.1.2")
	wantAddresses(t, s, webAndDB, "tasks.api", "10.0.1.11 10.0.1.12 10.0.1.13")
}

// withHosts returns testState with host names.
func withHosts(hosts map[id.ID][]Name) State {
	s := testState()
	for x, list := range hosts {
		n := s.Networks[x]
		n.Hosts = list
		s.Networks[x] = n
	}
	return s
}

func TestAContainerFindsTheHostNamesOfItsNetworks(t *testing.T) {
	t.Parallel()
	s := withHosts(map[id.ID][]Name{
		web: {{"Node1", addresses("10.0.1.21")}, {"postgres", addresses("10.0.1.22")}, {"stopped", addresses("10.0.1.23")}},
		db:  {{"node1", addresses("10.0.2.21")}, {"node2", addresses("10.0.2.22")}},
	})
	wantAddresses(t, s, webOnly, "nODE1", "10.0.1.21")
	wantAddresses(t, s, webAndDB, "node1", "10.0.1.21 10.0.2.21")
	wantAddresses(t, s, webOnly, "postgres", "10.0.1.22")
	wantAddresses(t, s, webAndDB, "postgres", "10.0.2.4") // a service wins, also that of another network
	wantAddresses(t, s, webOnly, "stopped", "")
	if records, exists := newNames(s)[addresses(webOnly)[0]].lookup(dns.Question{Name: "node2.", Qtype: dns.TypeA, Qclass: dns.ClassINET}, 100); exists {
		t.Errorf("a container finds a host name of another network: %v", records)
	}
}

func TestAHostNameOfTheOwnStackHidesOnlyOtherHostNames(t *testing.T) {
	t.Parallel()
	s := withHosts(map[id.ID][]Name{web: {{"node1", addresses("10.0.1.21")}, {"node1", addresses("10.0.1.22")}}})
	s.StackHosts = map[string]Scope{"one": {Containers: addresses(webOnly), Names: map[id.ID][]Name{
		web: {{"node1", addresses("10.0.1.21")}, {"api", addresses("10.0.1.23")}},
	}}}
	wantAddresses(t, s, webOnly, "node1", "10.0.1.21")
	wantAddresses(t, s, webOnly, "api", "10.0.1.2")
	wantAddresses(t, s, webAndDB, "node1", "10.0.1.21 10.0.1.22")
}

func TestAHostNameNeedsAnIPv4Address(t *testing.T) {
	t.Parallel()
	hosts := map[id.ID][]Name{web: {{"node1", addresses("fd00::1")}}}
	for _, s := range []State{withHosts(hosts), {StackHosts: map[string]Scope{"one": {Names: hosts}}}} {
		if _, err := readState(writeState(t, s)); err == nil {
			t.Errorf("%v: no error", s)
		}
	}
}

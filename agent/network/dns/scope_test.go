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

package state_test

import (
	"maps"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTasksOfAHostThatShutsDownAreTheLastResort(t *testing.T) {
	t.Parallel()
	s := networktest.NewSwarm("10.99.0.11", "10.99.0.12")
	web := s.Network("web", "10.0.1.0/24")
	api := s.Service("api", web, "10.0.1.10")
	leaving, other := s.Task(1, api, web, "10.0.1.11"), s.Task(2, api, web, "10.0.1.12")
	leaving.Stopping = true
	expect := func(when string, want ...string) {
		t.Helper()
		var got []string
		for _, a := range networktest.Parse(t, s.StateOf(2)).Backends(state.Membership{Service: id.ID(api.GetId()), Network: id.ID(web.GetId())}) {
			got = append(got, a.String())
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: new connections go to %v, want %v", when, got, want)
		}
	}
	expect("with another ready task", "10.0.1.12")
	other.Ready = false
	expect("while the other one starts", "10.0.1.11")
	leaving.Ready = false
	expect("when the container has ended")
}

func TestAStateParsedFromChangesEqualsOneParsedFromAllMessages(t *testing.T) {
	ids := make([]id.ID, 60)
	for i := range ids {
		ids[i] = id.New()
	}
	fromChanges := 0
	rapid.Check(t, func(t *rapid.T) {
		in := networktest.DrawState(t, ids)
		last, err := state.Parse(in, nil, false)
		if err != nil {
			t.Fatal(err)
		}
		for range rapid.IntRange(1, 6).Draw(t, "changes") {
			in = networktest.DrawChange(t, in)
			for i, x := range in.GetTasks() {
				if x.GetReady() && rapid.IntRange(0, 3).Draw(t, "host shuts down") == 0 {
					in.Tasks[i] = proto.CloneOf(x)
					in.Tasks[i].Stopping = true
				}
			}
			if rapid.Bool().Draw(t, "sorted") { // as a session sends them
				slices.SortFunc(in.GetTasks(), func(a, b *dispatchv1.NetworkTask) int { return slices.Compare(a.GetTask(), b.GetTask()) })
			}
			if n := len(in.GetTasks()); n > 0 && rapid.IntRange(0, 9).Draw(t, "id occurs twice") == 0 {
				in.Tasks = append(in.Tasks, proto.CloneOf(in.GetTasks()[0]))
			}
			if state.ParsesChanges(last, in) {
				fromChanges++
			}
			next, err := state.Parse(in, last, false)
			if err != nil {
				t.Fatal(err)
			}
			want, err := state.Parse(in, nil, false)
			if err != nil {
				t.Fatal(err)
			}
			if !reflect.DeepEqual(next, want) {
				t.Fatalf("from changes: %+v\nfrom all messages: %+v", next, want)
			}
			last = next
		}
	})
	if fromChanges == 0 {
		t.Error("no state was parsed from changes")
	}
}

func TestHostsPreferAnAddressThatBothAdvertise(t *testing.T) {
	t.Parallel()
	s, _ := networktest.Example()
	s.Hosts[4], s.IPv6 = "fd99::14", map[uint32]string{3: "fd99::13"}
	for _, tt := range []struct {
		encryption modelv1.DataPathEncryption
		preferIPv6 bool
		want       map[overlay.Number]string
	}{
		{networktest.WireGuardOn, true, map[overlay.Number]string{1: "10.99.0.11", 3: "fd99::13", 4: "fd99::14"}},
		{networktest.WireGuardOn, false, map[overlay.Number]string{1: "10.99.0.11", 3: "10.99.0.13", 4: "fd99::14"}},
		{modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF, true, map[overlay.Number]string{1: "10.99.0.11", 3: "10.99.0.13"}},
	} {
		s.Encryption = tt.encryption
		parsed, err := state.Parse(s.StateOf(2), nil, tt.preferIPv6)
		must(t, err)
		got := map[overlay.Number]string{}
		for n, address := range parsed.Peers {
			got[n] = address.String()
		}
		if _, without := parsed.WithoutIPv4[4]; !maps.Equal(got, tt.want) || without == parsed.Encrypted {
			t.Errorf("%v, prefers IPv6 %v: addresses %v, without IPv4 %v; want %v", tt.encryption, tt.preferIPv6, got, parsed.WithoutIPv4, tt.want)
		}
	}
}

func TestEachPeerWithATaskIsAsked(t *testing.T) {
	t.Parallel()
	s, api := networktest.Example()
	s.Task(4, s.Services[0], s.Networks[0], "10.0.1.14") // the managers do not know its address
	other := s.Service("other", s.Networks[1], "")       // no virtual address, no port
	s.Hosts[5] = "10.99.0.15"
	s.Task(5, other, s.Networks[1], "10.0.2.15")
	check := func(want ...overlay.Number) {
		t.Helper()
		if got := slices.Sorted(maps.Keys(networktest.Parse(t, s.StateOf(2)).NodesWithTasks())); !slices.Equal(got, want) {
			t.Errorf("nodes with tasks: %v; want %v", got, want)
		}
	}
	s.Hosts[6] = "10.99.0.16" // without a task
	check(1, 3, 5)
	api[0].Ready = false // it can have open connections
	check(1, 3, 5)
}

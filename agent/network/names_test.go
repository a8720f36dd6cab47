package network

import (
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/agent/network/dns"
	"github.com/skep-project/skep/internal/id"
)

func TestOnlyLocalTasksHaveTheirOwnNameServers(t *testing.T) {
	s := newSwarm("10.99.0.11", "10.99.0.12")
	web, db := s.network("web", "10.0.1.0/24"), s.network("db", "10.0.2.0/24")
	api := s.service("api", web, "")
	s.task(1, api, web, "10.0.1.11")
	path := func(task id.ID) string { return "netns/" + task.String() }
	if got := parse(t, s.stateOf(1)).nameservers(path); got != nil {
		t.Errorf("without name servers: %v, want none", got)
	}
	here := s.task(1, api, web, "10.0.1.12")
	here.Attachments = append(here.Attachments, attachments(db, "10.0.2.12")...)
	here.Nameservers = []string{"192.0.2.1", "2001:db8::1"}
	s.task(2, api, web, "10.0.1.13").Nameservers = []string{"192.0.2.2"}
	own := dns.Nameservers{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")}, Namespace: "netns/" + taskID(here).String()}
	want := map[netip.Addr]dns.Nameservers{netip.MustParseAddr("10.0.1.12"): own, netip.MustParseAddr("10.0.2.12"): own}
	if got := parse(t, s.stateOf(1)).nameservers(path); !reflect.DeepEqual(got, want) {
		t.Errorf("name servers: %v\nwant %v", got, want)
	}
}

func TestNamesResolveToVirtualAddressesOrReadyTasks(t *testing.T) {
	s := newSwarm("10.99.0.11", "10.99.0.12")
	web, private := s.network("web", "10.0.1.0/24"), s.network("isolated", "10.0.3.0/24")
	private.Isolated = true
	api, db := s.service("API", web, "10.0.1.2", "shared"), s.service("db", web, "", "shared")
	idle, alone := s.service("idle", web, ""), s.service("alone", private, "")
	s.task(1, api, web, "10.0.1.12")
	s.task(2, api, web, "10.0.1.11")
	s.task(2, api, web, "10.0.1.13").Ready = false
	s.task(1, db, web, "10.0.1.21")
	s.task(1, idle, web, "10.0.1.31").Ready = false
	s.task(1, alone, private, "10.0.3.41")
	addresses := func(all ...string) (out []netip.Addr) {
		for _, a := range all {
			out = append(out, netip.MustParseAddr(a))
		}
		return out
	}
	n, p := id.ID(web.GetId()), id.ID(private.GetId())
	want := dns.State{
		Containers: map[netip.Addr][]id.ID{
			netip.MustParseAddr("10.0.1.12"): {n}, netip.MustParseAddr("10.0.1.21"): {n},
			netip.MustParseAddr("10.0.1.31"): {n}, netip.MustParseAddr("10.0.3.41"): {p},
		},
		Networks: map[id.ID]dns.Network{p: {}, n: {Names: []dns.Name{
			{Name: "api", Addresses: addresses("10.0.1.2")},
			{Name: "db", Addresses: addresses("10.0.1.21")},
			{Name: "idle"},
			{Name: "shared", Addresses: addresses("10.0.1.2", "10.0.1.21")},
			{Name: "tasks.api", Addresses: addresses("10.0.1.11", "10.0.1.12")},
			{Name: "tasks.db", Addresses: addresses("10.0.1.21")},
			{Name: "tasks.idle"},
			{Name: "tasks.shared", Addresses: addresses("10.0.1.11", "10.0.1.12", "10.0.1.21")},
		}}},
	}
	want.Starting = map[id.ID]dns.Scope{
		id.ID(api.GetId()): {Containers: addresses("10.0.1.12"), Names: map[id.ID][]dns.Name{n: {
			{Name: "tasks.api", Addresses: addresses("10.0.1.13")}, {Name: "tasks.shared", Addresses: addresses("10.0.1.13")},
		}}},
		id.ID(idle.GetId()): {Containers: addresses("10.0.1.31"), Names: map[id.ID][]dns.Name{n: {{Name: "tasks.idle", Addresses: addresses("10.0.1.31")}}}},
	}
	if got, _ := (nameList{}).update(parse(t, s.stateOf(1)), nil); !reflect.DeepEqual(got.dns, want) {
		t.Errorf("names: %v\nwant %v", got.dns, want)
	}
}

func TestAChangeOfSomeServicesGivesTheSameNamesAsAllServices(t *testing.T) {
	ids := make([]id.ID, 60)
	for i := range ids {
		ids[i] = id.New()
	}
	path := func(task id.ID) string { return "netns/" + task.String() }
	updates := map[bool]int{}
	rapid.Check(t, func(t *rapid.T) {
		in, last := drawState(t, ids), nameList{}
		for range rapid.IntRange(2, 6).Draw(t, "states") {
			in = drawChange(t, in)
			for i, v := range in.GetServices() {
				if rapid.IntRange(0, 3).Draw(t, "change of the names") > 0 {
					continue
				}
				v = proto.CloneOf(v)
				v.Name = rapid.SampledFrom([]string{"", "a", "b", "s_a", "t_a"}).Draw(t, "name")
				v.Memberships[0].Aliases = rapid.SliceOfN(rapid.SampledFrom([]string{"a", "A", "b", "tasks.a"}), 0, 3).Draw(t, "aliases")
				in.Services[i] = v
			}
			if n := len(in.GetTasks()); n > 0 && rapid.Bool().Draw(t, "has name servers") {
				x := proto.CloneOf(in.GetTasks()[n-1])
				x.Nameservers = []string{"192.0.2.1"}
				in.Tasks[n-1] = x
			}
			for i, x := range in.GetTasks() {
				if rapid.IntRange(0, 3).Draw(t, "change of the host name") == 0 {
					x = proto.CloneOf(x)
					x.Hostname = rapid.SampledFrom([]string{"", "a", "A", "node1"}).Draw(t, "host name")
					in.Tasks[i] = x
				}
			}
			s, err := parseNextState(in, nil, false)
			if err != nil {
				t.Fatal(err)
			}
			want, _ := nameList{}.update(s, path)
			next, changed := last.update(s, path)
			if !reflect.DeepEqual(next.dns, want.dns) || !slices.EqualFunc(next.entries, want.entries, nameEntry.equal) {
				t.Fatalf("after the change: %+v\nwant %+v", next, want)
			}
			if changed != !reflect.DeepEqual(last.dns, want.dns) {
				t.Fatalf("from %v\nto %v: the names have changed: %v", last.dns, want.dns, changed)
			}
			updates[changed]++
			last = next
		}
	})
	if updates[true] == 0 || updates[false] == 0 {
		t.Errorf("the names have changed, or not: %v", updates)
	}
}

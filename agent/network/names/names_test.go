package names

import (
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/agent/network/dns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
)

func TestOnlyLocalTasksHaveTheirOwnNameServers(t *testing.T) {
	s := networktest.NewSwarm("10.99.0.11", "10.99.0.12")
	web, db := s.Network("web", "10.0.1.0/24"), s.Network("db", "10.0.2.0/24")
	api := s.Service("api", web, "")
	s.Task(1, api, web, "10.0.1.11")
	path := func(task id.ID) string { return "netns/" + task.String() }
	if got := nameserversOf(networktest.Parse(t, s.StateOf(1)), path); got != nil {
		t.Errorf("without name servers: %v, want none", got)
	}
	here := s.Task(1, api, web, "10.0.1.12")
	here.Attachments = append(here.Attachments, networktest.Attachments(db, "10.0.2.12")...)
	here.Nameservers = []string{"192.0.2.1", "2001:db8::1"}
	s.Task(2, api, web, "10.0.1.13").Nameservers = []string{"192.0.2.2"}
	own := dns.Nameservers{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")}, Namespace: "netns/" + networktest.TaskID(here).String()}
	want := map[netip.Addr]dns.Nameservers{netip.MustParseAddr("10.0.1.12"): own, netip.MustParseAddr("10.0.2.12"): own}
	if got := nameserversOf(networktest.Parse(t, s.StateOf(1)), path); !reflect.DeepEqual(got, want) {
		t.Errorf("name servers: %v\nwant %v", got, want)
	}
}

func TestNamesResolveToVirtualAddressesOrReadyTasks(t *testing.T) {
	s := networktest.NewSwarm("10.99.0.11", "10.99.0.12")
	web, private := s.Network("web", "10.0.1.0/24"), s.Network("isolated", "10.0.3.0/24")
	private.Isolated = true
	api, db := s.Service("API", web, "10.0.1.2", "shared"), s.Service("db", web, "", "shared")
	idle, alone := s.Service("idle", web, ""), s.Service("alone", private, "")
	s.Task(1, api, web, "10.0.1.12")
	s.Task(2, api, web, "10.0.1.11")
	s.Task(2, api, web, "10.0.1.13").Ready = false
	s.Task(1, db, web, "10.0.1.21")
	s.Task(1, idle, web, "10.0.1.31").Ready = false
	s.Task(1, alone, private, "10.0.3.41")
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
		Networks: map[id.ID]dns.Network{p: {Name: s.Networks[1].GetName()}, n: {Name: "web", Names: []dns.Name{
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
	got, _ := (List{}).Update(networktest.Parse(t, s.StateOf(1)), nil)
	withIDs := want.Networks[n]
	withIDs.Hosts = got.DNS.Networks[n].Hosts // the test of host names has them
	if want.Networks[n] = withIDs; !reflect.DeepEqual(got.DNS, want) {
		t.Errorf("names: %v\nwant %v", got.DNS, want)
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
		in, last := networktest.DrawState(t, ids), List{}
		for range rapid.IntRange(2, 6).Draw(t, "states") {
			in = networktest.DrawChange(t, in)
			for i, svc := range in.GetServices() {
				if rapid.IntRange(0, 3).Draw(t, "change of the names") > 0 {
					continue
				}
				svc = proto.CloneOf(svc)
				svc.Name = rapid.SampledFrom([]string{"", "a", "b", "s_a", "t_a"}).Draw(t, "name")
				svc.Memberships[0].Aliases = rapid.SliceOfN(rapid.SampledFrom([]string{"a", "A", "b", "tasks.a"}), 0, 3).Draw(t, "aliases")
				in.Services[i] = svc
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
			s, err := state.Parse(in, nil, false)
			if err != nil {
				t.Fatal(err)
			}
			want, _ := List{}.Update(s, path)
			next, changed := last.Update(s, path)
			if !reflect.DeepEqual(next.DNS, want.DNS) || !slices.EqualFunc(next.entries, want.entries, entry.equal) {
				t.Fatalf("after the change: %+v\nwant %+v", next, want)
			}
			if changed != !reflect.DeepEqual(last.DNS, want.DNS) {
				t.Fatalf("from %v\nto %v: the names have changed: %v", last.DNS, want.DNS, changed)
			}
			updates[changed]++
			last = next
		}
	})
	if updates[true] == 0 || updates[false] == 0 {
		t.Errorf("the names have changed, or not: %v", updates)
	}
}

package check

import (
	"fmt"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestFirstReasonWhyATaskDoesNotReachAnother(t *testing.T) {
	t.Parallel()
	s := networktest.NewSwarm("10.99.0.11", "10.99.0.12", "10.99.0.13")
	front, back, closed := s.Network("front", "10.0.1.0/24"), s.Network("back", "10.0.2.0/24"), s.Network("closed", "10.0.3.0/24")
	back.Internal, back.Ipv6, closed.Isolated = true, true, true
	web, api, idle := s.Service("web", front, "10.0.1.2"), s.Service("api", front, "10.0.1.3"), s.Service("idle", front, "10.0.1.4")
	db, lone := s.Service("db", back, "10.0.2.2"), s.Service("lone", closed, "")
	networktest.Publish(idle, networktest.TCP, 8080, 80)
	add := func(slot uint64, node uint32, svc *dispatchv1.NetworkService, n *dispatchv1.Network, address string) *dispatchv1.NetworkTask {
		x := s.Task(node, svc, n, address)
		x.Slot = slot
		return x
	}
	attached := map[id.ID]bool{}
	for _, x := range []*dispatchv1.NetworkTask{
		add(1, 1, web, front, "10.0.1.11"), add(1, 1, db, back, "10.0.2.11"), add(1, 1, lone, closed, "10.0.3.11"), add(2, 1, lone, closed, "10.0.3.12"),
	} {
		attached[networktest.TaskID(x)] = true
	}
	add(2, 1, web, front, "10.0.1.12").Ready = false // without a container
	six := s.Network("six", "10.0.4.0/24")
	six.Ipv6 = true
	site := s.Service("site", front, "")
	networktest.Publish(site, networktest.TCP, 8081, 80)
	published := add(1, 1, site, front, "10.0.1.31")
	published.Attachments = append(published.Attachments, networktest.Attachments(six, "10.0.4.31")...)
	attached[networktest.TaskID(published)] = true
	first := add(1, 2, api, front, "10.0.1.21")
	add(2, 3, api, front, "10.0.1.22").Ready = false
	add(3, 3, api, front, "10.0.1.23").Stopping = true
	add(4, 4, api, front, "10.0.1.24")
	s.Hosts[5] = "fd99::15"
	add(6, 5, api, front, "10.0.1.26")
	s.Floating = map[string][]uint32{"10.99.0.100": {2}, "fd99::100": {2}}
	for i, address := range []string{"10.0.3.21", "10.0.3.22", "10.0.3.23"} {
		x := add(1, 2, s.Service(fmt.Sprint("proxy", i), closed, ""), closed, address)
		x.HostPorts, x.Ready = []*modelv1.PublishedPort{{Published: uint32(440 + i), Target: 80}}, i != 1
		if i < 2 {
			networktest.Forward(x, "10.99.0.100", "fd99::100")
		} else {
			x.Node = 1
			networktest.Withhold(x, "10.99.0.100")
		}
	}
	parsed := networktest.Parse(t, s.StateOf(1))
	for _, test := range []struct{ from, to, want string }{
		{"web.1", "api", ""}, {"web", "api.1", ""}, {"web.1", "10.0.1.3", ""}, {"web.1", "10.0.1.21", ""}, {"web.1", networktest.TaskID(first).String(), ""},
		{"web.1", "192.0.2.1", ""}, {"web.1", "169.254.77.1", ""},
		{"web.1", "169.254.169.254", `cloud providers give credentials at this address, so containers reach at most a name server or a clock there: connect the service to a network with "--opt metadata=allow"`},
		{"web.2", "api", "web.2 is not running"},
		{"web.1", "api.2", "api.2 is not running"},
		{"web.1", "api.3", "api.3 is being stopped"},
		{"web.1", "api.4", "the managers do not know the address of node 4"},
		{"web.1", "api.5", "api.5 is not running"},
		{"web.1", "api.6", "node 5 (fd99::15) has no IPv4 address, and hosts exchange unencrypted packets only over IPv4"},
		{"web.1", "idle", "service idle has no running task"},
		{"web.1", "10.0.1.4", "service idle has no running task"},
		{"web.1", "db", "they share no network"},
		{"web.1", "db.1", "they share no network"},
		{"web.1", "10.0.2.11", "they share no network"},
		{"lone.1", "lone.2", "network closed is isolated"},
		{"web.1", "10.0.1.99", "no running task has this address of network front"},
		{"web.1", "other", `no network of this node has a service or running task "other"`},
		{"web.1", "8080", "8080 is neither a service nor a running task; the published port is :8080"},
		{"db.1", "192.0.2.1", "network back is internal"},
		{"db.1", "2001:db8::1", "network back is internal"},
		{"db.1", "fd79:3125:81da::a00:202", ""},
		{"db.1", "fd79:3125:81da::a00:263", "no running task has this address of network back"},
		{"web.1", "fd79:3125:81da::a00:103", "network front has no IPv6 addresses"},
		{"web.1", "2001:db8::1", "network front has no IPv6 addresses"},
		{"site.1", "2001:db8::1", "network front has no IPv6 addresses"}, // from which its published port answers
		{"site.1", "192.0.2.1", ""},
		{"db.1", "[fd79:3125:81da::a00:202]", ""},
		{"db.1", "fd79:3125:81da::a00:202%eth0", ""},
		{"db.1", "fe80::1%eth0", "this address is valid only on one link, and each container has a link of its own"},
		{"db.1", "::1", "at this address, a container reaches only itself"},
		{"db.1", "::", "this is not the address of one machine"},
		{"db.1", "ff02::1", "this is not the address of one machine"},
		{"site.1", "fd79:3125:81da::a01:1", "no network of this node has this address"},
		{"db.1", "fd79:3125:81da:a00:202", `"fd79:3125:81da:a00:202" is no IP address: want a service, a task or an address without a port, or a published port such as :8080`},
		{"web.1", "api:80", `"api:80" is no IP address: want a service, a task or an address without a port, or a published port such as :8080`},
		{"web.1", ":8080", "service idle has no running task"},
		{"web.1", ":8080/udp", "no service publishes port 8080/udp on this node"},
		{"web.1", "10.99.0.100:440", ""}, {"web.1", "10.99.0.100:8081", ""}, {"web.1", ":442", ""},
		{"web.1", ":440", "no service publishes port 440/tcp on this node"},
		{"web.1", "[fd99::100]:440", "network front has no IPv6 addresses"},
		{"web.1", "10.99.0.100:441", "service proxy1 has no running task"},
		{"web.1", "10.99.0.100:442", `this floating address does not serve port 442/tcp: see "ctl explain 10.99.0.100"`},
		{"web.1", "10.99.0.100:440/udp", `this floating address does not serve port 440/udp: see "ctl explain 10.99.0.100"`},
		{"web.1", ":80x", `":80x" is no port: want for example :8080 or :53/udp`},
	} {
		from, err := findLocal(parsed, test.from)
		if err != nil {
			t.Fatal(err)
		}
		d, got := findDestination(parsed, test.to)
		if got == "" {
			got = unreachable(parsed, from, attached, d)
		}
		if got != test.want {
			t.Errorf("%s to %s: %q; want %q", test.from, test.to, got, test.want)
		}
	}
	if _, err := findLocal(parsed, "api.1"); !errdefs.IsFailedPrecondition(err) || err.Error() != "api.1 runs on node 2 (10.99.0.12)" {
		t.Errorf("a task of another node: %v", err)
	}
	if _, err := findLocal(parsed, "other"); !errdefs.IsNotFound(err) {
		t.Errorf("an unknown task: %v", err)
	}
}

func TestOnlyFaultsOnTheWayAreAReason(t *testing.T) {
	t.Parallel()
	in, api := networktest.Example()
	s := networktest.Parse(t, in.StateOf(2))
	from, _ := findLocal(s, "api")
	all, _ := findDestination(s, "api")
	own, _ := findDestination(s, "10.0.1.12")
	third, _ := findDestination(s, "10.0.1.13")
	for _, test := range []struct {
		d    destination
		f    fault
		want string
		some bool
	}{
		{all, fault{text: "a"}, "a", false},
		{all, fault{text: "a", node: 3}, "a", true},
		{third, fault{text: "a", node: 3}, "a", false},
		{third, fault{text: "a", node: 1}, "", false},
		{third, fault{text: "a", node: otherNodes}, "a", false},
		{all, fault{text: "a", node: otherNodes}, "a", true},
		{own, fault{text: "a", node: otherNodes}, "", false},
		{third, fault{text: "a", address: s.Tasks.Get(networktest.TaskID(api[0])).Attachments[0].Address}, "", false},
		{third, fault{text: "a", address: s.Tasks.Get(from).Attachments[0].Address}, "a", false},
		{third, fault{text: "a", outside: true}, "", false},
		{destination{outside: true}, fault{text: "a", outside: true}, "a", false},
		{destination{outside: true}, fault{text: "a", outside: true, ipv6: true}, "", false},
		{all, fault{text: "a", ipv6: true}, "", false},
	} {
		if got, some := firstFault(s, from, test.d, []fault{test.f}); got != test.want || some != test.some {
			t.Errorf("%+v: %q, %t; want %q, %t", test.f, got, some, test.want, test.some)
		}
	}
}

func TestATaskReachesAServiceByItsAlias(t *testing.T) {
	t.Parallel()
	s, _ := networktest.Example()
	front := s.Networks[0]
	web := networktest.TaskID(s.Task(1, s.Service("shop_web", front, "10.0.1.40", "web"), front, "10.0.1.41"))
	s.Task(2, s.Service("shop_db", front, "10.0.1.42", "db"), front, "10.0.1.43")
	s.Service("blog_db", front, "10.0.1.44", "db", "archive")
	for to, want := range map[string]string{"db": "", "archive": "service blog_db has no running task"} {
		i, err := New(networktest.Parse(t, s.StateOf(1)), map[id.ID]bool{web: true}, &localv1.CheckNetworkRequest{From: "shop_web", To: to})
		if err != nil {
			t.Fatal(err)
		}
		if i.reason != want {
			t.Errorf("%s: got the reason %q, want %q", to, i.reason, want)
		}
	}
}

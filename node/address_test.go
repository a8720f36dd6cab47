package node

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/rpc"
)

type fakeAddresses map[string][]netip.Addr

func (a fakeAddresses) interfaces() (map[string][]netip.Addr, error) { return a, nil }

func TestChooseEndpoint(t *testing.T) {
	t.Parallel()
	one := fakeAddresses{"eth0": {netip.MustParseAddr("fd00::1"), netip.MustParseAddr("10.0.0.1")}}
	two := fakeAddresses{"eth0": one["eth0"], "eth1": {netip.MustParseAddr("192.168.0.7")}}
	for _, tt := range []struct {
		name              string
		from              fakeAddresses
		listen, advertise string
		want              endpoint
		fault             string
	}{
		{name: "a single address is chosen, IPv4 first", from: one,
			want: endpoint{"0.0.0.0:2377", "10.0.0.1:2377"}},
		{name: "an IPv6 address on another interface is ignored",
			from: fakeAddresses{"eth0": {netip.MustParseAddr("10.0.0.1")}, "tun0": {netip.MustParseAddr("fd00::1")}},
			want: endpoint{"0.0.0.0:2377", "10.0.0.1:2377"}},
		{name: "several addresses are refused", from: two, fault: "several addresses"},
		{name: "an interface name selects its address", from: two, advertise: "eth1",
			want: endpoint{"0.0.0.0:2377", "192.168.0.7:2377"}},
		{name: "an interface may have a port", from: two, advertise: "eth1:4000",
			want: endpoint{"0.0.0.0:2377", "192.168.0.7:4000"}},
		{name: "the advertised port defaults to the listen port", from: one, listen: "10.0.0.1:3000",
			want: endpoint{"10.0.0.1:3000", "10.0.0.1:3000"}},
		{name: "IPv6 addresses get brackets", from: two, advertise: "fd00::1",
			want: endpoint{"0.0.0.0:2377", "[fd00::1]:2377"}},
		{name: "a machine without addresses uses loopback", from: fakeAddresses{},
			want: endpoint{"0.0.0.0:2377", "127.0.0.1:2377"}},
		{name: "an unknown interface is refused", from: one, advertise: "eth9", fault: `advertise-addr "eth9"`},
		{name: "an unspecified address is not advertised", from: one, advertise: "0.0.0.0", fault: "unspecified"},
		{name: "a port out of range is refused", from: one, listen: "0.0.0.0:70000", fault: "70000"},
		{name: "port zero is refused", from: one, listen: "0.0.0.0:0", fault: "between 1 and 65535"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, err := chooseEndpoint(tt.from, tt.listen, tt.advertise)
			if tt.fault != "" {
				if err == nil || !strings.Contains(err.Error(), tt.fault) {
					t.Fatalf("chooseEndpoint = %v, %v; want an error with %q", got, err, tt.fault)
				}
				return
			}
			if err != nil || got != tt.want {
				t.Errorf("chooseEndpoint = %v, %v; want %v", got, err, tt.want)
			}
		})
	}
}

func TestAJoiningNodeAdvertisesAnIPv4AddressOfItsConnection(t *testing.T) {
	t.Parallel()
	from := fakeAddresses{
		"eth0": {netip.MustParseAddr("fd00::1"), netip.MustParseAddr("10.0.0.1")}, "eth1": {netip.MustParseAddr("fd01::1")},
		"eth2": {netip.MustParseAddr("192.168.0.7")},
	}
	for _, tt := range []struct {
		name, listen, local, want string
	}{
		{"it has connected over IPv4", "", "192.168.0.7", "192.168.0.7:2377"},
		{"it has connected over IPv6", "", "fd00::1", "10.0.0.1:2377"},
		{"its port is kept", "0.0.0.0:4000", "fd00::1", "10.0.0.1:4000"},
		{"the manager's address is link-local", "", "fe80::1%eth0", "10.0.0.1:2377"},
		{"its interface has no IPv4 address", "", "fd01::1", "[fd01::1]:2377"},
		{"it listens only over IPv6", "[fd00::1]:2377", "fd00::1", "[fd00::1]:2377"},
		{"it listens at all addresses", "[::]:2377", "fd00::1", "10.0.0.1:2377"},
	} {
		if got, err := joinEndpoint(from, tt.listen, tt.local); err != nil || got.advertise != tt.want {
			t.Errorf("%s: it advertises %s, %v; want %s", tt.name, got.advertise, err, tt.want)
		}
	}
}

func TestANodeWithAnIPv6AddressAlsoHasAnIPv4AddressOfItsInterface(t *testing.T) {
	t.Parallel()
	from := fakeAddresses{
		"eth0": {netip.MustParseAddr("fd00::1"), netip.MustParseAddr("10.0.0.1")}, "eth1": {netip.MustParseAddr("fd01::1")},
		"docker0": {netip.MustParseAddr("172.17.0.1")},
	}
	for _, tt := range []struct{ name, advertise, via, want string }{
		{"of the same interface", "[fd00::1]:2377", "eth0", "10.0.0.1"},
		{"its interface lacks the advertised address now", "[fd00::9]:2377", "eth0", "10.0.0.1"},
		{"another interface has the only one", "[fd01::1]:2377", "eth1", "invalid IP"},
		{"the advertised address is not of this machine", "[2001:db8::7]:2377", "", "invalid IP"},
		{"it advertises an IPv4 address", "172.17.0.1:2377", "docker0", "invalid IP"},
		{"it advertises a name", "m1:2377", "eth0", "invalid IP"},
	} {
		if got := (endpoint{advertise: tt.advertise}).otherIPv4(from, tt.via); got.String() != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}

func TestTheOperatorChoosesThePathOfContainerPackets(t *testing.T) {
	t.Parallel()
	from := fakeAddresses{"eth0": {netip.MustParseAddr("10.0.0.1")}, "eth1": {netip.MustParseAddr("fd01::1"), netip.MustParseAddr("10.1.0.1")}, "eth2": {netip.MustParseAddr("fd02::1")}}
	for _, tt := range []struct {
		chosen, want string
		refused      bool
	}{
		{"", "invalid IP", false},
		{"10.1.0.1", "10.1.0.1", false},
		{"192.0.2.7", "192.0.2.7", false}, // behind NAT
		{"eth1", "10.1.0.1", false},
		{"eth2", "invalid IP", true},
		{"eth9", "invalid IP", true},
		{"fd01::1", "invalid IP", true},
		{"0.0.0.0", "invalid IP", true},
		{"127.0.0.1", "invalid IP", true},
		{"10.1.0.1:4789", "invalid IP", true},
	} {
		if got := dataAddress(from, keystore.Settings{Advertise: "10.0.0.1:2377", DataPath: tt.chosen}); got.String() != tt.want {
			t.Errorf("%q: %s, want %s", tt.chosen, got, tt.want)
		}
		err := checkDataPath(from, tt.chosen)
		if errdefs.IsInvalidArgument(err) != tt.refused || err != nil && !strings.Contains(rpc.HintOf(err), "10.1.0.1 on eth1") {
			t.Errorf("%q: %v with the hint %q; refused: want %v", tt.chosen, err, rpc.HintOf(err), tt.refused)
		}
	}
}

func TestAmbiguousAddressHint(t *testing.T) {
	t.Parallel()
	_, err := chooseEndpoint(fakeAddresses{
		"eth0": {netip.MustParseAddr("10.0.0.1")}, "eth1": {netip.MustParseAddr("192.168.0.7")},
	}, "", "")
	want := "choose one with --advertise-addr: 10.0.0.1 on eth0, 192.168.0.7 on eth1"
	if got := rpc.HintOf(err); got != want {
		t.Errorf("hint = %q, want %q", got, want)
	}
}

func TestCurrentEndpoint(t *testing.T) {
	t.Parallel()
	a := func(s ...string) (out []netip.Addr) {
		for _, s := range s {
			out = append(out, netip.MustParseAddr(s))
		}
		return out
	}
	was := endpoint{"0.0.0.0:2377", "10.0.0.1:2377"}
	for _, tt := range []struct {
		name  string
		from  fakeAddresses
		was   endpoint
		via   string
		want  endpoint
		fault string
	}{
		{name: "the address is unchanged", from: fakeAddresses{"eth0": a("10.0.0.1", "10.0.0.9")}, was: was, via: "eth0", want: was},
		{name: "it is on another interface now", from: fakeAddresses{"eth1": a("10.0.0.1")}, was: was, via: "eth0", want: was},
		{name: "its interface has another", from: fakeAddresses{"eth0": a("fd00::9", "10.0.0.9"), "eth1": a("10.1.0.1")}, was: was, via: "eth0",
			want: endpoint{"0.0.0.0:2377", "10.0.0.9:2377"}},
		{name: "the listen address changes too", from: fakeAddresses{"eth0": a("10.0.0.9")}, was: endpoint{"10.0.0.1:3000", "10.0.0.1:4000"}, via: "eth0",
			want: endpoint{"10.0.0.9:3000", "10.0.0.9:4000"}},
		{name: "its interface is gone, another one exists", from: fakeAddresses{"ens1": a("10.0.0.9")}, was: was, via: "eth0",
			want: was, fault: "address 10.0.0.1 of interface eth0"},
		{name: "its interface has no address yet", from: fakeAddresses{"eth0": nil, "eth1": a("203.0.113.9")}, was: endpoint{"10.0.0.1:2377", "10.0.0.1:2377"}, via: "eth0",
			want: endpoint{"10.0.0.1:2377", "10.0.0.1:2377"}, fault: "missing on this machine"},
		{name: "its interface has only IPv6 yet", from: fakeAddresses{"eth0": a("fd00::9")}, was: was, via: "eth0",
			want: was, fault: "missing on this machine"},
		{name: "no interface is up yet", from: fakeAddresses{}, was: was, via: "eth0", want: was, fault: "missing on this machine"},
		{name: "the address was never the machine's own", from: fakeAddresses{"eth0": a("10.0.0.9")}, was: was, want: was},
	} {
		got, err := currentEndpoint(tt.from, tt.was, tt.via)
		if got != tt.want || (err == nil) != (tt.fault == "") || err != nil && !strings.Contains(err.Error(), tt.fault) {
			t.Errorf("%s: moved = %v, %v; want %v, %q", tt.name, got, err, tt.want, tt.fault)
		}
	}
}

func TestLocalAddress(t *testing.T) {
	t.Parallel()
	from := fakeAddresses{"eth0": {netip.MustParseAddr("10.0.0.1")}}
	for _, tt := range []struct {
		name, want string
		at         endpoint
	}{
		{"the advertised address is translated", "127.0.0.1:2377", endpoint{"0.0.0.0:2377", "203.0.113.7:4000"}},
		{"the advertised IPv6 address is translated", "[::1]:2377", endpoint{"0.0.0.0:2377", "[2001:db8::7]:2377"}},
		{"it listens at one address only", "10.0.0.1:2377", endpoint{"10.0.0.1:2377", "203.0.113.7:2377"}},
		{"the advertised address is its own, the port is translated", "10.0.0.1:2377", endpoint{"0.0.0.0:2377", "10.0.0.1:4000"}},
	} {
		if got := tt.at.localAddress(from); got != tt.want {
			t.Errorf("%s: self of %v = %s, want %s", tt.name, tt.at, got, tt.want)
		}
	}
}

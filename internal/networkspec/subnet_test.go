package networkspec

import (
	"net/netip"
	"strings"
	"testing"

	"pgregory.net/rapid"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestASubnetIsNormalisedOrRefused(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"10.1.0.0/24":              "10.1.0.0/24",
		" 10.1.2.3/16\t":           "10.1.0.0/16",
		"192.168.7.200/29":         "192.168.7.200/29",
		"10.1.0.0":                 "error: want an address and a length, such as 10.1.0.0/24",
		"10.1.0.0/255.255.0.0":     "error: want an address and a length, such as 10.1.0.0/24",
		"":                         "error: want an address and a length, such as 10.1.0.0/24",
		"10.0.0.0/15":              "error: want a length from /16 to /29",
		"10.0.0.0/30":              "error: want a length from /16 to /29",
		"fd00::/64":                "error: want IPv4 addresses, from which the IPv6 ones follow: network create --ipv6",
		"::ffff:10.0.0.0/120":      "error: want IPv4 addresses, from which the IPv6 ones follow: network create --ipv6",
		"127.0.0.0/16":             "error: 127.0.0.0/8 is for loopback",
		"198.19.3.0/24":            "error: 198.18.0.0/15 is for the packets between hosts",
		"255.255.255.0/24":         "error: 224.0.0.0/3 is for multicast and reserved addresses",
		strings.Repeat("1", 10000): "error: want an address and a length, such as 10.1.0.0/24",
	} {
		p, err := ParseSubnet(text)
		got := p.String()
		if err != nil {
			got = "error: " + err.Error()
		}
		if got != want {
			t.Errorf("ParseSubnet(%.40q) = %s, want %s", text, got, want)
		}
	}
}

func TestNetworkSettingsAreCheckedTogether(t *testing.T) {
	t.Parallel()
	for _, good := range []*modelv1.NetworkSettings{
		nil,
		{AddressPools: []string{"10.20.0.0/16", "192.168.0.0/16"}, SubnetLength: 26, DataPathPort: 7789, DataPathMtu: 1280, Encryption: 2},
		{AddressPools: []string{"10.20.0.0/24"}},
	} {
		if err := CheckSettings(good); err != nil {
			t.Errorf("%v: %v, want no error", good, err)
		}
	}
	err := CheckSettings(&modelv1.NetworkSettings{
		Encryption: 9, DataPathPort: 80, DataPathMtu: 1279, SubnetLength: 24, AddressPools: []string{"10.0.0.0/8", "10.1.0.0/16", "172.16.0.0/25", "x"},
	})
	for _, want := range []string{
		"data path encryption: want on or off", "data path port 80: want 1024 to 49151", "data path MTU 1279: want 1280 to 65535", "address pools 10.0.0.0/8 and 10.1.0.0/16 overlap",
		"address pool 172.16.0.0/25: smaller than a subnet of length /24", `address pool "x": want`,
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want it to contain %q", err, want)
		}
	}
}

// TestPoolsGiveEverySubnetOnceBeforeTheyRepeat takes subnets from random pools, each after the
// one before.
func TestPoolsGiveEverySubnetOnceBeforeTheyRepeat(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		length := rapid.IntRange(MinSubnetLength, maxSubnetLength).Draw(t, "length")
		settings := &modelv1.NetworkSettings{SubnetLength: uint32(length)}
		for _, base := range []string{"10.0.0.0", "172.16.0.0", "192.168.0.0"}[:rapid.IntRange(1, 3).Draw(t, "pools")] {
			bits := rapid.IntRange(max(16, length-6), length).Draw(t, "bits")
			settings.AddressPools = append(settings.AddressPools, netip.PrefixFrom(netip.MustParseAddr(base), bits).String())
		}
		if err := CheckSettings(settings); err != nil {
			t.Fatal(err)
		}
		pools, used, last := PoolsOf(settings), map[netip.Prefix]bool{}, netip.Prefix{}
		free := func(p netip.Prefix) bool {
			for b := range Blocks(p) {
				if used[b] {
					return false
				}
			}
			return true
		}
		var all []netip.Prefix
		for {
			p, ok := pools.Next(last, free)
			if !ok {
				break
			}
			inPool := false
			for _, r := range pools.ranges {
				inPool = inPool || r.Contains(p.Addr()) && r.Bits() <= p.Bits()
			}
			if !inPool || p.Bits() != length || p != p.Masked() || len(all) > 0 && number(p.Addr()) < number(last.Addr()) {
				t.Fatalf("subnet %s after %s, want the next one of length /%d in %v", p, last, length, pools.ranges)
			}
			for b := range Blocks(p) {
				used[b] = true
			}
			all, last = append(all, p), p
		}
		if _, _, found := overlapping(all); found || len(all) == 0 {
			t.Fatalf("the pools %v gave %v, want subnets that do not overlap", pools.ranges, all)
		}
		if again, ok := pools.Next(last, func(netip.Prefix) bool { return true }); !ok || again != all[0] {
			t.Fatalf("after the last subnet came %s, want the first one, %s", again, all[0])
		}
	})
}

func TestAnyTextIsRefusedAsASubnetOrStaysAsItIs(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		text := rapid.OneOf(rapid.String(), rapid.StringMatching(`[0-9]{1,3}(\.[0-9]{1,3}){3}/[0-9]{1,2}`)).Draw(t, "text")
		p, err := ParseSubnet(text)
		if err != nil {
			return
		}
		if again, err := ParseSubnet(p.String()); err != nil || again != p {
			t.Fatalf("%q is accepted as %s, but this becomes %s, %v", text, p, again, err)
		}
		for b := range Blocks(p) {
			if !b.Overlaps(p) {
				t.Fatalf("subnet %s has the block %s, which is outside", p, b)
			}
		}
	})
}

func FuzzParseSubnet(f *testing.F) {
	f.Add(" 10.1.0.7/24")
	f.Fuzz(func(t *testing.T, text string) {
		if p, err := ParseSubnet(text); err == nil && (p != p.Masked() || !p.Addr().Is4() || p.Bits() < MinSubnetLength) {
			t.Errorf("%q is accepted as %s", text, p)
		}
	})
}

package images

import (
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestEachAddressHasItsReach(t *testing.T) {
	t.Parallel()
	own := func() ([]net.Addr, error) {
		return []net.Addr{&net.IPNet{IP: net.ParseIP("192.0.2.7"), Mask: net.CIDRMask(24, 32)}}, nil
	}
	for want, addresses := range map[reach][]string{
		reachOutside: {"192.0.2.8", "10.1.2.3", "2001:db8::1"},
		reachNode:    {"127.0.1.1", "::1", "0.0.0.0", "::", "::ffff:127.0.0.1", "192.0.2.7", "::ffff:192.0.2.7"},
		reachAll:     {"169.254.1.1", "fe80::1%eth0", metadataAddresses[0].WithZone("eth0").String()},
	} {
		for _, address := range addresses {
			if got := reachOf(netip.MustParseAddr(address), own); got != want {
				t.Errorf("%s: got reach %d, want %d", address, got, want)
			}
		}
	}
}

func TestOnlyAServerWithAPrivateAddressLeadsToServersWithoutVerifiedTLS(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		peer        string
		forTeam     bool
		limit, want reach
	}{
		{"192.0.2.8", false, reachAll, reachNone},
		{"2001:db8::1", false, reachAll, reachNone},
		{"192.0.2.8", false, reachOutside, reachNone}, // a private registry has led there
		{"10.1.2.3", false, reachNone, reachNone},     // a public registry has led there
		{"127.0.0.1", false, reachNone, reachNone},
		{"10.1.2.3", false, reachAll, reachOutside},
		{"fd00::1", true, reachAll, reachOutside},
		{"::ffff:100.64.0.1", false, reachAll, reachOutside},
		{"127.0.0.1", true, reachAll, reachOutside},
		{"127.0.0.1", false, reachOutside, reachOutside},
		{"127.0.0.1", false, reachAll, reachNode},
	} {
		d := &destinations{forTeam: tt.forTeam}
		if got := d.onward(netip.MustParseAddr(tt.peer), tt.limit, func() ([]net.Addr, error) { return nil, nil }); got != tt.want {
			t.Errorf("%+v: got reach %d", tt, got)
		}
	}
}

func TestOnlyVerifiedTLSReplacesTheCheckOfTheAddress(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	for _, skipVerify := range []bool{false, true} {
		base := server.Client().Transport.(*http.Transport).Clone()
		base.DialContext, base.TLSClientConfig.InsecureSkipVerify = (&net.Dialer{}).DialContext, skipVerify
		d := &destinations{}
		d.allow(&url.URL{Scheme: "http", Host: server.Listener.Addr().String()}, reachAll) // another scheme is another server
		resp, err := (&http.Client{Transport: d.screen(base)}).Get(server.URL)
		if err == nil {
			resp.Body.Close()
		}
		if errors.As(err, new(screening)) != skipVerify || err != nil && !skipVerify {
			t.Errorf("with skip_verify %v: got %v", skipVerify, err)
		}
	}
}

func TestAPullAvoidsEachMetadataAddressThatTheRoutersRefuse(t *testing.T) {
	t.Parallel()
	for _, file := range []string{"router.nft", "router_ipv6.nft"} {
		rules, err := os.ReadFile("../../network/plan/" + file)
		if err != nil {
			t.Fatal(err)
		}
		checked := 0
		for _, rule := range regexp.MustCompile(`.* counter name metadata `).FindAllString(string(rules), -1) {
			for word := range strings.FieldsSeq(rule) {
				if a, err := netip.ParseAddr(strings.TrimSuffix(word, ",")); err == nil {
					checked++
					if reachOf(a, func() ([]net.Addr, error) { return nil, nil }) != reachAll {
						t.Errorf("%s refuses %s, but a registry can lead there", file, a)
					}
				}
			}
		}
		if checked == 0 {
			t.Errorf("%s has no rule for a metadata address", file)
		}
	}
}

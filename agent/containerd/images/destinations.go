package images

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/auth"
)

// A reach is a class of addresses. A server that may have an address of one class may also have those of the lower ones.
type reach uint8

const (
	// reachNone has no address. Such a server needs HTTPS with a verified certificate.
	reachNone reach = iota
	// reachOutside has the addresses of other machines.
	reachOutside
	// reachNode has the loopback addresses and those of the node's interfaces.
	reachNode
	// reachAll has the addresses at which clouds serve the credentials of a machine.
	reachAll
)

// metadataAddresses are those that are not link-local. The routers refuse them for containers, and a test compares the lists.
var metadataAddresses = []netip.Addr{
	netip.MustParseAddr("fd00:ec2::254"),      // AWS
	netip.MustParseAddr("fd00:ec2::23"),       // AWS, for the identities of pods
	netip.MustParseAddr("fd00:a9fe:a9fe::1"),  // Linode
	netip.MustParseAddr("fd00:42::42"),        // Scaleway
	netip.MustParseAddr("fd20:ce::254"),       // Google Cloud
	netip.MustParseAddr("fd00:c1::a9fe:a9fe"), // Oracle Cloud
	netip.MustParseAddr("168.63.129.16"),      // Azure
	netip.MustParseAddr("100.100.100.200"),    // Alibaba Cloud
}

// reachOf returns the class of an address. own returns the addresses of the node; if it fails, the class is the highest.
func reachOf(ip netip.Addr, own func() ([]net.Addr, error)) reach {
	ip = ip.Unmap().WithZone("")
	if ip.IsLoopback() || ip.IsUnspecified() {
		return reachNode
	}
	addresses, err := own()
	if err != nil || ip.IsLinkLocalUnicast() || slices.Contains(metadataAddresses, ip) {
		return reachAll
	}
	for _, a := range addresses {
		if subnet, ok := a.(*net.IPNet); ok && subnet.IP.Equal(ip.AsSlice()) {
			return reachNode
		}
	}
	return reachOutside
}

// sharedAddresses are those of carrier-grade NAT (RFC 6598). VPNs such as Tailscale use them as private ones.
var sharedAddresses = netip.MustParsePrefix("100.64.0.0/10")

// onward returns the reach of the servers that an answer names. The answer comes from the address peer of a server with the reach limit.
func (d *destinations) onward(peer netip.Addr, limit reach, own func() ([]net.Addr, error)) reach {
	peer = peer.Unmap()
	switch at := reachOf(peer, own); {
	case at == reachNode && !d.forTeam:
		return min(limit, reachNode)
	case at == reachNode || peer.IsPrivate() || sharedAddresses.Contains(peer):
		return min(limit, reachOutside)
	}
	return reachNone
}

// destinations limits where the redirects and token realms of one registry lead. The zero value is ready to use.
// See docs/dev/decisions/0068-a-registry-does-not-lead-into-the-node.md.
type destinations struct {
	// forTeam is true if a team has named the registry. It can be the team's own, behind a published port.
	forTeam bool

	mu sync.Mutex // guards reaches
	// reaches has the servers, by their origin, that may be more than reachNone.
	reaches map[string]reach
}

// originOf returns the scheme and the host of a URL, without a default port.
func originOf(u *url.URL) string {
	defaultPort := map[string]string{"http": ":80", "https": ":443"}[u.Scheme]
	return u.Scheme + "://" + strings.TrimSuffix(strings.ToLower(u.Host), defaultPort)
}

func (d *destinations) allow(server *url.URL, r reach) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.reaches == nil {
		d.reaches = map[string]reach{}
	}
	d.reaches[originOf(server)] = max(d.reaches[originOf(server)], r)
}

func (d *destinations) allowed(server *url.URL) reach {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.reaches[originOf(server)]
}

// allowHosts allows any address for the registry and for the hosts in its hosts.toml.
func (d *destinations) allowHosts(hosts docker.RegistryHosts) docker.RegistryHosts {
	return func(registry string) ([]docker.RegistryHost, error) {
		found, err := hosts(registry)
		for _, h := range found {
			d.allow(&url.URL{Scheme: h.Scheme, Host: h.Host}, reachAll)
			if _, bare := h.Client.Transport.(noRetryTransport); !bare { // containerd has added its fallback to HTTP
				d.allow(&url.URL{Scheme: "http", Host: h.Host}, reachAll)
			}
		}
		return found, err
	}
}

// allowNamedBy gives a reach to the redirect and the token realms of an answer.
func (d *destinations) allowNamedBy(resp *http.Response, r reach) {
	if target, err := resp.Location(); err == nil {
		d.allow(target, r)
	}
	for _, challenge := range auth.ParseAuthHeader(resp.Header) {
		if realm, err := url.Parse(challenge.Parameters["realm"]); err == nil {
			d.allow(realm, r)
		}
	}
}

// A screening is the limit for the address of one server. It is also the error if the server has another address.
type screening struct {
	origin string
	limit  reach
}

func (s screening) Error() string {
	if s.limit == reachNone {
		return fmt.Sprintf("leads to %.200s, but a public registry may lead only to HTTPS with a verified certificate", s.origin)
	}
	return fmt.Sprintf("leads to %.200s, which is on this node or a metadata service", s.origin)
}

func (s screening) check(ip netip.Addr) error {
	if reachOf(ip, net.InterfaceAddrs) > s.limit {
		return s
	}
	return nil
}

// control checks an address after the name is resolved and before the connection begins.
func (s screening) control(_, address string, _ syscall.RawConn) error {
	peer, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	return s.check(peer.Addr())
}

// screeningKey is the context key of a screening.
type screeningKey struct{}

// screen changes the dialer of t, and returns a transport that applies the limits of d.
func (d *destinations) screen(t *http.Transport) http.RoundTripper {
	dial := t.DialContext
	t.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		if s, screened := ctx.Value(screeningKey{}).(screening); screened {
			return (&net.Dialer{Control: s.control}).DialContext(ctx, network, address)
		}
		return dial(ctx, network, address)
	}
	return screenedTransport{t, d}
}

type screenedTransport struct {
	base *http.Transport
	*destinations
}

func (t screenedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	s, ctx := screening{originOf(req.URL), t.allowed(req.URL)}, req.Context()
	verified, proxied := t.verifies(req), t.usesProxy(req)
	switch ip, err := netip.ParseAddr(req.URL.Hostname()); {
	case s.limit == reachAll || verified:
	case s.limit == reachNone:
		return nil, s
	case !proxied:
		ctx = context.WithValue(ctx, screeningKey{}, s)
	case err == nil && s.check(ip) != nil: // only the proxy resolves names
		return nil, s
	}
	var peer *net.TCPAddr
	resp, err := t.base.RoundTrip(req.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(info httptrace.GotConnInfo) { peer, _ = info.Conn.RemoteAddr().(*net.TCPAddr) },
	})))
	if err != nil || resp.StatusCode < http.StatusMultipleChoices {
		return resp, err
	}
	if !proxied { // the address of a proxy does not tell where the server is
		t.allowNamedBy(resp, t.onward(peer.AddrPort().Addr(), s.limit, net.InterfaceAddrs))
	}
	// Users read the text of an error, so only the registry and a verified service for tokens may provide it.
	knownForTokens := req.Response == nil && verified
	if s.limit != reachAll && !knownForTokens {
		_ = resp.Body.Close() // nothing was read
		resp.Body, resp.ContentLength = http.NoBody, 0
	}
	return resp, nil
}

// verifies reports whether the server gets the request only with a valid certificate for its name.
func (t screenedTransport) verifies(req *http.Request) bool {
	return req.URL.Scheme == "https" && (t.base.TLSClientConfig == nil || !t.base.TLSClientConfig.InsecureSkipVerify)
}

func (t screenedTransport) usesProxy(req *http.Request) bool {
	if t.base.Proxy == nil {
		return false
	}
	proxy, _ := t.base.Proxy(req) // the transport returns the error
	return proxy != nil
}

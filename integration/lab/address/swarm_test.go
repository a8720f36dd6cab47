//go:build lab

package address

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

const (
	// The laptop is no node.
	manager, worker, spare, laptop = "dev01", "dev02", "dev03", "laptop"

	webPort = 8080
	create  = "ctl service create -q --update-monitor 1s --stop-grace-period 1s "
	// server is the end of a command that creates a web server. Its page is the name of its node.
	server = `--env 'NODE={{.Node.Hostname}}' alpine sh -c 'echo $NODE >/tmp/index.html; exec httpd -f -p "[::]:80" -h /tmp'`
	// waitLimit is below the minute after which the address of a stopped daemon expires, so that an expiry cannot pass for a handover.
	waitLimit, expiryLimit = 30 * time.Second, 2 * time.Minute
)

var nodes = []string{manager, worker, spare}

// A swarm is a manager and two workers on a LAN with IPv4 and IPv6.
type swarm struct {
	*fixture.Stage
	addresses [2]netip.Addr // one of each family; the methods check both
}

// newEmptySwarm returns a swarm without services and floating addresses.
func newEmptySwarm(t *testing.T) *swarm {
	t.Helper()
	s := &swarm{Stage: fixture.NewHostsWithoutPower(t, manager, worker, spare, laptop)}
	s.addresses = s.Lab.SpareAddresses(0)
	for name := range s.Hosts {
		s.powerOn(name)
	}
	s.Must(manager, "ctl swarm init --advertise-addr "+s.Hosts[manager].Address().String())
	token := strings.TrimSpace(s.Must(manager, "ctl swarm join-token -q worker"))
	for _, name := range nodes[1:] {
		s.Must(name, "ctl swarm join --token "+token+" "+manager+":2377")
	}
	return s
}

// newSwarm returns a swarm with a web server on each node, and both addresses at the holder. All nodes are candidates.
func newSwarm(t *testing.T, holder string) *swarm {
	t.Helper()
	s := newEmptySwarm(t)
	s.Must(manager, "ctl network create --ipv6 shop")
	s.Must(manager, create+"--name web --mode global --network shop --publish 8080:80 "+server)
	s.setCandidates(holder)
	for _, a := range s.addresses {
		s.Must(manager, fmt.Sprintf("ctl swarm update --address-add address=%s,constraint=node.labels.edge==true", a))
	}
	s.moveTo(holder)
	return s
}

func (s *swarm) powerOn(host string) {
	s.Helper()
	s.check(s.Hosts[host].Boot(s.Ctx))
	s.check(s.Hosts[host].AddIPv6(s.Ctx))
	if host != laptop {
		s.startDaemon(host)
	}
}

func (s *swarm) startDaemon(host string) {
	s.Helper()
	s.check(s.Hosts[host].StartDaemon(s.Ctx))
	s.Until(host, "ctl info", "Swarm: ")
}

// step runs a subtest.
func (s *swarm) step(name string, f func(*swarm)) {
	s.Subtest(name, func(t *testing.T) { f(&swarm{s.In(t), s.addresses}) })
}

func (s *swarm) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// A condition returns nil if it is true of an address.
type condition func(netip.Addr) error

// now checks a condition once.
func (s *swarm) now(c condition) {
	s.Helper()
	s.check(errors.Join(c(s.addresses[0]), c(s.addresses[1])))
}

func (s *swarm) await(c condition) {
	s.Helper()
	s.awaitWithin(waitLimit, c)
}

func (s *swarm) awaitWithin(limit time.Duration, c condition) {
	s.Helper()
	s.check(cluster.Until(s.Ctx, limit, func(context.Context) error { return errors.Join(c(s.addresses[0]), c(s.addresses[1])) }))
}

func (s *swarm) setCandidates(names ...string) {
	s.Helper()
	for _, name := range nodes {
		s.Must(manager, fmt.Sprintf("ctl node update --label-add edge=%t %s", slices.Contains(names, name), name))
	}
}

// moveTo moves the addresses by their constraint, and then makes all nodes candidates.
func (s *swarm) moveTo(holder string) {
	s.Helper()
	s.setCandidates(holder)
	s.await(s.heldBy(holder))
	s.setCandidates(nodes...)
	s.await(s.listedAt(holder))
	s.await(s.servedBy(nodes...))
}

func (s *swarm) namespace(host string) string { return s.Hosts[host].MachinePath("/proc/1/ns/net") }

// holders returns the nodes with power that have the address on their link, as /32 or /128.
func (s *swarm) holders(a netip.Addr) (all []string) {
	s.Helper()
	for _, name := range nodes {
		if !s.Hosts[name].Up() {
			continue
		}
		r, err := s.Hosts[name].Exec(s.Ctx, "ip", "-o", "address", "show", "dev", "eth0")
		s.check(err)
		if strings.Contains(r.Stdout, fmt.Sprintf(" %s/%d ", a, a.BitLen())) {
			all = append(all, name)
		}
	}
	return all
}

// heldBy is true if exactly these nodes have the address.
func (s *swarm) heldBy(want ...string) condition {
	return func(a netip.Addr) error {
		if got := s.holders(a); !slices.Equal(got, want) {
			return fmt.Errorf("the holders of %s are %v, want %v", a, got, want)
		}
		return nil
	}
}

func (s *swarm) heldByOneOf(want ...string) condition {
	return func(a netip.Addr) error {
		if got := s.holders(a); len(got) != 1 || !slices.Contains(want, got[0]) {
			return fmt.Errorf("the holders of %s are %v, want one of %v", a, got, want)
		}
		return nil
	}
}

// listedAt is true if "ctl node ls" shows the address at exactly these nodes.
func (s *swarm) listedAt(want ...string) condition {
	return func(a netip.Addr) error {
		r, err := s.Hosts[manager].Shell(s.Ctx, "ctl node ls --format '{{.Hostname}} {{.FloatingAddresses}}' | grep -wF "+a.String()+" | cut -d ' ' -f 1")
		if got := strings.Fields(r.Stdout); !slices.Equal(got, want) || r.Stderr != "" {
			return fmt.Errorf("ctl node ls shows %s at %v, want %v; %s", a, got, want, r.Stderr)
		}
		return err
	}
}

// servedBy is true if a series of requests from the laptop all succeed, and reach the tasks on exactly these nodes.
func (s *swarm) servedBy(want ...string) condition {
	return func(a netip.Addr) error {
		got := make([]string, 50) // a random choice misses one of three tasks once in 200 million series
		for i := range got {
			var err error
			if got[i], err = s.get(s.namespace(laptop), a); err != nil {
				return err
			}
		}
		slices.Sort(got)
		if got = slices.Compact(got); !slices.Equal(got, want) {
			return fmt.Errorf("the tasks on %v answer at %s, want %v", got, a, want)
		}
		return nil
	}
}

// answersIn is true if one request from a network namespace succeeds.
func (s *swarm) answersIn(namespace string) condition {
	return func(a netip.Addr) error {
		_, err := s.get(namespace, a)
		return err
	}
}

const requestLimit = 5 * time.Second

func (s *swarm) dial(namespace string, a netip.Addr, port uint16) (c net.Conn, err error) {
	err = lab.Within(namespace, func() error {
		c, err = (&net.Dialer{Timeout: requestLimit}).DialContext(s.Ctx, "tcp", netip.AddrPortFrom(a, port).String())
		return err
	})
	return c, err
}

func (s *swarm) get(namespace string, a netip.Addr) (node string, err error) {
	c, err := s.dial(namespace, a, webPort)
	if err != nil {
		return "", err
	}
	return request(c)
}

// request returns the page of the web server, and closes the connection.
func request(c net.Conn) (string, error) {
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(requestLimit)) // fails only after Close
	if _, err := io.WriteString(c, "GET / HTTP/1.0\r\n\r\n"); err != nil {
		return "", err
	}
	answer, err := io.ReadAll(c)
	_, page, found := strings.Cut(string(answer), "\r\n\r\n")
	if err == nil && !found {
		err = fmt.Errorf("%s answers %q, want a page", c.RemoteAddr(), answer)
	}
	return strings.TrimSpace(page), err
}

// forEach runs a command for each address, which is in the variable a.
func (s *swarm) forEach(host, line string) {
	s.Helper()
	for _, a := range s.addresses {
		s.Must(host, fmt.Sprintf("a=%s; %s", a, line))
	}
}

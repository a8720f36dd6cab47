package check

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/network/networktest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestOtherNodesAreProbedOnlyAtTCPPortsForAllClientsWithAReadyTask(t *testing.T) {
	t.Parallel()
	s := networktest.NewSwarm("10.99.0.11", "10.99.0.12")
	web := s.Network("web", "10.0.1.0/24")
	api, starting := s.Service("api", web, ""), s.Service("starting", web, "")
	networktest.Publish(api, networktest.TCP, 8080, 80)
	networktest.Publish(api, networktest.UDP, 53, 53)
	networktest.Publish(starting, networktest.TCP, 81, 80)
	api.LimitedPorts = []*modelv1.PublishedPort{{Protocol: networktest.TCP, Published: 5432, Target: 5432, From: []string{"192.0.2.0/24"}}}
	s.Task(2, api, web, "10.0.1.11")
	s.Task(2, starting, web, "10.0.1.12").Ready = false
	if got, want := openPorts(networktest.Parse(t, s.StateOf(1))), []uint16{8080}; !slices.Equal(got, want) {
		t.Errorf("ports %v; want %v", got, want)
	}
}

func TestTheProgramBehindAPortDoesNotSeeAProbe(t *testing.T) {
	host := networktest.NewLAN(t).ConnectHost(1)
	at := netip.MustParseAddrPort("10.99.0.11:80")
	var l *net.TCPListener
	must(t, host.Do(func() (err error) {
		l, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at))
		return err
	}))
	defer l.Close()
	networktest.Eventually(t, func() error { // the kernel completes the handshake if the probe gets no CPU for 200 ms
		must(t, connect(networktest.Path(host), at, pings))
		must(t, l.SetDeadline(time.Now().Add(300*time.Millisecond)))
		c, err := l.Accept()
		if err == nil {
			return errors.Join(errors.New("the program has accepted a connection"), c.Close())
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		return nil
	})
}

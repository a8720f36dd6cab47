package hostcheck

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/hostfirewall"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/hostreport"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestClosedPortsAreOneResultForEachFirewall(t *testing.T) {
	t.Parallel()
	closed := func(firewall string, number uint16, fix string) hostfirewall.Closed {
		return hostfirewall.Closed{Port: hostfirewall.Port{Protocol: "tcp", Number: number}, Firewall: firewall, Fix: fix}
	}
	got := publishedPortResults(errors.New("no dup"), []hostfirewall.Closed{closed("ufw", 80, "a"), closed("nftables", 80, "b"), closed("ufw", 81, ""), closed("ufw", 82, "c")})
	want := limited("some published ports", "the input rules of ufw admit nobody to 80/tcp, 81/tcp, 82/tcp", "a && c")
	if len(got) != 3 || got[0].Status != hostreport.Broken || got[2] != want {
		t.Errorf("got %+v; want the kernel, nftables and %+v", got, want)
	}
}

func TestANodeAnswersAboutListenersAndClosedPorts(t *testing.T) {
	host := networktest.NewLAN(t).ConnectHost(1)
	loopback := []string{"127.0.0.1"}
	ports := []*modelv1.PublishedPort{
		{Published: 22}, {Published: 22, Protocol: networktest.UDP}, {Published: 53}, {Published: 80, From: loopback}, {Published: 81, From: loopback}, {Published: 81},
	}
	var resp *dispatchv1.CheckPortsResponse
	err := host.Do(func() (err error) {
		for _, address := range []string{":22", "127.0.0.53:53", "127.0.0.1:80", "10.99.0.11:81"} {
			l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address)
			if err != nil {
				return err
			}
			defer l.Close()
		}
		if err := networktest.Nft(t.Context(), "table inet filter { chain input { type filter hook input priority 0; policy drop; tcp dport 23-100 ip saddr 192.0.2.1 accept; }; }"); err != nil {
			return err
		}
		resp, err = CheckPorts(t.Context(), &dispatchv1.CheckPortsRequest{Listened: ports, Closed: ports})
		return err
	})
	listened, closed := make([]bool, len(ports)), ""
	for _, l := range resp.GetListeners() {
		listened[l.GetPort()] = strings.HasSuffix(l.GetProcess(), fmt.Sprintf("(%d)", os.Getpid()))
	}
	for _, c := range resp.GetClosed() {
		closed += fmt.Sprint(c.GetPort(), " ", c.GetFirewall(), " ", c.GetUsualCommand(), "; ")
	}
	if got, want := fmt.Sprint(listened, " ", closed), "[true false false true false true] 0 nftables true; 1 nftables true; "; err != nil || got != want {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}

package virtualtime

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestManagerWaitsForItsMissingAddress(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.host("one")
		m.init(nil)
		m.shutdown()
		c.net.moveAddress(m.addr, netip.MustParseAddr("203.0.113.9"))
		m.start()
		waits := func() bool {
			i := m.info()
			return strings.Contains(i.GetError(), "the address is missing on this machine") && i.GetAddress() == m.addr
		}
		c.until(5*time.Second, "waiting for the address", waits)
		c.throughout(time.Minute, "waiting for the address", waits)
		c.net.moveAddress(m.addr, netip.Addr{})
		c.until(15*time.Second, "the manager leading again", func() bool {
			i := m.info()
			return i.GetLeader() && i.GetError() == "" && m.state(m) == ready
		})
	})
}

func TestManagerBehindNATIsReady(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.host("one")
		ctx, stop := c.within(10 * time.Second)
		defer stop()
		const life = 10 * time.Minute
		spec := &modelv1.ClusterSpec{CertExpiry: int64(life), ManagerCertExpiry: int64(life)}
		resp, err := m.local().Init(ctx, &localv1.InitRequest{AdvertiseAddr: "203.0.113.7", ListenAddr: m.addr, Spec: spec})
		if err != nil {
			t.Fatal(err)
		}
		m.id = mustID(t, resp.GetNode())
		c.until(5*time.Second, "ready", func() bool { return m.state(m) == ready })
		c.throughout(30*time.Second, "ready", func() bool { return m.state(m) == ready })
		until := m.info().GetCertNotAfter()
		c.until(life, "the certificate renewed", func() bool { return m.info().GetCertNotAfter() > until })
	})
}

package virtualtime

import (
	"bytes"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue/cfssltest"
	"github.com/skep-project/skep/manager/audit"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// cfssl runs the real cfssl server of a root on its own simulated machine.
func (c *cluster) cfssl(root cfssltest.Root, host string) *cfssltest.Server {
	c.t.Helper()
	return c.serve(root, host, root.Handler(c.t, shortLives))
}

func (c *cluster) serve(root cfssltest.Root, host string, h http.Handler) *cfssltest.Server {
	c.t.Helper()
	l, err := c.net.stack(host).listen(host + ":8888")
	if err != nil {
		c.t.Fatal(err)
	}
	return root.Serve(c.t, l, h)
}

// shortLives changes cfssl's configuration so that workers renew every few minutes.
func shortLives(config string) string { return strings.ReplaceAll(config, "2160h", "30m") }

// keyOf returns a root's key as PKCS#8, the form that ctl sends.
func keyOf(t *testing.T, r cfssltest.Root) []byte { return r.Secret(t).Reveal() }

// external returns the health of the external CAs, as a manager reports it.
func (h *host) external() map[string]*modelv1.ExternalHealth {
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	resp, err := h.control().GetCluster(ctx, &controlv1.GetClusterRequest{})
	if err != nil {
		return nil
	}
	out := make(map[string]*modelv1.ExternalHealth)
	for _, e := range resp.GetCluster().GetRoot().GetExternalHealth() {
		out[e.GetUrl()] = e
	}
	if len(resp.GetCluster().GetRoot().GetKey()) > 0 || slices.ContainsFunc(resp.GetCluster().GetRoot().GetExternal(), func(at *modelv1.ExternalCA) bool { return len(at.GetAuthKey()) > 0 }) {
		h.c.t.Error("GetCluster returned a key of the CA")
	}
	return out
}

func (h *host) mustRotate(req *controlv1.RotateRootRequest, all []*host) {
	h.c.t.Helper()
	root := req.GetCertificate()
	h.rotate(req)
	h.c.until(2*time.Minute, "the end of the rotation", func() bool {
		return h.rotated(modelv1.RootOutcome_ROOT_OUTCOME_DONE) && bytes.Equal(h.root().GetCertificates()[0], root)
	})
	time.Sleep(10 * time.Second)
	h.c.checkOnlyRoot(root, all...)
	h.ready(len(all))
}

// TestAnExternalCASigns rotates the swarm to an external CA, and keeps it running while
// that CA stops and returns. The swarm then rotates to another external CA, and back to a
// root of its own.
func TestAnExternalCASigns(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, &modelv1.ClusterSpec{CertExpiry: int64(30 * time.Minute)})
		all := append(slices.Clone(ms), c.workers(1, ms[0])...)
		ms[0].ready(4)
		w := ms[0].watchEveryNode("every", 4)
		root := cfssltest.NewRoot(t, "outside")
		one, two := c.cfssl(root, "10.0.1.1"), c.cfssl(root, "10.0.1.2")
		ms[1].mustRotate(&controlv1.RotateRootRequest{Certificate: root.DER, External: []*modelv1.ExternalCA{one.At, two.At}}, all)

		// The external CA signs for joining nodes. If the first server is gone, the
		// second one signs.
		all = append(all, c.worker("w2", ms[1]))
		one.Stop()
		all = append(all, c.worker("w3", ms[2]))
		c.until(time.Minute, "the first CA server reported as failing", func() bool { return ms[2].external()[one.At.GetUrl()].GetFailing() })
		if h := ms[0].external()[two.At.GetUrl()]; h.GetFailing() || h.GetAnsweredAt() == 0 {
			t.Errorf("the second CA server is %v, want it healthy", h)
		}

		// All servers are down. Joining nodes get an error, and the others run until
		// their certificates expire.
		two.Stop()
		late := c.host("late")
		token, err := ms[0].control().GetJoinToken(t.Context(), &controlv1.GetJoinTokenRequest{Role: modelv1.Role_ROLE_WORKER})
		if err != nil {
			t.Fatal(err)
		}
		join := &localv1.JoinRequest{Token: token.GetToken(), Remotes: []string{ms[0].addr}, AdvertiseAddr: late.addr, ListenAddr: late.addr}
		if _, err := late.local().Join(t.Context(), join); err == nil || !strings.Contains(err.Error(), two.At.GetUrl()) || !strings.Contains(err.Error(), "external CA") {
			t.Errorf("join without a CA server: %v, want the error of the external CA", err)
		}
		c.throughout(2*time.Minute, "all nodes ready", func() bool {
			return len(ms[0].nodes()) >= 6 && !slices.ContainsFunc(all, func(h *host) bool { return ms[0].state(h) == down })
		})

		// The servers return, and the join succeeds with the same key. Every node renews
		// before its first certificate expires.
		two = c.cfssl(root, "10.0.1.2")
		c.until(2*time.Minute, "the second CA server healthy again", func() bool { h := ms[0].external()[two.At.GetUrl()]; return h != nil && !h.GetFailing() })
		resp, err := late.local().Join(t.Context(), join)
		if err != nil {
			t.Fatalf("retry the join: %v", err)
		}
		late.id = mustID(t, resp.GetNode())
		all = append(all, late)
		time.Sleep(30 * time.Minute)
		ms[0].ready(7)
		c.checkOnlyRoot(root.DER, all...)
		if gaps := w.finish(); len(gaps) > 0 {
			t.Errorf("nodes were reported as unreachable: %v", gaps)
		}
		c.checkNodeRecords(ms[0], all[3:]...)

		// The audit trail continues, and its export verifies with the root certificate.
		if r, err := audit.Verify(bytes.NewReader(ms[1].exportAudit()), [][]byte{root.DER}); err != nil || len(r.Seal.Manager) == 0 {
			t.Errorf("verify the audit trail: %+v, %v", r, err)
		}
		ms[0].awaitAuditRecord("the failure of an external CA", func(r audit.Record) bool { return r.Did == "WatchExternalCA" })

		// Rotate to another external CA that the previous one has cross-signed, and back
		// to a root in the swarm.
		next := cfssltest.NewRoot(t, "other")
		three := c.cfssl(next, "10.0.1.3")
		if err := ms[0].refusesRotation(&controlv1.RotateRootRequest{Certificate: next.DER, External: []*modelv1.ExternalCA{three.At}}); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "--cross-cert") {
			t.Errorf("rotate without a cross certificate: %v, want invalid argument", err)
		}
		ms[0].mustRotate(&controlv1.RotateRootRequest{Certificate: next.DER, External: []*modelv1.ExternalCA{three.At}, Cross: root.Cross(t, next.DER)}, all)
		own := cfssltest.NewRoot(t, "own")
		ms[0].mustRotate(&controlv1.RotateRootRequest{Certificate: own.DER, Key: keyOf(t, own), Cross: next.Cross(t, own.DER)}, all)
		three.Stop()
		c.worker("w4", ms[0])
	})
}

// worker adds a worker that joins through a manager.
func (c *cluster) worker(name string, via *host) *host {
	c.t.Helper()
	h := c.host(name)
	h.join(via, asWorker)
	return h
}

// checkNodeRecords fails the test unless the node records match the nodes' certificates.
func (c *cluster) checkNodeRecords(at *host, nodes ...*host) {
	c.t.Helper()
	for _, h := range nodes {
		cred, _ := h.credential()
		r := at.nodes()[h.name].GetNode().GetCurrent()
		if !bytes.Equal(r.GetSerial(), cred.Leaf.SerialNumber.Bytes()) || r.GetNotAfter() != cred.Leaf.NotAfter.UnixNano() || r.GetGeneration() != cred.Identity.Generation {
			c.t.Errorf("%s has serial %x until %v; its record has %x until %v", h.name, cred.Leaf.SerialNumber.Bytes(), cred.Leaf.NotAfter, r.GetSerial(), time.Unix(0, r.GetNotAfter()))
		}
	}
}

// refusesRotation sends a rotation request that must fail, and returns the error.
func (h *host) refusesRotation(req *controlv1.RotateRootRequest) error {
	ctx, stop := h.c.within(30 * time.Second)
	defer stop()
	req.RequestId = requestID()
	_, err := h.control().RotateRoot(ctx, req)
	return err
}

// TestExternalCAIsTestedBeforeRotation checks that a CA whose test certificate
// is wrong is named in the error, and that no rotation begins.
func TestExternalCAIsTestedBeforeRotation(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		root := cfssltest.NewRoot(t, "outside")
		for host, tt := range map[string]struct {
			configure func(string) string
			want      string
		}{
			"10.0.1.1": {func(s string) string {
				return strings.ReplaceAll(s, `"signing", "client auth"], "expiry": "8h"`, `"signing", "server auth", "client auth"], "expiry": "8h"`)
			}, `only "client auth"`},
			"10.0.1.2": {func(s string) string { return strings.ReplaceAll(s, "168h", "169h") }, "168h0m0s was requested"},
			"10.0.1.3": {func(s string) string { return strings.ReplaceAll(s, cfssltest.KeyInConfig, strings.Repeat("0", 32)) }, "invalid token"},
			"10.0.1.4": {func(s string) string { return strings.ReplaceAll(s, "skep-worker", "other") }, "key usages than requested"},
		} {
			at := c.serve(root, host, root.Handler(t, tt.configure)).At
			err := m.refusesRotation(&controlv1.RotateRootRequest{Certificate: root.DER, External: []*modelv1.ExternalCA{at}})
			if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), tt.want) || !strings.Contains(err.Error(), at.GetUrl()) {
				t.Errorf("%s: %v, want %q", host, err, tt.want)
			}
		}
		if v := m.root(); v.GetRotation() != nil || bytes.Equal(v.GetCertificates()[0], root.DER) {
			t.Error("a rotation started, want none")
		}
	})
}

// TestInitWithExternalCA also checks that init fails if the external CA does
// not sign.
func TestInitWithExternalCA(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.host("m1")
		root, other := cfssltest.NewRoot(t, "outside"), cfssltest.NewRoot(t, "other")
		one := c.serve(root, "10.0.1.1", root.Handler(t, nil)).At
		q := &localv1.InitRequest{AdvertiseAddr: m.addr, ListenAddr: m.addr, Root: other.DER, External: []*modelv1.ExternalCA{one}}
		if _, err := m.local().Init(t.Context(), q); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), one.GetUrl()) {
			t.Errorf("init with another root: %v, want invalid argument", err)
		}
		q.Root = root.DER
		resp, err := m.local().Init(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}
		m.id = mustID(t, resp.GetNode())
		w := c.worker("w1", m)
		m.ready(2)
		c.checkOnlyRoot(root.DER, m, w)
		c.checkNodeRecords(m, m, w)
		c.until(time.Minute, "the external CA healthy", func() bool { h := m.external()[one.GetUrl()]; return h != nil && !h.GetFailing() })
	})
}

// TestRestoreWithExternalCA checks that the external CA signs the certificate
// of the first restored manager.
func TestRestoreWithExternalCA(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, &modelv1.ClusterSpec{CertExpiry: int64(30 * time.Minute)})[0]
		root := cfssltest.NewRoot(t, "outside")
		one := c.cfssl(root, "10.0.1.1")
		m.mustRotate(&controlv1.RotateRootRequest{Certificate: root.DER, External: []*modelv1.ExternalCA{one.At}}, []*host{m})
		// Within an hour, the manager signs a checkpoint of the trail with its own key.
		time.Sleep(70 * time.Minute)
		if r, err := audit.Verify(bytes.NewReader(m.exportAudit()), [][]byte{root.DER}); err != nil || r.Checkpoints == 0 {
			t.Errorf("verify the audit trail: %+v, %v", r, err)
		}
		data := m.mustBackup()
		m.kill()
		m.await()
		other := c.host("other")
		other.mustRestore(data, false)
		c.until(time.Minute, "the restored manager leading", func() bool { return other.root() != nil })
		c.checkOnlyRoot(root.DER, other)
		if cred, _ := other.credential(); !cred.SignedBy(ca.RootDigest(root.DER)) {
			t.Error("the restored manager has a certificate of another root")
		}
	})
}

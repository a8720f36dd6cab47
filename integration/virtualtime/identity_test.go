package virtualtime

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/audit"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

var trustDomain = spiffeid.RequireTrustDomainFromString("example.test")

// withCertificates returns the settings of a swarm whose services get certificates of a lifetime; 0 is the default.
func withCertificates(expiry time.Duration) *modelv1.ClusterSpec {
	return &modelv1.ClusterSpec{ServiceCerts: &modelv1.ServiceCertSettings{TrustDomain: trustDomain.Name(), Expiry: int64(expiry)}}
}

// A program is that of the one task of a service with an identity. It reads its files with go-spiffe.
type program struct {
	host *host
	name string
	dir  string
	// firstRoots are set if it has read the roots only at its start.
	firstRoots *x509bundle.Bundle
}

func (h *host) runWithIdentity(name string, worker *host, tokens ...*modelv1.IdentityToken) *program {
	h.c.t.Helper()
	tpl := template("app:1")
	tpl.Placement.Constraints, tpl.Identity = []string{"node.hostname == " + worker.name}, &modelv1.ServiceIdentity{Signal: "HUP", Tokens: tokens}
	h.createFrom(replicated(name, 1), tpl)
	h.c.until(5*time.Second, name+" running", func() bool { return len(h.tasks(name, isRunning)) == 1 })
	return &program{host: worker, name: name, dir: worker.containers.IdentityFiles(id.Of(h.tasks(name, isRunning)[0].GetTask().GetId()))}
}

func (p *program) load() (*x509svid.SVID, *x509bundle.Bundle) {
	p.host.c.t.Helper()
	synctest.Wait()
	svid, err := x509svid.Load(filepath.Join(p.dir, "tls.crt"), filepath.Join(p.dir, "tls.key"))
	roots, rootsErr := x509bundle.Load(trustDomain, filepath.Join(p.dir, "ca.crt"))
	if err := errors.Join(err, rootsErr); err != nil {
		p.host.c.t.Fatal(err)
	}
	if p.firstRoots != nil {
		return svid, p.firstRoots
	}
	return svid, roots
}

func (p *program) authorizer() tlsconfig.Authorizer {
	return tlsconfig.AuthorizeID(spiffeid.RequireFromPath(trustDomain, "/service/"+p.name))
}

// connect opens a connection with mutual TLS.
func (p *program) connect(server *program) error {
	p.host.c.t.Helper()
	own, roots := p.load()
	client := tlsconfig.MTLSClientConfig(own, roots, server.authorizer())
	own, roots = server.load()
	return handshake(client, tlsconfig.MTLSServerConfig(own, roots, p.authorizer()))
}

func handshake(client, server *tls.Config) error {
	a, b := net.Pipe()
	defer a.Close()
	served := make(chan error, 1)
	go func() {
		defer b.Close()
		_ = b.SetDeadline(time.Now().Add(time.Second)) // a pipe has no buffer for an alert
		served <- tls.Server(b, server).Handshake()
	}()
	_, err := tls.Client(a, client).Read(make([]byte, 1))
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return errors.Join(err, <-served)
}

// keepsConnecting connects a hundred times within d.
func (p *program) keepsConnecting(server *program, d time.Duration) {
	p.host.c.t.Helper()
	for began := time.Now(); time.Since(began) < d; time.Sleep(d / 100) {
		if err := p.connect(server); err != nil {
			p.host.c.t.Fatalf("after %v, %s cannot connect to %s: %v", time.Since(began), p.name, server.name, err)
		}
	}
}

func (h *host) certificateStates() (states []modelv1.CertificateState) {
	resp, _ := h.control().ListServiceCertificates(h.c.t.Context(), &controlv1.ListServiceCertificatesRequest{}) // none without a leader
	for _, v := range resp.GetCertificates() {
		states = append(states, v.GetCertificate().GetState())
	}
	return states
}

func (h *host) rotateServiceCA(now bool) {
	h.c.t.Helper()
	if _, err := h.control().RotateServiceCA(h.c.t.Context(), &controlv1.RotateServiceCARequest{RequestId: requestID(), Now: now}); err != nil {
		h.c.t.Fatal(err)
	}
}

func TestNoConnectionFailsIn23HoursWithoutManagers(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, withCertificates(0))[0]
		ws := c.workers(2, m)
		web, db := m.runWithIdentity("web", ws[0]), m.runWithIdentity("db", ws[1])
		web.keepsConnecting(db, 29*time.Minute) // the reserve is as old as it gets before a renewal can be due
		m.kill()
		c.net.isolate(m.addr, true)
		web.keepsConnecting(db, 40*time.Minute)
		ws[1].kill()
		ws[1].start()
		web.keepsConnecting(db, 23*time.Hour-40*time.Minute)
		c.net.isolate(m.addr, false)
		m.start()
		c.until(30*time.Second, "the tasks have left the reserve", func() bool {
			return slices.Equal(m.certificateStates(), slices.Repeat([]modelv1.CertificateState{modelv1.CertificateState_CERTIFICATE_STATE_VALID}, 2))
		})
		if err := web.connect(db); err != nil {
			t.Error(err)
		}
	})
}

func TestRenewalsWriteNoEntryAndSurviveRotationsAndLostManagers(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, withCertificates(time.Minute))
		ws := c.workers(2, ms[0])
		web, db := ms[0].runWithIdentity("web", ws[0]), ms[0].runWithIdentity("db", ws[1])
		_, web.firstRoots = web.load()
		web.keepsConnecting(db, 2*time.Minute) // until the first checkpoint of the audit trail
		index, began := ms[0].info().GetApplied(), time.Now()
		web.keepsConnecting(db, 3*time.Minute)
		if now, signed := ms[0].info().GetApplied(), len(c.log.since(began, "signed for a service")); now != index || signed < 12 {
			t.Errorf("%d signatures have written %d entries", signed, now-index)
		}
		ms[0].rotateServiceCA(false)
		ms[0].kill()
		web.keepsConnecting(db, 3*time.Minute)
		roots := ms[1].record().GetServiceCa().GetRoots()
		if svid, _ := db.load(); len(svid.Certificates) != 2 || len(roots) != 2 || len(roots[0].GetPrivateKey()) > 0 {
			t.Errorf("a chain of %d with %d roots: the next root does not sign, or the former key stays", len(svid.Certificates), len(roots))
		}
		if signals := ws[1].containers.Signals(ws[1].containers.Running()[0]); len(signals) < 10 {
			t.Errorf("the program has got the signals %v", signals)
		}
	})
}

func TestAStolenKeyEndsWithAnImmediateRotationAndWithItsCompromisedManager(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, withCertificates(0))
		ws := c.workers(2, ms[0])
		web, db := ms[0].runWithIdentity("web", ws[0]), ms[0].runWithIdentity("db", ws[1])
		for _, rotate := range []func(){func() { ms[0].rotateServiceCA(true) }, func() { ms[0].declareCompromised(ms[2], true) }} {
			stolen, _ := web.load()
			accepted := func() bool {
				_, roots := db.load()
				_, _, err := x509svid.Verify(stolen.Certificates, roots)
				return err == nil
			}
			rotate()
			c.until(time.Minute, "the stolen certificate refused", func() bool { return !accepted() })
			c.until(2*time.Second, "a connection", func() bool { return web.connect(db) == nil })
		}
		ms[0].awaitAuditRecord("the rotation", func(r audit.Record) bool { return r.Did == "RotateServiceCA" && r.Result == audit.Done })
	})
}

func TestTheCertificateOfAServiceOpensNoPortOfAManager(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, withCertificates(0))[0]
		ws := c.workers(2, m)
		svid, _ := m.runWithIdentity("web", ws[0]).load()
		config := &tls.Config{InsecureSkipVerify: true, GetClientCertificate: tlsconfig.GetClientCertificate(svid)} //nolint:gosec // the test is about the client
		cc, err := grpc.NewClient("passthrough:///"+m.port(), grpc.WithTransportCredentials(credentials.NewTLS(config)), grpc.WithContextDialer(c.net.stack("10.0.0.97").dial))
		if err != nil {
			t.Fatal(err)
		}
		defer cc.Close()
		req := &workloadv1.SignRequest{Task: ws[0].containers.Running()[0].Bytes(), Audience: []string{"vault"}}
		_, asUser := controlv1.NewControlClient(cc).ListNodes(t.Context(), &controlv1.ListNodesRequest{})
		_, asNode := workloadv1.NewWorkloadsClient(cc).Sign(t.Context(), req)
		_, byOther := workloadv1.NewWorkloadsClient(ws[1].thief().conn(m)).Sign(t.Context(), req)
		_, byOwner := workloadv1.NewWorkloadsClient(ws[0].thief().conn(m)).Sign(t.Context(), req)
		if asUser == nil || asNode == nil || !denied(byOther) || byOwner != nil {
			t.Errorf("the service as a user: %v; as a node: %v; another node: %v; its own node: %v", asUser, asNode, byOther, byOwner)
		}
	})
}

func TestATaskGetsNoCertificateWhileItsPredecessorRuns(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, withCertificates(0))[0]
		w := c.workers(1, m)[0]
		w.slowStop(8 * time.Second)
		first := m.runWithIdentity("db", w)
		ofFirst := len(c.log.since(time.Time{}, "signed for a service")) // they can have the same time as the update
		m.mustEdit("db", toImage("app:2"))
		began := time.Now()
		c.until(30*time.Second, "the successor running", func() bool {
			synctest.Wait()
			if all, _ := os.ReadDir(filepath.Join(first.dir, "../..")); len(all) > 1 {
				t.Fatalf("the tasks %v have certificates", all)
			}
			return slices.ContainsFunc(m.tasks("db", isRunning), func(v *taskView) bool { return strings.HasSuffix(v.GetImage(), "app:2") })
		})
		if signed := c.log.since(time.Time{}, "signed for a service")[ofFirst:]; len(signed) != 2 || signed[0].at.Sub(began) < 8*time.Second {
			t.Errorf("signatures %v, want the certificate and its reserve after the stop", signed)
		}
	})
}

func TestAServiceLogsInWithItsToken(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, withCertificates(0))[0]
		w := c.workers(1, m)[0]
		issuer, err := m.control().CreateIssuer(t.Context(), &controlv1.CreateIssuerRequest{RequestId: requestID(), Spec: &modelv1.IssuerSpec{Name: "services", Url: "https://example.test", Reusable: true}})
		if err == nil {
			rule := &modelv1.LoginRule{Claims: map[string]string{"sub": "spiffe://example.test/service/deploy"}, Role: asOperator}
			_, err = m.control().AddLoginRule(t.Context(), &controlv1.AddLoginRuleRequest{RequestId: requestID(), Ref: "services", Rule: rule})
		}
		if err != nil {
			t.Fatal(err)
		}
		wanted := &modelv1.IdentityToken{Name: "swarm", Audience: []string{issuer.GetIssuer().GetAudience()}}
		deploy, web := m.runWithIdentity("deploy", w, wanted), m.runWithIdentity("web", w, wanted)
		tokenOf := func(p *program) string { return string(mustRead(t, filepath.Join(p.dir, "tokens", "swarm"))) }
		login := func(token string) error {
			_, err := (&platform{c: c, address: issuer.GetAddress()}).exchange("10.0.0.99", token, newKey())
			return err
		}
		own, other := tokenOf(deploy), tokenOf(web)
		if accepted, refused := login(own), login(other); accepted != nil || !denied(refused) {
			t.Errorf("the service of the rule: %v; another one: %v", accepted, refused)
		}
		if m.rotateServiceCA(true); !denied(login(own)) {
			t.Error("a token is accepted after an immediate rotation")
		}
		logins := func() uint32 {
			shown, _ := m.control().GetIssuer(t.Context(), &controlv1.GetIssuerRequest{Ref: "services"})
			return shown.GetIssuer().GetLogins()
		}
		c.until(3*time.Second, "the end of the former login", func() bool { return logins() == 0 })
		c.until(3*time.Second, "the next token", func() bool { return tokenOf(deploy) != own })
		if err := login(tokenOf(deploy)); err != nil {
			t.Fatal(err)
		}
		c.throughout(5*time.Second, "the login with the next key", func() bool { return logins() == 1 })
	})
}

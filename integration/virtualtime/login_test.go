package virtualtime

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/ca/issue/cfssltest"
	ctl "github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/user"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/login/logintest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	asRotator = modelv1.UserRole_USER_ROLE_ROTATOR
	done      = modelv1.RootOutcome_ROOT_OUTCOME_DONE
)

// A platform is the issuer "ci" of a swarm, with one rule. Its jobs keep the address of its first day.
type platform struct {
	*logintest.Issuer
	c        *cluster
	address  *controlv1.LoginAddress
	audience string
	rule     []byte
}

func (h *host) addPlatform(role modelv1.UserRole) *platform {
	t := h.c.t
	t.Helper()
	l, err := h.c.net.stack("10.0.1.9").listen("10.0.1.9:443")
	if err != nil {
		t.Fatal(err)
	}
	issuer, stop := logintest.Start(l)
	h.c.repairs = append(h.c.repairs, stop) // a cleanup would run after the bubble has waited for the server
	created, err := h.control().CreateIssuer(t.Context(), &controlv1.CreateIssuerRequest{RequestId: requestID(), Spec: &modelv1.IssuerSpec{Name: "ci", Url: issuer.URL, Trust: issuer.Trust()}})
	if err != nil {
		t.Fatal(err)
	}
	rule, err := h.control().AddLoginRule(t.Context(), &controlv1.AddLoginRuleRequest{RequestId: requestID(), Ref: "ci", Rule: &modelv1.LoginRule{Claims: map[string]string{"sub": "job"}, Role: role}})
	if err != nil {
		t.Fatal(err)
	}
	return &platform{Issuer: issuer, c: h.c, address: created.GetAddress(), audience: created.GetIssuer().GetAudience(), rule: rule.GetId()}
}

func (p *platform) token() string { return p.Sign(logintest.Claims{"sub": "job", "aud": p.audience}) }

func newKey() *ecdsa.PrivateKey {
	key, _ := ca.NewKey() // it never fails
	return key
}

// exchange logs in from a host, at some managers or at all in the address.
func (p *platform) exchange(from, token string, key *ecdsa.PrivateKey, at ...string) (*contextstore.Context, error) {
	ctx, stop := p.c.within(30 * time.Second)
	defer stop()
	if len(at) == 0 {
		at = p.address.GetManagers()
	}
	swarm := client.Login{Pin: ca.Digest(p.address.GetPin()), Managers: at, Dial: p.c.net.stack(from).dial}
	issued, err := swarm.Exchange(ctx, sealed.NewSecret([]byte(token)), key)
	if err != nil {
		return nil, err
	}
	who, err := contextstore.New(issued, key, time.Now())
	if err == nil {
		who.Login = &contextstore.Login{Address: ctl.FormatLoginAddress(p.address)}
	}
	return who, err
}

func (p *platform) tryLogin() (*contextstore.Context, error) {
	return p.exchange("10.0.0.99", p.token(), newKey())
}

// login returns a job with a new login in its context.
func (p *platform) login() remoteJob {
	p.c.t.Helper()
	who, err := p.tryLogin()
	if err != nil {
		p.c.t.Fatalf("login: %v", err)
	}
	return p.c.jobWith(who)
}

func (j remoteJob) identity() ca.UserIdentity {
	who, err := j.store.Get(jobContext)
	if err != nil {
		j.c.t.Fatal(err)
	}
	return who.Credential.Identity
}

func renew(ctx context.Context, api *ctl.Conn) error {
	_, err := user.Renew(ctx, api, jobContext)
	return err
}

func (h *host) users() []*modelv1.User {
	resp, err := h.control().ListUsers(h.c.t.Context(), &controlv1.ListUsersRequest{})
	if err != nil {
		h.c.t.Fatal(err)
	}
	return resp.GetUsers()
}

func TestATokenGivesOneLogin(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		p := ms[0].addPlatform(asViewer)
		token, keys, errs := p.token(), []*ecdsa.PrivateKey{newKey(), newKey(), newKey()}, make([]error, 3)
		var all sync.WaitGroup
		for i, m := range ms {
			all.Go(func() { _, errs[i] = p.exchange(fmt.Sprint("10.0.0.9", i), token, keys[i], m.port()) })
		}
		all.Wait()
		if users := ms[0].users(); len(users) != 1 || strings.Count(errors.Join(errs...).Error(), "it was used before") != 2 {
			t.Fatalf("three callers with one token got %v, and there are %d users; want one login", errs, len(users))
		}
		if _, err := ms[0].control().RemoveUser(t.Context(), &controlv1.RemoveUserRequest{RequestId: requestID(), Ref: ms[0].users()[0].GetName()}); err != nil {
			t.Fatal(err)
		}
		ms[0].kill()
		for _, key := range keys {
			if _, err := p.exchange("10.0.0.99", token, key); err == nil || !strings.Contains(err.Error(), "it was used before") {
				t.Errorf("after the removal, under the next leader: got %v, want a refusal", err)
			}
		}
	})
}

func TestALoginSurvivesTheLossOfTheLeader(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		p := ms[0].addPlatform(asViewer)
		p.Override(http.NotFoundHandler()) // the next leader has the keys
		token, key := p.token(), newKey()
		lost, err := p.exchange("10.0.0.99", token, key)
		if err != nil {
			t.Fatal(err)
		}
		c.net.isolate(ms[0].addr, true)
		again, err := p.exchange("10.0.0.99", token, key, ms[1].port(), ms[0].port())
		if err != nil || again.Credential.Identity != lost.Credential.Identity {
			t.Fatalf("the retry gets another certificate, or %v", err)
		}
		if _, err := p.exchange("10.0.0.99", p.token(), newKey(), ms[0].port(), ms[2].port()); err != nil || len(ms[1].users()) != 2 {
			t.Errorf("a login past the lost leader: %v, with %d users; want 2", err, len(ms[1].users()))
		}
	})
}

func TestNoRenewalMovesTheEndOfALogin(t *testing.T) {
	for _, external := range []bool{false, true} {
		t.Run(fmt.Sprint("external CA ", external), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				m := c.managers(1, nil)[0]
				if root := cfssltest.NewRoot(t, "outside"); external {
					m.mustRotate(&controlv1.RotateRootRequest{Certificate: root.DER, External: []*modelv1.ExternalCA{c.cfssl(root, "10.0.1.1").At}}, []*host{m})
				}
				j, began := m.addPlatform(asViewer).login(), time.Now()
				for range 2 {
					time.Sleep(29 * time.Minute)
					if err := j.run(renew); err != nil {
						t.Fatal(err)
					}
				}
				if end := j.identity().NotAfter.Sub(began); !external && end > time.Hour {
					t.Errorf("the renewed certificate ends after %v, want an hour", end)
				}
				_, err := m.control().ReissueUser(t.Context(), &controlv1.ReissueUserRequest{RequestId: requestID(), Ref: j.identity().Name, Csr: must(ca.NewCSR(newKey()))})
				if !errdefs.IsFailedPrecondition(err) {
					t.Errorf("a certificate from an admin: got %v, want a refusal", err)
				}
				time.Sleep(time.Until(began.Add(time.Hour + time.Second)))
				if err := j.run(readRoot); !rpc.IsEndedLogin(err) {
					t.Errorf("after an hour: got %v, want an ended login", err)
				}
				c.until(3*time.Second, "the deletion of the record", func() bool { return len(m.users()) == 0 })
			})
		})
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestTheRemovalOfARuleEndsItsLoginsWithinASecond(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		p := ms[0].addPlatform(asViewer)
		cc := c.dialAsUser(ms[2], must(p.tryLogin()))
		defer cc.Close()
		watch := must(controlv1.NewControlClient(cc).WatchRoot(t.Context(), &controlv1.WatchRootRequest{}))
		must(watch.Recv())
		ms[0].checkBackup("a login")
		began := time.Now()
		must(ms[1].control().RemoveLoginRule(t.Context(), &controlv1.RemoveLoginRuleRequest{RequestId: requestID(), Ref: "ci", Rule: mustID(t, p.rule).String()}))
		if _, err := watch.Recv(); !rpc.IsEndedLogin(err) || time.Since(began) > time.Second {
			t.Errorf("the stream ended after %v with %v, want an ended login within a second", time.Since(began), err)
		}
		ms[0].checkBackup("the removal of a rule")
	})
}

// An impostor answers with the true chain of roots, which anyone can request.
type impostor struct {
	controlv1.UnimplementedControlServer
	chain  *controlv1.GetRootChainResponse
	tokens atomic.Int32
}

func (i *impostor) GetRootChain(context.Context, *controlv1.GetRootChainRequest) (*controlv1.GetRootChainResponse, error) {
	return i.chain, nil
}

func (i *impostor) Login(context.Context, *controlv1.LoginRequest) (*controlv1.LoginResponse, error) {
	i.tokens.Add(1)
	return nil, errors.New("thanks")
}

// serveAs answers at an address with the certificate of a host.
func (i *impostor) serveAs(h *host, address string) (stop func()) {
	cred, _ := h.credential()
	srv := grpc.NewServer(grpc.Creds(credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{*cred.TLS()}})))
	controlv1.RegisterControlServer(srv, i)
	var serving sync.WaitGroup
	l := must(h.c.net.stack(address).listen(address + ":2377"))
	serving.Go(func() { _ = srv.Serve(l) })
	return func() { srv.Stop(); serving.Wait() }
}

func TestAFalseManagerGetsNoToken(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		p, stranger := m.addPlatform(asViewer), c.host("stranger")
		stranger.init(nil)
		fake := &impostor{chain: must(m.control().GetRootChain(t.Context(), &controlv1.GetRootChainRequest{Pin: p.address.GetPin()}))}
		for i, tt := range []struct {
			holder *host
			want   error
		}{{c.workers(1, m)[0], client.ErrNotManager}, {stranger, client.ErrOtherRoot}} {
			address := fmt.Sprint("10.0.2.", i+1)
			stop := fake.serveAs(tt.holder, address)
			if _, err := p.exchange("10.0.0.99", p.token(), newKey(), address+":2377"); !errors.Is(err, tt.want) {
				t.Errorf("with the certificate of %s: got %v, want %v", tt.holder.name, err, tt.want)
			}
			if _, err := p.exchange("10.0.0.99", p.token(), newKey(), address+":2377", m.port()); err != nil {
				t.Errorf("with a true manager after it: %v", err)
			}
			stop()
		}
		if n := fake.tokens.Load(); n != 0 {
			t.Errorf("the impostor has received %d tokens", n)
		}
	})
}

func TestAnotherSwarmUnderTheSameRootGetsNoToken(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		prod, staging, root := c.managers(1, nil)[0], c.host("staging"), cfssltest.NewRoot(t, "company")
		staging.init(nil)
		staging.awaitReady([]*host{staging})
		at := c.cfssl(root, "10.0.1.1").At
		for _, m := range []*host{prod, staging} {
			m.mustRotate(&controlv1.RotateRootRequest{Certificate: root.DER, External: []*modelv1.ExternalCA{at}}, []*host{m})
		}
		p := prod.addPlatform(asViewer)
		fake := &impostor{chain: must(prod.control().GetRootChain(t.Context(), &controlv1.GetRootChainRequest{Pin: p.address.GetPin()}))}
		defer fake.serveAs(staging, "10.0.2.1")()
		for _, at := range []string{staging.port(), "10.0.2.1:2377"} {
			if _, err := p.exchange("10.0.0.99", p.token(), newKey(), at); !errors.Is(err, client.ErrOtherRoot) {
				t.Errorf("at %s: got %v, want %v", at, err, client.ErrOtherRoot)
			}
		}
	})
}

func TestLoginsDelayNoJoinUnderASlowExternalCA(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m, root := c.managers(1, nil)[0], cfssltest.NewRoot(t, "company")
		signer := root.Handler(t, nil)
		at := c.serve(root, "10.0.1.1", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(time.Second)
			signer.ServeHTTP(w, r)
		})).At
		m.mustRotate(&controlv1.RotateRootRequest{Certificate: root.DER, External: []*modelv1.ExternalCA{at}}, []*host{m})
		p := m.addPlatform(asViewer)
		token, key := p.token(), newKey()
		var all sync.WaitGroup
		defer all.Wait()
		for range 40 {
			all.Go(func() { _, _ = p.exchange("10.0.0.99", token, key) })
		}
		time.Sleep(500 * time.Millisecond)
		began := time.Now()
		if c.host("w1").join(m, asWorker); time.Since(began) > 3*time.Second {
			t.Errorf("the join took %v", time.Since(began))
		}
	})
}

func TestABadIssuerGetsAQuickRefusal(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		p := m.addPlatform(asViewer)
		p.ReplaceKey()
		for want, answer := range map[string]http.HandlerFunc{
			"no answer in time": func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
			"more than 256 KiB": func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 8<<20)) },
		} {
			p.Override(answer)
			var login sync.WaitGroup
			began := time.Now()
			login.Go(func() {
				if _, err := p.tryLogin(); err == nil || !strings.Contains(err.Error(), want) || time.Since(began) > 6*time.Second {
					t.Errorf("after %v: got %v, want %q", time.Since(began), err, want)
				}
			})
			time.Sleep(100 * time.Millisecond)
			if took, err := m.create(time.Second, replicated(fmt.Sprint("web", want[:2]), 0)); err != nil || took > 100*time.Millisecond {
				t.Errorf("a change meanwhile took %v, %v", took, err)
			}
			login.Wait()
			time.Sleep(time.Minute)
		}
	})
}

func TestAFloodOfLoginsDelaysNoJoin(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		p, w := m.addPlatform(asViewer), c.host("w1")
		request := &controlv1.LoginRequest{Token: p.Sign(logintest.Claims{"sub": "stranger", "aud": p.audience}), Csr: must(ca.NewCSR(newKey()))}
		limited := 0
		for _, from := range []string{w.addr, "10.0.3.1", "10.0.3.2", "10.0.3.3", "10.0.3.4", "10.0.3.5", "10.0.3.6", "10.0.3.7", "10.0.3.8", "10.0.3.9", "10.0.3.10"} {
			dial := w.stack.dial
			if from != w.addr {
				dial = c.net.stack(from).dial
			}
			cc := must(rpc.Dial(m.port(), &tls.Config{InsecureSkipVerify: true}, rpc.WithDialer(dial)...)) //nolint:gosec // a flood verifies nothing
			for range 120 {
				if _, err := controlv1.NewControlClient(cc).Login(t.Context(), request); errdefs.IsResourceExhausted(err) {
					limited++
				} else if !errdefs.IsPermissionDenied(err) {
					t.Fatalf("got %v, want a refusal", err)
				}
			}
			_ = cc.Close()
		}
		began := time.Now()
		if w.join(m, asWorker); limited == 0 || time.Since(began) > time.Second {
			t.Errorf("%d logins were limited, and a join from the same address took %v", limited, time.Since(began))
		}
		if _, err := p.exchange("10.0.3.1", p.token(), newKey()); err != nil {
			t.Errorf("a job at a flooding address is not let in after a wait: %v", err)
		}
	})
}

func TestAnAddressOutlivesRotationsButNoCompromisedManager(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		p := ms[0].addPlatform(asViewer)
		for i := range 13 {
			ms[0].rotate(&controlv1.RotateRootRequest{})
			j, outcome := p.login(), done
			c.until(2*time.Minute, "the next root signs", func() bool { return !ms[0].inPhase(inTrust) })
			other := p.login()
			if i == 5 {
				ms[0].abortRotation(&controlv1.AbortRootRotationRequest{})
				outcome = modelv1.RootOutcome_ROOT_OUTCOME_ABORTED
			}
			if err := errors.Join(j.run(readRoot), other.run(readRoot)); err != nil {
				t.Fatalf("rotation %d: %v", i, err)
			}
			c.until(2*time.Minute, "the end of the rotation", func() bool { return ms[0].rotated(outcome) })
			must(ms[0].control().EndLogins(t.Context(), &controlv1.EndLoginsRequest{Subject: "job"}))
		}
		j := p.login()
		ms[0].user("absent", asViewer, 0) // the recovery waits for this user
		ms[0].declareCompromised(ms[2], true)
		c.until(time.Second, "the end of the login", func() bool { return rpc.IsEndedLogin(j.run(readRoot)) })
		if _, err := p.tryLogin(); err == nil || !strings.Contains(err.Error(), "replacing its keys") {
			t.Errorf("a login during the recovery: got %v, want a refusal", err)
		}
		must(ms[0].control().RemoveUser(t.Context(), &controlv1.RemoveUserRequest{RequestId: requestID(), Ref: "absent"}))
		c.until(2*time.Minute, "the end of the recovery", ms[0].recoveryComplete)
		if _, err := p.tryLogin(); !errors.Is(err, client.ErrOtherRoot) {
			t.Errorf("the old address: got %v, want another root", err)
		}
		p.address = must(ms[0].control().ListIssuers(t.Context(), &controlv1.ListIssuersRequest{})).GetAddress()
		p.login()
	})
}

func TestARootRotationWithQuarantineWaitsTenMinutesForALogin(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		p := m.addPlatform(asOperator)
		busy, idle := p.login(), p.login()
		end := busy.identity().NotAfter
		m.rotateUntilRenewal()
		time.Sleep(9 * time.Minute)
		if err := busy.run(func(ctx context.Context, api *ctl.Conn) error { return createRemotely(ctx, api, "web") }); err != nil || !m.inPhase(inRenew) {
			t.Fatalf("a deployment during the rotation: %v, with %v", err, m.root().GetRotation())
		}
		c.until(time.Minute+time.Second, "the end of the rotation", func() bool { return m.rotated(done) })
		time.Sleep(5 * time.Second)
		if err := busy.run(readRoot); err != nil || !busy.identity().NotAfter.Equal(end) {
			t.Errorf("the renewed login: %v, until %v; want it to last until %v", err, busy.identity().NotAfter, end)
		}
		if err := idle.run(readRoot); !rpc.IsEndedLogin(err) || len(m.users()) != 1 {
			t.Errorf("the other login: got %v and %d users, want it ended and deleted", err, len(m.users()))
		}
	})
}

func TestACommandContinuesWithTheCertificateThatAnotherHasRenewed(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		j := m.addPlatform(asViewer).login()
		err := j.run(func(ctx context.Context, api *ctl.Conn) error {
			if err := readRoot(ctx, api); err != nil {
				return err
			}
			m.rotateUntilRenewal()
			c.until(time.Minute, "the end of the rotation", func() bool { return j.run(readRoot) == nil && m.rotated(done) })
			return readRoot(ctx, api)
		})
		if err != nil {
			t.Error(err)
		}
	})
}

func TestACommandContinuesWithTheLoginThatHasReplacedItsOwn(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		p := c.managers(1, nil)[0].addPlatform(asViewer)
		j := p.login()
		err := j.run(func(ctx context.Context, api *ctl.Conn) error {
			_, err := ctl.Change(ctx, api, controlv1.ControlClient.Logout, &controlv1.LogoutRequest{})
			return errors.Join(err, j.store.Replace(jobContext, must(p.tryLogin())), readRoot(ctx, api))
		})
		if err != nil {
			t.Error(err)
		}
	})
}

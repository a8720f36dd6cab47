package client_test

import (
	"context"
	"crypto/ecdsa"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/id"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const life = 10 * 24 * time.Hour

// fakeAuthority is an authority without a network, together with a node without a disk.
type fakeAuthority struct {
	t       *testing.T
	cluster id.ID
	node    id.ID
	issuer  *issue.Issuer
	holder  ca.Holder

	life time.Duration // lifetime of issued certificates

	mu      sync.Mutex // guards the fields below
	role    modelv1.Role
	records map[ca.Digest]*modelv1.Certificate
	last    uint64
	pending *ecdsa.PrivateKey
	keys    int
	saved   int
	// fail, if set, may return an error for a request, before or after the record was
	// created.
	fail     func(recorded bool) error
	requests []time.Time
}

func newFakeAuthority(t *testing.T) *fakeAuthority { return newFakeAuthorityWithLifetime(t, life) }

func newFakeAuthorityWithLifetime(t *testing.T, life time.Duration) *fakeAuthority {
	t.Helper()
	a := &fakeAuthority{t: t, life: life, cluster: id.New(), node: id.New(), role: modelv1.Role_ROLE_WORKER, records: map[ca.Digest]*modelv1.Certificate{}}
	root, key, err := issue.NewRoot(a.cluster, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if a.issuer, err = issue.New([][]byte{root}, key); err != nil {
		t.Fatal(err)
	}
	priv, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	csr, err := ca.NewCSR(priv)
	if err != nil {
		t.Fatal(err)
	}
	issued, err := a.renew(t.Context(), csr)
	if err != nil {
		t.Fatal(err)
	}
	cred, err := client.Accept(issued, priv)
	if err != nil {
		t.Fatal(err)
	}
	a.holder.Set(cred)
	a.requests = nil
	return a
}

// set changes the office while a renewer runs.
func (a *fakeAuthority) set(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
}

func (a *fakeAuthority) renew(_ context.Context, csr []byte) (*cav1.Issued, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.requests = append(a.requests, time.Now())
	if a.fail != nil {
		if err := a.fail(false); err != nil {
			return nil, err
		}
	}
	pub, err := ca.ParseCSR(csr)
	if err != nil {
		return nil, err
	}
	record := a.records[pub.SHA256]
	if record == nil {
		a.last++
		p := ca.Profile{Cluster: a.cluster, Node: a.node, Role: a.role, Generation: a.last, Lifetime: a.life}
		if record, err = a.issuer.Prepare(p, pub, time.Now()); err != nil {
			return nil, err
		}
		a.records[pub.SHA256] = record
	}
	if a.fail != nil {
		if err := a.fail(true); err != nil {
			return nil, err
		}
	}
	chain, err := a.issuer.Sign(a.cluster, a.node, record, csr)
	if err != nil {
		return nil, err
	}
	return &cav1.Issued{Cluster: a.cluster.Bytes(), Node: a.node.Bytes(), Role: record.GetRole(), Chain: chain,
		Roots: a.issuer.Roots().DER(), IssuedAt: record.GetIssuedAt()}, nil
}

// start runs a renewer until the test ends.
func (a *fakeAuthority) start(roll func() float64) *client.Renewer {
	a.t.Helper()
	r, err := client.NewRenewer(client.RenewerConfig{
		Holder: &a.holder,
		PendingKey: func() (*ecdsa.PrivateKey, error) {
			if a.pending == nil {
				a.keys++
				var err error
				if a.pending, err = ca.NewKey(); err != nil {
					return nil, err
				}
			}
			return a.pending, nil
		},
		Save: func(*ca.Credential, *ecdsa.PrivateKey, *cav1.ManagerList) error {
			a.saved++
			a.pending = nil
			return nil
		},
		Renew: a.renew, Random: roll, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		a.t.Fatal(err)
	}
	go func() { _ = r.Run(a.t.Context()) }()
	return r
}

func TestRenewerRenewsForAYear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newFakeAuthority(t)
		begin := time.Now()
		a.start(nil)
		for range 365 {
			time.Sleep(24 * time.Hour)
			synctest.Wait()
			if time.Now().After(a.holder.Get().Identity.NotAfter) {
				t.Fatalf("after %v the certificate has expired", time.Since(begin))
			}
		}
		if n := len(a.requests); n < 365/8 || n > 365/5 {
			t.Errorf("renewed %d times in a year of 10-day certificates, want %d to %d", n, 365/8, 365/5)
		}
	})
}

func TestRenewerBacksOffWithTheSameKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newFakeAuthority(t)
		a.fail = func(bool) error { return errors.New("no manager available") }
		a.start(func() float64 { return 0.5 })
		time.Sleep(life) // past expiry; the renewer still retries
		synctest.Wait()
		for i := 2; i < len(a.requests); i++ {
			gap, before := a.requests[i].Sub(a.requests[i-1]), a.requests[i-1].Sub(a.requests[i-2])
			if gap != min(2*before, time.Hour) {
				t.Fatalf("attempt %d came after %v, want twice %v up to an hour", i, gap, before)
			}
		}
		if a.keys != 1 {
			t.Errorf("%d keys were created for one renewal, want 1", a.keys)
		}
		a.set(func() { a.fail = nil })
		time.Sleep(2 * time.Hour)
		synctest.Wait()
		if a.saved != 1 || time.Now().After(a.holder.Get().Identity.NotAfter) {
			t.Errorf("saved %d times after the authority was available again, want 1", a.saved)
		}
	})
}

// TestRenewerRetriesUntilExpiry checks that retries continue when no manager
// answers until 45 seconds before expiry.
func TestRenewerRetriesUntilExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, roll := range []float64{0, 0.5, 0.999} {
			a := newFakeAuthorityWithLifetime(t, ca.MinExpiry)
			a.fail = func(bool) error { return errors.New("no manager available") }
			a.start(func() float64 { return roll })
			end := a.holder.Get().Identity.NotAfter
			time.Sleep(time.Until(end) - 45*time.Second)
			a.set(func() { a.fail = nil })
			time.Sleep(time.Until(end))
			synctest.Wait()
			if who := a.holder.Get().Identity; who.Generation != 2 {
				t.Errorf("roll %v: generation %d when the first one ended, want 2", roll, who.Generation)
			}
		}
	})
}

func TestAnExpiredCertificateIsRenewedSoonAfterALeaderAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			failure error
			pause   time.Duration
		}{{errdefs.ErrUnavailable, 4 * time.Second}, {errdefs.ErrPermissionDenied, time.Minute}} {
			a := newFakeAuthorityWithLifetime(t, 24*time.Hour)
			a.fail = func(bool) error { return tt.failure }
			a.start(func() float64 { return 0.5 })
			time.Sleep(26 * time.Hour)
			a.set(func() {
				if n := len(a.requests); a.requests[n-1].Sub(a.requests[n-2]) != tt.pause {
					t.Errorf("after %v: a pause of %v, want %v", tt.failure, a.requests[n-1].Sub(a.requests[n-2]), tt.pause)
				}
				a.fail = nil
			})
			time.Sleep(tt.pause)
			synctest.Wait()
			if who := a.holder.Get().Identity; who.Generation != 2 {
				t.Errorf("after %v: generation %d, want 2", tt.failure, who.Generation)
			}
		}
	})
}

func TestRenewRetryKeepsGeneration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newFakeAuthority(t)
		lost := 0
		a.fail = func(recorded bool) error {
			if recorded && lost < 3 {
				lost++
				return errors.New("the response was lost")
			}
			return nil
		}
		a.start(func() float64 { return 0 })
		time.Sleep(life/2 + time.Minute)
		synctest.Wait()
		if got := a.holder.Get().Identity.Generation; got != 2 || lost != 3 {
			t.Errorf("generation %d after %d lost responses, want 2 after 3", got, lost)
		}
	})
}

func TestRoleChangeRenewsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newFakeAuthority(t)
		r := a.start(nil)
		synctest.Wait()
		if at := r.NextAt(); at.Before(time.Now().Add(life / 2)) {
			t.Errorf("next renewal at %v, want after half the lifetime", at)
		}
		a.set(func() { a.role = modelv1.Role_ROLE_MANAGER })
		r.RenewForRole(modelv1.Role_ROLE_MANAGER)
		r.RenewForRole(modelv1.Role_ROLE_MANAGER) // one pending signal covers all requests
		time.Sleep(time.Second)
		synctest.Wait()
		if who := a.holder.Get().Identity; who.Role != modelv1.Role_ROLE_MANAGER {
			t.Errorf("a second after the request, the role is %v, want manager", who.Role)
		}
		r.RenewForRole(modelv1.Role_ROLE_MANAGER) // the record was read before the response came
		time.Sleep(time.Minute)
		synctest.Wait()
		if n := len(a.requests); n != 1 {
			t.Errorf("%d renewals for one role, want 1", n)
		}
		for i := range 10 { // a role that changes back and forth
			r.RenewForRole([]modelv1.Role{modelv1.Role_ROLE_WORKER, modelv1.Role_ROLE_MANAGER}[i%2])
			synctest.Wait()
		}
		time.Sleep(5 * time.Second)
		synctest.Wait()
		if n := len(a.requests); n > 5 {
			t.Errorf("%d renewals for a burst of requests, want at most 5", n)
		}
	})
}

func TestAcceptRefusesMismatches(t *testing.T) {
	t.Parallel()
	a := newFakeAuthority(t)
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	csr, err := ca.NewCSR(key)
	if err != nil {
		t.Fatal(err)
	}
	good, err := a.renew(t.Context(), csr)
	if err != nil {
		t.Fatal(err)
	}
	other := newFakeAuthority(t)
	for name, change := range map[string]func(*cav1.Issued){
		"another key":     func(i *cav1.Issued) { i.Chain = other.holder.Get().Chain; i.Roots = other.issuer.Roots().DER() },
		"other roots":     func(i *cav1.Issued) { i.Roots = other.issuer.Roots().DER() },
		"another node":    func(i *cav1.Issued) { i.Node = id.New().Bytes() },
		"another cluster": func(i *cav1.Issued) { i.Cluster = id.New().Bytes() },
		"another role":    func(i *cav1.Issued) { i.Role = modelv1.Role_ROLE_MANAGER },
		"no chain":        func(i *cav1.Issued) { i.Chain = nil },
	} {
		bad := &cav1.Issued{Cluster: good.GetCluster(), Node: good.GetNode(), Role: good.GetRole(), Chain: good.GetChain(),
			Roots: good.GetRoots(), IssuedAt: good.GetIssuedAt()}
		change(bad)
		if _, err := client.Accept(bad, key); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	if _, err := client.Accept(good, key); err != nil {
		t.Error(err)
	}
}

func TestRootChangeRenewsOnceWithinSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newFakeAuthority(t)
		asked := func() (n int) { a.set(func() { n = len(a.requests) }); return n }
		first := ca.RootDigest(a.holder.Get().Roots.DER()[0])
		r := a.start(func() float64 { return 0.5 })
		synctest.Wait()
		r.RenewUnderRoot(first, time.Hour) // that root already signed the certificate
		time.Sleep(2 * time.Hour)
		synctest.Wait()
		if n := asked(); n != 0 {
			t.Fatalf("%d renewals for the root that already signed, want 0", n)
		}
		root, key, err := issue.NextRoot(a.holder.Get().Identity.Cluster, nil, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		roots := append([][]byte{root}, a.holder.Get().Roots.DER()...)
		bundle, err := ca.ParseBundle(roots)
		if err != nil {
			t.Fatal(err)
		}
		cred, err := a.holder.Get().WithRoots(bundle)
		if err != nil {
			t.Fatal(err)
		}
		a.holder.Set(cred)
		next, err := issue.New(roots, key)
		if err != nil {
			t.Fatal(err)
		}
		a.set(func() { a.issuer = next })
		r.RenewUnderRoot(ca.RootDigest(root), time.Hour)
		time.Sleep(29 * time.Minute)
		synctest.Wait()
		if n := asked(); n != 0 {
			t.Errorf("%d renewals before the chosen time, want 0", n)
		}
		time.Sleep(2 * time.Minute)
		r.RenewUnderRoot(ca.RootDigest(root), time.Hour)
		time.Sleep(2 * time.Hour)
		synctest.Wait()
		if n := asked(); n != 1 || !a.holder.Get().SignedBy(ca.RootDigest(root)) {
			t.Errorf("%d renewals, signed by the next root: %v; want 1, true", n, a.holder.Get().SignedBy(ca.RootDigest(root)))
		}
	})
}

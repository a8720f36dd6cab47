// Package workloadtest stands in for the managers in tests of a [workload.Keeper]. Its CA is the real one.
package workloadtest

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/workload"
	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/identityspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

// Domain is the trust domain, and SpiffeID the name of every task.
const (
	Domain   = "example.test"
	SpiffeID = "spiffe://" + Domain + "/service/web"
)

// Pin is the digest in the address for logins.
var Pin = ca.Digest{1}

// Managers sign for any task of the service web. Their methods are safe for concurrent use.
type Managers struct {
	t        testing.TB
	identity *modelv1.ServiceIdentity

	mu       sync.Mutex // guards the fields below
	record   *modelv1.ServiceCA
	down     bool
	requests int
}

// New returns managers with a CA, whose service has an identity.
func New(t testing.TB, identity *modelv1.ServiceIdentity) *Managers {
	t.Helper()
	m := &Managers{t: t, identity: identity}
	m.Rotate(false)
	return m
}

// Start runs a Keeper that asks the managers, until the test ends or the caller calls stop.
func (m *Managers) Start(cfg workload.Config) (k *workload.Keeper, stop func()) {
	cfg.Sign = m.sign
	k = workload.New(cfg)
	if m.mu.Lock(); !m.down {
		k.SetTrust(serviceca.Bundle(m.cluster()))
	}
	m.mu.Unlock()
	ctx, cancel := context.WithCancel(m.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = k.Run(ctx) }) // it has no error
	stop = func() { cancel(); running.Wait() }
	m.t.Cleanup(stop)
	return k, stop
}

// Rotate replaces the keys, and returns the bundle for the nodes.
func (m *Managers) Rotate(immediate bool) *modelv1.TrustBundle {
	m.t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	keys, err := serviceca.NewKeys(time.Now())
	if err == nil {
		m.record, err = serviceca.Rotate(m.record, keys, serviceca.Rotation{At: time.Now(), Immediate: immediate, Expiry: time.Hour, Longest: 24 * time.Hour})
	}
	if err != nil {
		m.t.Fatal(err)
	}
	return serviceca.Bundle(m.cluster())
}

// SetDown makes all requests fail, or succeed again. It returns the bundle that a new session has.
func (m *Managers) SetDown(down bool) *modelv1.TrustBundle {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.down = down
	return serviceca.Bundle(m.cluster())
}

// Requests counts those that have arrived, also while the managers were down.
func (m *Managers) Requests() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.requests
}

func (m *Managers) cluster() *modelv1.Cluster {
	return &modelv1.Cluster{ServiceCa: m.record, Spec: &modelv1.ClusterSpec{ServiceCerts: &modelv1.ServiceCertSettings{TrustDomain: Domain}}}
}

func (m *Managers) sign(_ context.Context, req *workloadv1.SignRequest) (*workloadv1.SignResponse, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.requests++; m.down {
		return nil, errors.New("no manager answers")
	}
	signer, err := serviceca.NewSigner(m.record)
	if err != nil {
		return nil, err
	}
	task, _ := id.FromBytes(req.GetTask()) // the Keeper has encoded it
	who, now := serviceca.Subject{Names: serviceca.NamesOf(m.cluster(), "web", nil, nil), Task: task}, time.Now()
	token := func(audience []string, life time.Duration) string {
		signed, wrong := signer.Token(who, "https://"+Domain, audience, now, life)
		err = errors.Join(err, wrong)
		return signed.Text
	}
	certificate := func(der []byte, life time.Duration) *workloadv1.Certificate {
		key, wrong := serviceca.ParsePublicKey(der)
		if wrong != nil || life == 0 {
			return nil
		}
		leaf, wrong := signer.Certificate(who, key, now, life)
		err = errors.Join(err, wrong)
		return &workloadv1.Certificate{Chain: leaf.Chain, Root: leaf.Root, Lifetime: int64(leaf.NotAfter.Sub(now))}
	}
	expiry, reserve := identityspec.Lifetimes(nil, m.identity)
	resp := &workloadv1.SignResponse{Certificate: certificate(req.GetPublicKey(), expiry), Reserve: certificate(req.GetReservePublicKey(), reserve), FileTokens: map[string]string{}}
	for _, t := range m.identity.GetTokens() {
		resp.FileTokens[t.GetName()] = token(t.GetAudience(), identityspec.FileTokenLife)
	}
	if m.identity.GetLogin() {
		resp.Login = &workloadv1.SwarmLogin{Token: token([]string{"swarm"}, identityspec.FileTokenLife), Pin: Pin[:]}
	}
	if len(req.GetAudience()) > 0 {
		resp.Token = token(req.GetAudience(), identityspec.TokenLife)
	}
	return resp, err
}

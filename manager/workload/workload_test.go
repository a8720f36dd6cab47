package workload_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/claims"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/keys/servicekeys"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	"github.com/skep-project/skep/manager/workload"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

var nodeA, nodeB = id.ID{15: 1}, id.ID{15: 2}

// A manager has two nodes, and the service web with an identity.
type manager struct {
	*testing.T
	*workload.Server
	db      *store.DB
	raft    *storetest.Log
	web     id.ID
	cutOff  bool
	catchUp func() error
	journal bytes.Buffer
	// events receives what the manager writes to the audit trail, unless it is full.
	events chan []*logv1.AuditEvent
}

func newManager(t *testing.T) *manager {
	t.Helper()
	m := &manager{T: t, catchUp: func() error { return nil }, events: make(chan []*logv1.AuditEvent, 1)}
	_, m.db, m.raft = storetest.New()
	m.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{
		Id: id.New().Bytes(), FeatureLevel: featurelevel.Floor, Spec: &modelv1.ClusterSpec{ServiceCerts: &modelv1.ServiceCertSettings{TrustDomain: "example.test"}},
	}}})
	for _, node := range []id.ID{nodeA, nodeB} {
		m.do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: node.Bytes(), Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED}}})
	}
	if err := servicekeys.Ensure(t.Context(), m.db); err != nil {
		t.Fatal(err)
	}
	m.web = m.service("web", &modelv1.ServiceIdentity{Tokens: []*modelv1.IdentityToken{{Name: "vault", Audience: []string{"vault"}}}})
	m.Server = workload.New(workload.Config{
		Snapshot: m.db.Snapshot, InContact: func() bool { return !m.cutOff }, Barrier: func(context.Context) error { return m.catchUp() },
		Log: slog.New(slog.NewTextHandler(&m.journal, nil)),
		Record: func(_ context.Context, events []*logv1.AuditEvent) error {
			select {
			case m.events <- events:
				return nil
			default:
				return errors.New("no leader")
			}
		},
	})
	return m
}

func (m *manager) do(ops ...*logv1.Operation) {
	m.Helper()
	if err := m.raft.Do(ops...); err != nil {
		m.Fatal(err)
	}
}

func (m *manager) service(name string, i *modelv1.ServiceIdentity) id.ID {
	m.Helper()
	x := id.New()
	m.do(&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: x.Bytes(), Number: 1, Template: &modelv1.TaskTemplate{Identity: i}}}},
		&logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{Id: x.Bytes(), Spec: &modelv1.ServiceSpec{Name: name}, Current: 1, Target: 1, LastRevision: 1}}})
	return x
}

// task stores the task x on nodeA.
func (m *manager) task(x, service id.ID, desired, observed modelv1.TaskState) id.ID {
	m.Helper()
	t := &modelv1.Task{Id: x.Bytes(), Service: service.Bytes(), Revision: 1, Slot: m.db.Snapshot().Index(), Node: nodeA.Bytes(), Desired: desired}
	if desired == taskstate.Ready {
		t.Role = modelv1.TaskRole_TASK_ROLE_HELD
	}
	m.do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: t}},
		&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: x.Bytes(), Node: nodeA.Bytes(), Status: &modelv1.TaskStatus{State: observed}}}})
	return x
}

func (m *manager) running() id.ID {
	return m.task(id.New(), m.web, taskstate.Running, taskstate.Running)
}

// sign asks for a token with an audience, and for a renewal without one.
func (m *manager) sign(node, task id.ID, audience ...string) (*workloadv1.SignResponse, error) {
	key, _ := ca.NewKey()                             // it never fails
	der, _ := x509.MarshalPKIXPublicKey(key.Public()) // nor does this
	ctx := rpc.WithCaller(m.Context(), rpc.Caller{Node: node})
	return m.Sign(ctx, &workloadv1.SignRequest{Task: task.Bytes(), PublicKey: der, ReservePublicKey: der, FileTokens: true, Audience: audience})
}

func TestARenewalHasTheNamesOfTheStateAndWritesNoEntry(t *testing.T) {
	t.Parallel()
	m := newManager(t)
	task, index := m.running(), m.db.Snapshot().Index()
	resp, err := m.sign(nodeA, task)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(resp.GetCertificate().GetChain()[0])
	if err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprint(leaf.Subject, leaf.URIs, leaf.DNSNames, time.Duration(resp.GetCertificate().GetLifetime()).Round(time.Minute), time.Duration(resp.GetReserve().GetLifetime()).Round(time.Minute))
	if want := "CN=web,OU=" + task.String() + " [spiffe://example.test/service/web] [web tasks.web] 1h0m0s 24h0m0s"; got != want || resp.GetFileTokens()["vault"] == "" {
		t.Errorf("got %s with %d tokens, want %s", got, len(resp.GetFileTokens()), want)
	}
	if m.db.Snapshot().Index() != index || strings.Contains(m.journal.String(), resp.GetFileTokens()["vault"]) {
		t.Error("the renewal has written a log entry, or its token to the journal")
	}
}

func TestOnlyATaskThatAsksForALoginGetsATokenForItsSwarm(t *testing.T) {
	t.Parallel()
	m := newManager(t)
	if resp, err := m.sign(nodeA, m.running()); err != nil || resp.GetLogin() != nil {
		t.Errorf("without the option: got a login, or the error %v", err)
	}
	job := m.service("renew", &modelv1.ServiceIdentity{Login: true})
	resp, err := m.sign(nodeA, m.task(id.New(), job, taskstate.Running, taskstate.Running))
	if err != nil {
		t.Fatal(err)
	}
	c := m.db.Snapshot().Cluster()
	set, err := claims.OfToken(resp.GetLogin().GetToken())
	got, want := set.One("sub")+" "+set.One("aud"), "spiffe://example.test/service/renew "+ca.JobAudience(id.ID(c.GetId()))
	if err != nil || got != want || !bytes.Equal(resp.GetLogin().GetPin(), store.LoginPin(c)) {
		t.Errorf("got a token for %s and the pin %x (%v), want %s and %x", got, resp.GetLogin().GetPin(), err, want, store.LoginPin(c))
	}
}

func TestOnlyATaskThatIsMeantToRunOnTheNodeGetsASignature(t *testing.T) {
	t.Parallel()
	m := newManager(t)
	for want, ask := range map[string][2]id.ID{
		"is not on the calling node": {nodeB, m.running()},
		"the caller is not a node":   {{}, m.running()},
		"does not know task":         {nodeA, id.New()},
		"has ended":                  {nodeA, m.task(id.New(), m.web, taskstate.Running, taskstate.Failed)},
		"is to stop":                 {nodeA, m.task(id.New(), m.web, taskstate.Shutdown, taskstate.Running)},
		"is not to start yet":        {nodeA, m.task(id.New(), m.web, taskstate.Ready, taskstate.Ready)},
		"has no identity":            {nodeA, m.task(id.New(), m.service("plain", nil), taskstate.Running, taskstate.Running)},
	} {
		for _, audience := range [][]string{nil, {"vault"}} {
			if _, err := m.sign(ask[0], ask[1], audience...); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	}
	m.cutOff = true
	if _, err := m.sign(nodeA, m.running()); !errdefs.IsUnavailable(err) || m.journal.Len() > 0 {
		t.Errorf("without the quorum: %v; the journal has %s", err, &m.journal)
	}
}

func TestAManagerThatLagsBehindTheAgentCatchesUp(t *testing.T) {
	t.Parallel()
	m, task := newManager(t), id.New()
	m.catchUp = func() error { return errors.New("no leader") }
	if _, err := m.sign(nodeA, task); !errdefs.IsUnavailable(err) {
		t.Errorf("got %v, want that the agent tries again", err)
	}
	m.catchUp = func() error { m.task(task, m.web, taskstate.Running, taskstate.Starting); return nil }
	if _, err := m.sign(nodeA, task); err != nil {
		t.Error(err)
	}
}

func TestAFloodOfOneNodeTakesNeitherItsRenewalsNorTheTokensOfOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newManager(t)
		task := m.running()
		for range 2000 {
			_, _ = m.sign(nodeA, id.ID{1}, "vault")
		}
		_, flooded := m.sign(nodeA, task, "vault")
		_, renewal := m.sign(nodeA, task)
		if _, other := m.sign(nodeB, task, "vault"); !errdefs.IsResourceExhausted(flooded) || renewal != nil || errdefs.IsResourceExhausted(other) {
			t.Errorf("a token: %v; a renewal: %v; another node: %v", flooded, renewal, other)
		}
	})
}

func TestTheAuditTrailShowsAChangedJournal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newManager(t)
		task := m.running()
		go func() { _ = m.Server.Run(t.Context()) }()
		m.events <- nil // the first hour has no leader
		for range 4 {
			if _, err := m.sign(nodeA, task); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(90 * time.Minute)
		<-m.events
		event := (<-m.events)[0]
		synctest.Wait()
		lines := regexp.MustCompile(event.GetObjects()[0].GetName()+`,[^ "\n]*`).FindAllString(m.journal.String(), -1)
		digest := func(lines []string) string {
			return fmt.Sprintf("sha256 %x", sha256.Sum256([]byte(strings.Join(slices.Sorted(slices.Values(lines)), "\n")+"\n")))
		}
		if want := event.GetObjects()[0].GetBecame(); event.GetCount() != 12 || digest(lines) != want || digest(lines[1:]) == want {
			t.Errorf("the record %v does not fit just the lines %q", event, lines)
		}
	})
}

package workload_test

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/grpc/test/bufconn"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/workload"
	"github.com/skep-project/skep/agent/workload/workloadtest"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

const (
	valid   = modelv1.CertificateState_CERTIFICATE_STATE_VALID
	reserve = modelv1.CertificateState_CERTIFICATE_STATE_RESERVE
	expired = modelv1.CertificateState_CERTIFICATE_STATE_EXPIRED
)

var domain = spiffeid.RequireTrustDomainFromString(workloadtest.Domain)

// A node has one task.
type node struct {
	*testing.T
	*workload.Keeper
	managers   *workloadtest.Managers
	settings   *modelv1.ServiceIdentity
	self, task id.ID
	dir        string
	container  *container
	socket     atomic.Pointer[bufconn.Listener]
	known      atomic.Pointer[[]string] // the addresses of the managers
	stop       func()
}

// A container counts its signals.
type container struct {
	exec.Controller
	mu      sync.Mutex // guards the fields below
	signals int
	err     error
}

func (c *container) Signal(context.Context, syscall.Signal) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.signals++
	}
	return c.err
}

// failWith sets the error of further signals, and returns how many have arrived.
func (c *container) failWith(err error) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = err
	return c.signals
}

// onNode runs a test in virtual time. The task is not attached yet.
func onNode(t *testing.T, settings *modelv1.ServiceIdentity, test func(n *node)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &node{T: t, managers: workloadtest.New(t, settings), settings: settings, self: id.New(), task: id.New(), dir: t.TempDir(), container: &container{}}
		n.startDaemon()
		test(n)
	})
}

func (n *node) startDaemon() {
	n.Keeper, n.stop = n.managers.Start(workload.Config{
		Dir: n.dir, Node: n.self, Container: func(id.ID) exec.Controller { return n.container }, Log: slog.New(slog.NewTextHandler(n.Output(), nil)),
		Managers: func() []string { return *n.known.Load() },
		Listen: func(string) (net.Listener, error) {
			l := bufconn.Listen(1 << 16)
			n.socket.Store(l)
			return l, nil
		},
	})
}

func (n *node) attach(ctx context.Context) error {
	uid, gid := uint32(os.Getuid()), uint32(os.Getgid())
	return n.Attach(ctx, n.task, n.settings, &workloadv1.Owners{RootUid: uid, RootGid: gid, KeyUid: uid, KeyGid: gid})
}

func (n *node) must(err error) {
	n.Helper()
	if err != nil {
		n.Fatal(err)
	}
}

func (n *node) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (n *node) path(name string) string { return filepath.Join(n.Files(n.task), name) }

func (n *node) read(name string) []byte {
	n.Helper()
	data, err := os.ReadFile(n.path(name))
	n.must(err)
	return data
}

// leaf returns the certificate in the files. go-spiffe must accept it with its key and the roots.
func (n *node) leaf() *x509.Certificate {
	n.Helper()
	synctest.Wait()
	svid, err := x509svid.Load(n.path("tls.crt"), n.path("tls.key"))
	n.must(err)
	roots, err := x509bundle.Load(domain, n.path("ca.crt"))
	n.must(err)
	_, _, err = x509svid.Verify(svid.Certificates, roots)
	n.must(err)
	return svid.Certificates[0]
}

func (n *node) wantState(state modelv1.CertificateState, fault string) {
	n.Helper()
	synctest.Wait()
	resp, err := n.List(n.Context(), &workloadv1.ListCertificatesRequest{Tasks: [][]byte{n.task.Bytes(), id.New().Bytes(), nil}})
	if all := resp.GetCertificates(); err != nil || len(all) != 1 || all[0].GetState() != state || !strings.Contains(all[0].GetFault(), fault) || (fault == "") != (all[0].GetFault() == "") {
		n.Fatalf("the node lists %v (%v), want %v with the fault %q", all, err, state, fault)
	}
	if s := n.Stats(); s.ByState[state] != 1 || (s.Faults == 0) != (fault == "") {
		n.Errorf("the node counts %v", s)
	}
}

func TestEachRenewalGivesAValidCertificateWithANewKeyAndOneSignal(t *testing.T) {
	onNode(t, &modelv1.ServiceIdentity{Signal: "HUP"}, func(n *node) {
		n.must(n.attach(n.Context()))
		last, since, renewals := n.leaf(), time.Now(), 0
		for range 24 * 60 {
			n.pass(time.Minute)
			next := n.leaf()
			if next.Equal(last) {
				continue
			}
			if age := time.Since(since); age < 29*time.Minute || age > 49*time.Minute || bytes.Equal(next.RawSubjectPublicKeyInfo, last.RawSubjectPublicKeyInfo) {
				n.Errorf("a renewal after %v, want one with a new key after 30 to 48 minutes", age)
			}
			last, since, renewals = next, time.Now(), renewals+1
		}
		entries, err := os.ReadDir(n.Files(n.task))
		if signals, requests := n.container.failWith(nil), n.managers.Requests(); renewals < 30 || signals != renewals || requests != renewals+1 || len(entries) != 9 || err != nil {
			n.Errorf("%d renewals, %d signals, %d requests, and the files %v (%v)", renewals, signals, requests, entries, err)
		}
	})
}

func TestTheReserveLastsADayAlsoForTheNextDaemon(t *testing.T) {
	onNode(t, &modelv1.ServiceIdentity{Signal: "HUP"}, func(n *node) {
		n.must(n.attach(n.Context()))
		n.managers.SetDown(true)
		n.pass(10 * time.Minute)
		n.stop()
		n.startDaemon()
		for range 23*60 + 49 {
			n.pass(time.Minute)
			n.leaf()
		}
		n.wantState(reserve, "no manager answers")
		n.pass(2 * time.Minute)
		n.wantState(expired, "no manager answers")
		if requests := n.managers.Requests(); requests > 24*60+10 {
			n.Errorf("%d requests in a day, want at most one a minute", requests)
		}
		n.SetTrust(n.managers.SetDown(false))
		n.wantState(valid, "")
		if left, signals := time.Until(n.leaf().NotAfter), n.container.failWith(nil); left > time.Hour || signals != 2 {
			n.Errorf("%v are left after %d signals, want the usual lifetime after 2", left, signals)
		}
	})
}

func TestTheContainerDoesNotSeeTheReserve(t *testing.T) {
	onNode(t, &modelv1.ServiceIdentity{}, func(n *node) {
		n.must(n.attach(n.Context()))
		n.managers.SetDown(true)
		var seen []byte
		n.must(filepath.WalkDir(n.Files(n.task), func(path string, e fs.DirEntry, err error) error {
			if err == nil && e.Type().IsRegular() {
				seen = append(seen, n.read(strings.TrimPrefix(path, n.Files(n.task)))...)
			}
			return err
		}))
		first := n.read("tls.key")
		n.pass(time.Hour)
		if !bytes.Contains(seen, first) || bytes.Contains(seen, n.read("tls.key")) {
			n.Error("the files had the key of the reserve before it was needed")
		}
	})
}

func TestAContainerWaitsForItsFirstCertificate(t *testing.T) {
	onNode(t, &modelv1.ServiceIdentity{}, func(n *node) {
		n.managers.SetDown(true)
		ctx, stop := context.WithTimeout(n.Context(), time.Minute)
		defer stop()
		if err := n.attach(ctx); !errors.Is(err, context.DeadlineExceeded) {
			n.Fatalf("Attach without managers: %v", err)
		}
		n.wantState(modelv1.CertificateState_CERTIFICATE_STATE_NONE, "no manager answers")
		n.managers.SetDown(false)
		n.must(n.attach(n.Context()))
		n.leaf()
	})
}

func TestDetachDeletesTheKeysAndEndsTheRenewals(t *testing.T) {
	onNode(t, &modelv1.ServiceIdentity{}, func(n *node) {
		n.must(errors.Join(n.attach(n.Context()), n.Detach(n.task), n.Detach(n.task)))
		n.pass(2 * time.Hour)
		if left, _ := os.ReadDir(n.dir); len(left) > 0 || n.managers.Requests() != 1 {
			n.Errorf("%v is left after %d requests", left, n.managers.Requests())
		}
	})
}

func TestAFailedSignalIsShownAndRepeatedAlsoByTheNextDaemon(t *testing.T) {
	onNode(t, &modelv1.ServiceIdentity{Signal: "HUP"}, func(n *node) {
		n.must(n.attach(n.Context()))
		n.container.failWith(errors.New("containerd is down"))
		n.pass(50 * time.Minute)
		n.wantState(valid, "telling the program of the new files failed: containerd is down")
		n.stop()
		n.container.failWith(nil)
		n.startDaemon()
		n.wantState(valid, "")
		early := n.container.failWith(nil)
		if n.pass(6 * time.Second); early != 0 || n.container.failWith(nil) != 1 {
			n.Errorf("%d signals at once, and %d after 6 s", early, n.container.failWith(nil))
		}
	})
}

func TestAFixedCertificateStaysWhileItsTokensAreRenewed(t *testing.T) {
	settings := &modelv1.ServiceIdentity{Expiry: int64(100 * time.Hour), Tokens: []*modelv1.IdentityToken{{Name: "vault", Audience: []string{"vault"}}}}
	onNode(t, settings, func(n *node) {
		n.must(n.attach(n.Context()))
		first := n.leaf()
		for range 79 {
			token := n.read("tokens/vault")
			if n.pass(time.Hour); bytes.Equal(token, n.read("tokens/vault")) || !n.leaf().Equal(first) {
				n.Fatal("after an hour, want another token and the same certificate")
			}
		}
		n.wantState(valid, "")
		n.pass(2 * time.Hour)
		n.wantState(valid, "near or past its end")
		n.pass(24 * time.Hour)
		n.must(n.attach(n.Context())) // its container has not started yet
		n.wantState(valid, "")
		n.SetTrust(n.managers.Rotate(true))
		n.pass(time.Minute)
		n.wantState(expired, `its root is no longer trusted, and the option expiry gives a task only one certificate; "ctl service update --force"`)
	})
}

func TestANewProgramGetsItsFirstSignalAfterFiveSeconds(t *testing.T) {
	onNode(t, &modelv1.ServiceIdentity{Signal: "HUP"}, func(n *node) {
		n.must(n.attach(n.Context()))
		n.SetTrust(n.managers.Rotate(true))
		n.pass(4 * time.Second)
		early := n.container.failWith(nil)
		if n.pass(2 * time.Second); early != 0 || n.container.failWith(nil) != 1 {
			n.Errorf("%d signals after 4 s, and %d after 6 s", early, n.container.failWith(nil))
		}
	})
}

func TestALeftoverContainerTrustsNoLaterSwarmOfItsHost(t *testing.T) {
	onNode(t, &modelv1.ServiceIdentity{}, func(n *node) {
		n.must(n.attach(n.Context()))
		roots := n.read("ca.crt")
		n.stop()
		n.self, n.managers = id.New(), workloadtest.New(n, n.settings)
		n.startDaemon()
		if n.pass(2 * time.Hour); !bytes.Equal(n.read("ca.crt"), roots) || n.managers.Requests() > 0 {
			n.Error("the next swarm has changed its roots, or was asked for its certificate")
		}
		n.must(n.Detach(n.task))
		if left, _ := os.ReadDir(n.dir); len(left) > 0 {
			n.Errorf("%v is left", left)
		}
	})
}

func TestADamagedStateIsNoReasonToDeleteTheFiles(t *testing.T) {
	onNode(t, &modelv1.ServiceIdentity{}, func(n *node) {
		n.must(n.attach(n.Context()))
		n.stop()
		n.must(os.WriteFile(n.path("../state"), []byte("damaged"), 0o600))
		n.startDaemon()
		n.leaf()
		n.must(n.Detach(n.task))
	})
}

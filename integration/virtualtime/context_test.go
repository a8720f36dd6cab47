package virtualtime

import (
	"context"
	"crypto/ecdsa"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/ca/issue/cfssltest"
	"github.com/skep-project/skep/cli"
	ctl "github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/keys"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/testenv"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// freshRunner returns a machine that has just imported the file of a context.
func (c *cluster) freshRunner(file *contextstore.Context) remoteJob {
	who := must(contextstore.Parse(must(file.Marshal())))
	who.ImportedAt = time.Now()
	j := c.jobWith(who)
	j.routine = true
	return j
}

// The hosts run for a moment twice a month, because a year has too many raft ticks.
func TestAYearOfMonthlyRotationsLocksNobodyOut(t *testing.T) {
	testenv.Slow(t)
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(int(inTier(1, 3)), &modelv1.ClusterSpec{Autolock: true, ManagerCertExpiry: int64(month)})
		m, w := ms[0], c.workers(1, ms[0])[0]
		unlockKey := keys.UnlockKeyFile(filepath.Join(t.TempDir(), "unlock-key"))
		if err := unlockKey.Store(t.Context(), []string{m.unlockKey().GetUnlockKey()}); err != nil {
			t.Fatal(err)
		}
		deployer, rotator := m.user("deployer", asOperator, ca.MaxUserLifetime), m.user("rotator", asRotator, ca.MaxUserLifetime)
		laptop, timer := c.jobWith(m.user("laptop", asViewer, ca.MaxUserLifetime)), c.jobWith(m.user("timer", asRotator, 3*month))
		timer.routine = true
		roots := map[string]bool{}
		for half := 1; half <= 24; half++ {
			isWorkerOff := half >= 7 && half <= 8 // from the end of the sixth half to the ninth
			for _, h := range c.hosts {
				h.kill()
			}
			time.Sleep(month / 2)
			c.cutPower(ms, unlockKey)
			if !isWorkerOff {
				w.start()
			}
			time.Sleep(30 * time.Second)
			if half%2 == 0 {
				job, want := timer, 0
				if half%4 == 0 {
					job = c.freshRunner(rotator)
				}
				if isWorkerOff {
					want = iostreams.ExitDeadline
				}
				if got := job.rotate(unlockKey, unharmed); got.ExitCode != want {
					t.Fatalf("month %d: the job ends with %+v, want %d", half/2, got, want)
				}
			}
			if err := c.freshRunner(deployer).run(readRoot); err != nil {
				t.Fatalf("half %d: the pipeline: %v", half, err)
			}
			if half == 11 || half == 24 {
				if err := laptop.run(readRoot); err != nil {
					t.Fatalf("half %d: the laptop: %v", half, err)
				}
			}
			if !isWorkerOff && (m.state(w) != ready || m.root().GetRotation() != nil) {
				t.Fatalf("half %d: the worker is %v, with the rotation %v", half, m.state(w), m.root().GetRotation())
			}
			roots[string(m.root().GetCertificates()[0])] = true
		}
		current := m.root().GetCertificates()[0]
		if trusted := must(laptop.store.Get(jobContext)).Credential.Roots.DER(); len(roots) != 13 || len(trusted) != 1 || string(trusted[0]) != string(current) {
			t.Errorf("the swarm has had %d roots, and the laptop trusts %d; want 13, and only the last one", len(roots), len(trusted))
		}
	})
}

// at returns a copy of a context that calls only the manager h, as with --host.
func at(h *host, who *contextstore.Context) *contextstore.Context {
	next := *who
	next.Managers = &cav1.ManagerList{Managers: []*cav1.Manager{{Node: h.id.Bytes(), Address: h.port()}}}
	return &next
}

func TestEachWayInWhichAContextEndsAfterRoutineRotations(t *testing.T) {
	for name, end := range map[string]func(m, w *host, file *contextstore.Context){
		"the user is removed": func(m, _ *host, _ *contextstore.Context) {
			must(m.control().RemoveUser(m.c.t.Context(), &controlv1.RemoveUserRequest{RequestId: requestID(), Ref: "ann"}))
		},
		"an admin issues another certificate": func(m, _ *host, _ *contextstore.Context) {
			must(m.control().ReissueUser(m.c.t.Context(), &controlv1.ReissueUserRequest{RequestId: requestID(), Ref: "ann", Csr: must(ca.NewCSR(newKey()))}))
		},
		"a copy renews": func(m, _ *host, file *contextstore.Context) {
			if err := m.c.freshRunner(file).run(renew); err != nil {
				m.c.t.Fatal(err)
			}
			time.Sleep(61 * time.Second)
		},
		"the certificate expires": func(m, w *host, _ *contextstore.Context) {
			w.kill()
			m.stayOff(day)
		},
		"a rotation starts with quarantine": func(m, _ *host, _ *contextstore.Context) {
			m.rotate(&controlv1.RotateRootRequest{Deadline: int64(time.Minute), OnStraggler: quarantine})
			m.c.until(5*time.Minute, "the end of the rotation", func() bool { return m.rotated(modelv1.RootOutcome_ROOT_OUTCOME_QUARANTINED) })
			m.rotateFully() // a routine rotation does not revive it
		},
		"the swarm recovers from a compromised node": func(m, w *host, _ *contextstore.Context) {
			m.declareCompromised(w, true)
			m.c.until(15*time.Minute, "the end of the recovery", m.recoveryComplete)
			if left := m.root().GetCondemned().GetStragglers(); len(left) != 1 || left[0].GetName() != "ann" {
				m.c.t.Errorf("the recovery has left %v behind, want ann", left)
			}
		},
	} {
		for _, restores := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, restored=%v", name, restores), func(t *testing.T) {
				inBubble(t, func(t *testing.T, c *cluster) {
					m := c.managers(1, nil)[0]
					file := m.user("ann", asViewer, day)
					m.rotateFully()
					older := m.mustBackup()
					m.rotateFully()
					if restores {
						m.kill()
						m = c.host("r1")
						m.mustRestore(older, false)
						m.removeDownNodes()
					}
					w := c.workers(1, m)[0]
					file = at(m, file)
					if err := c.freshRunner(file).run(readRoot); err != nil {
						t.Fatalf("before the end: %v", err)
					}
					end(m, w, file)
					var stderr strings.Builder
					if code := iostreams.Report(&stderr, c.freshRunner(file).run(readRoot), nil); code != iostreams.ExitError || !strings.Contains(stderr.String(), "user ann") {
						t.Errorf("after the end: exit code %d and %q, want 1 and the refusal of the user", code, &stderr)
					}
				})
			})
		}
	}
}

// removeDownNodes removes each node but h.
func (h *host) removeDownNodes() {
	ctx := h.c.t.Context()
	for _, v := range must(h.control().ListNodes(ctx, &controlv1.ListNodesRequest{})).GetNodes() {
		if x := id.Of(v.GetNode().GetId()); x != h.id {
			must(h.control().RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: x.String(), Force: true}))
		}
	}
}

func TestEndingTheWaitForANodeLocksOutNoUser(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		c.workers(1, m)[0].kill()
		file := m.user("ann", asViewer, day)
		m.rotate(&controlv1.RotateRootRequest{})
		c.until(2*time.Minute, "the next root signs", func() bool { return m.inPhase(inRenew) })
		var stderr strings.Builder
		runner := c.freshRunner(file)
		runner.streams.Err = &stderr
		if err := runner.run(readRoot); err != nil || stderr.Len() > 0 {
			t.Errorf("during the rotation: %v, %q; want no advice to renew", err, &stderr)
		}
		m.rotate(&controlv1.RotateRootRequest{Deadline: int64(time.Minute), OnStraggler: quarantine})
		c.until(5*time.Minute, "the end of the rotation", func() bool { return m.rotated(modelv1.RootOutcome_ROOT_OUTCOME_QUARANTINED) })
		time.Sleep(5 * time.Second)
		if err := c.freshRunner(file).run(readRoot); err != nil {
			t.Error(err)
		}
	})
}

func TestALeakedPreviousRootKeyLetsNobodyIn(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m, leaked := c.managers(1, nil)[0], cfssltest.NewRoot(t, "leaked")
		m.mustRotate(&controlv1.RotateRootRequest{Certificate: leaked.DER, Key: keyOf(t, leaked)}, []*host{m})
		ann := m.user("ann", asViewer, day)
		node, _ := m.credential()
		signer, who := must(issue.New([][]byte{leaked.DER}, leaked.Secret(t))), ann.Credential.Identity
		stolen := ann.Credential.TLS().PrivateKey.(*ecdsa.PrivateKey)
		try := func(key *ecdsa.PrivateKey, change func(*ca.UserProfile)) error {
			p := ca.UserProfile{Cluster: who.Cluster, User: who.User, Name: who.Name, Generation: who.Generation, Lifetime: time.Hour}
			change(&p)
			csr := must(ca.NewCSR(key))
			chain := must(signer.SignUser(p, must(signer.PrepareUser(p, must(ca.ParseCSR(csr)), time.Now())), csr))
			cc := c.dialAsUser(m, &contextstore.Context{Credential: must(ca.LoadUserCredential(chain, key, must(ca.ParseBundle(m.root().GetCertificates()))))})
			defer cc.Close()
			ctx, stop := context.WithTimeout(t.Context(), 5*time.Second)
			defer stop()
			_, err := controlv1.NewControlClient(cc).ListManagers(ctx, &controlv1.ListManagersRequest{})
			return err
		}
		for _, when := range []string{"while the root signs", "after its rotation"} {
			if err := try(stolen, func(*ca.UserProfile) {}); err != nil {
				t.Fatalf("%s, the user's own key: %v", when, err)
			}
			for name, err := range map[string]error{
				"another key":      try(newKey(), func(*ca.UserProfile) {}),
				"a new user":       try(newKey(), func(p *ca.UserProfile) { p.User = id.New() }),
				"a new generation": try(stolen, func(p *ca.UserProfile) { p.Generation++ }),
				"another name":     try(stolen, func(p *ca.UserProfile) { p.Name = "admin" }),
				"a later expiry":   try(stolen, func(p *ca.UserProfile) { p.Lifetime = month }),
			} {
				if err == nil {
					t.Errorf("%s, the swarm accepts a certificate with %s", when, name)
				}
			}
			m.rotateFully()
		}
		if err := c.tryCertificate(m, node); err == nil {
			t.Error("the swarm accepts the certificate of a node from the previous root")
		}
	})
}

func TestANodeWithoutRecordsDoesNotSayThatAContextHasEnded(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		file := m.user("ann", asViewer, day)
		m.rotateFully()
		used := c.freshRunner(file)
		if err := used.run(readRoot); err != nil {
			t.Fatal(err)
		}
		w := c.workers(1, m)[0]
		cc := must(rpc.Dial(w.port(), rpc.UserTLS(must(used.store.Get(jobContext)).Credential, rpc.Peer{Node: w.id, AnyRole: true}), rpc.WithDialer(c.net.stack("10.0.0.98").dial)...))
		defer cc.Close()
		ctx, stop := c.within(5 * time.Second)
		defer stop()
		if _, err := controlv1.NewControlClient(cc).ListManagers(ctx, &controlv1.ListManagersRequest{}); !ctl.Retryable(err) || strings.Contains(err.Error(), "remote error: tls") {
			t.Errorf("got %v, want a lost connection", err)
		}
	})
}

func TestARecoveryRenewsItsAdminAndEndsTheOtherContextsOfEarlierRoots(t *testing.T) {
	for _, when := range []string{"with the swarm's own CA", "after a move to an external CA", "during a move to an external CA"} {
		t.Run(when, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				m := c.managers(1, nil)[0]
				ws := c.workers(2, m)
				admin, other := c.freshRunner(m.user("root", modelv1.UserRole_USER_ROLE_ADMIN, day)), m.user("ann", asViewer, day)
				m.rotateFully()
				if root := cfssltest.NewRoot(t, "outside"); strings.Contains(when, "external") {
					if strings.HasPrefix(when, "during") {
						ws[1].kill()
					}
					m.rotate(&controlv1.RotateRootRequest{Certificate: root.DER, External: []*modelv1.ExternalCA{c.cfssl(root, "10.0.0.80").At}})
					time.Sleep(2 * time.Minute)
				}
				var stderr strings.Builder
				streams := *admin.streams
				streams.Err, streams.DialManager = &stderr, admin.dial
				if strings.HasPrefix(when, "after") {
					waiting := &controlv1.CondemnNodeRequest{RequestId: requestID(), Ref: ws[0].name, OnStraggler: modelv1.StragglerPolicy_STRAGGLER_POLICY_WAIT}
					if _, err := m.control().CondemnNode(t.Context(), waiting); err == nil || !strings.Contains(err.Error(), "cannot wait for the users") {
						t.Errorf("a recovery that is to wait: got %v, want a refusal", err)
					}
				}
				code := cli.Main(t.Context(), strings.Fields("ctl --context "+jobContext+" node rm --compromised --force --deadline 2m "+ws[0].name), streams)
				if left := m.root().GetCondemned().GetStragglers(); code != iostreams.ExitPartial || len(left) == 0 || left[len(left)-1].GetName() != "ann" {
					t.Errorf("exit code %d, left behind %v, %q; want 4 and ann", code, left, &stderr)
				}
				time.Sleep(5 * time.Second)
				if adminErr, otherErr := admin.run(readRoot), c.freshRunner(other).run(readRoot); adminErr != nil || otherErr == nil {
					t.Errorf("the admin gets %v, and the other user %v; want that only the admin has access", adminErr, otherErr)
				}
			})
		})
	}
}

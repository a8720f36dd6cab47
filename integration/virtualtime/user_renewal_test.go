package virtualtime

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/ca"
	ctl "github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/user"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A remoteJob runs commands with a stored context on a machine without a daemon.
type remoteJob struct {
	c       *cluster
	streams *iostreams.Streams
	store   *contextstore.Store
	dial    func(ctx context.Context, address string) (net.Conn, error)
	// routine lets rotate use the default policy, with a deadline of an hour.
	routine bool
}

const jobContext = "nightly"

func (h *host) remoteJob() remoteJob {
	return h.c.jobWith(h.user(jobContext, modelv1.UserRole_USER_ROLE_ROTATOR, 20*24*time.Hour))
}

func (c *cluster) jobWith(who *contextstore.Context) remoteJob {
	home := c.t.TempDir()
	streams := iostreams.Streams{Out: io.Discard, Err: io.Discard, LookupEnv: func(name string) (string, bool) { return map[string]string{"HOME": home}[name], name == "HOME" }}
	j := remoteJob{c: c, streams: streams.WithDefaults(), store: contextstore.Open(streams.Getenv), dial: c.net.stack("10.0.0.99").dial}
	if err := j.store.Add(jobContext, who); err != nil {
		c.t.Fatal(err)
	}
	return j
}

// run runs one command.
func (j remoteJob) run(command func(context.Context, *ctl.Conn) error) error {
	who, err := j.store.Get(jobContext)
	if err != nil {
		return err
	}
	var keepErr error
	api := ctl.New(j.streams, ctl.Managers(who)).WithRemote(ctl.Remote{
		UserContext: who, Name: jobContext, Discover: true, Dial: j.dial,
		Keep: func(who *contextstore.Context) { keepErr = j.store.UpdateManagers(jobContext, who) },
	})
	defer api.Close()
	ctx, stop := j.c.within(10 * time.Minute)
	defer stop()
	err = command(ctx, api)
	return errors.Join(err, keepErr)
}

func readRoot(ctx context.Context, api *ctl.Conn) error {
	_, err := ctl.Read(ctx, api, controlv1.ControlClient.GetRoot, &controlv1.GetRootRequest{})
	return err
}

// dieInRenewal runs a command that connects, calls between, and is killed before it has stored the answer to its renewal.
func (j remoteJob) dieInRenewal(between func()) {
	j.c.t.Helper()
	err := j.run(func(ctx context.Context, api *ctl.Conn) error {
		if err := readRoot(ctx, api); err != nil {
			return err
		}
		between()
		if err := ctl.PrepareRenewal(ctx, api); err != nil {
			return err
		}
		key, err := j.store.PendingKey(jobContext)
		if err != nil {
			return err
		}
		csr, err := ca.NewCSR(key)
		if err != nil {
			return err
		}
		_, err = ctl.Change(ctx, api, controlv1.ControlClient.RenewUser, &controlv1.RenewUserRequest{RequestId: requestID(), Csr: csr})
		return err
	})
	if err != nil {
		j.c.t.Fatal(err)
	}
}

// rotateUntilRenewal starts a root rotation for which users must renew, and waits until the next root signs.
func (h *host) rotateUntilRenewal() {
	h.rotate(&controlv1.RotateRootRequest{OnStraggler: quarantine})
	h.c.until(2*time.Minute, "the next root signs", func() bool { return h.inPhase(inRenew) })
}

func TestAJobThatDiesWhileItRenewsItsCertificateKeepsItsAccess(t *testing.T) {
	t.Run("the rotation ends", func(t *testing.T) {
		inBubble(t, func(t *testing.T, c *cluster) {
			ms := c.managers(3, nil)
			ms[0].ready(3)
			j := ms[0].remoteJob()
			j.dieInRenewal(ms[0].rotateUntilRenewal)
			c.until(time.Minute, "the end of the rotation", func() bool { return ms[0].rotated(modelv1.RootOutcome_ROOT_OUTCOME_DONE) })
			ms[0].kill()
			time.Sleep(time.Minute)
			if err := j.run(readRoot); err != nil {
				t.Errorf("the next command: %v", err)
			}
		})
	})
	t.Run("the managers forget the previous root", func(t *testing.T) {
		inBubble(t, func(t *testing.T, c *cluster) {
			m := c.managers(1, nil)[0]
			j := m.remoteJob()
			j.dieInRenewal(m.rotateUntilRenewal)
			time.Sleep(61 * time.Minute)
			if root := m.record().GetRoot(); root.GetRotation() != nil || len(root.GetVia()) > 0 {
				t.Fatalf("the swarm still has the previous root: %v", root)
			}
			err := j.run(func(ctx context.Context, api *ctl.Conn) error { _, err := user.Renew(ctx, api, jobContext); return err })
			if err = errors.Join(err, j.run(readRoot)); err != nil {
				t.Errorf("the next renewal and the command after it: %v", err)
			}
		})
	})
	t.Run("routine rotations follow", func(t *testing.T) {
		inBubble(t, func(t *testing.T, c *cluster) {
			m := c.managers(1, nil)[0]
			j := m.remoteJob()
			j.dieInRenewal(m.rotateFully)
			for range ca.MaxPreviousRoots + 1 {
				m.rotateFully()
			}
			time.Sleep(time.Minute)
			if err := j.run(readRoot); err != nil {
				t.Errorf("the next command: %v", err)
			}
		})
	})
	t.Run("the rotation is aborted", func(t *testing.T) {
		inBubble(t, func(t *testing.T, c *cluster) {
			m := c.managers(1, nil)[0]
			j := m.remoteJob()
			m.user("straggler", asViewer, 0)
			j.dieInRenewal(m.rotateUntilRenewal)
			if _, err := m.control().AbortRootRotation(t.Context(), &controlv1.AbortRootRotationRequest{RequestId: requestID()}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Minute)
			if err := j.run(readRoot); err != nil {
				t.Errorf("the next command: %v", err)
			}
			c.until(time.Minute, "the end of the rotation", func() bool { return m.rotated(modelv1.RootOutcome_ROOT_OUTCOME_ABORTED) })
		})
	})
}

func TestAUserWhomARotationHasLeftBehindIsToldToAskAnAdmin(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		j := m.remoteJob()
		if _, err := j.store.PendingKey(jobContext); err != nil { // a renewal that never reached the managers
			t.Fatal(err)
		}
		m.rotate(&controlv1.RotateRootRequest{Deadline: int64(time.Minute), OnStraggler: modelv1.StragglerPolicy_STRAGGLER_POLICY_QUARANTINE})
		c.until(5*time.Minute, "the end of the rotation", func() bool { return m.rotated(modelv1.RootOutcome_ROOT_OUTCOME_QUARANTINED) })
		time.Sleep(5 * time.Second)
		var stderr strings.Builder
		if code := iostreams.Report(&stderr, j.run(readRoot), nil); code != iostreams.ExitError || !strings.Contains(stderr.String(), "ctl user renew nightly -o FILE") {
			t.Errorf("exit code %d and %q, want 1 and the command of the admin", code, &stderr)
		}
	})
}

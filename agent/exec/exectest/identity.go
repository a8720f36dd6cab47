package exectest

import (
	"context"
	"os"
	"slices"
	"syscall"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

// UseIdentities gives certificates to the containers that start from now on. Their files belong to the user of this process.
func (h *Host) UseIdentities(i exec.Identities) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.identities = i
}

// IdentityFiles returns the directory that the container of a task has at /run/identity.
func (h *Host) IdentityFiles(task id.ID) string { return h.usedIdentities().Files(task) }

func (h *Host) usedIdentities() exec.Identities {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.identities
}

// Signals returns those that the container of a task has got from Signal.
func (h *Host) Signals(task id.ID) []syscall.Signal {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.containers[task].signals)
}

func (c *controller) Signal(_ context.Context, sig syscall.Signal) error {
	found, _, _, err := c.find()
	if err != nil {
		return err
	}
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	if found == nil || !found.running {
		return exec.ErrGone
	}
	found.signals = append(found.signals, sig)
	return nil
}

func (c *controller) attachIdentity(ctx context.Context) error {
	settings, identities := c.spec.Template.GetIdentity(), c.host.usedIdentities()
	if settings == nil || identities == nil {
		return nil
	}
	uid, gid := uint32(os.Getuid()), uint32(os.Getgid()) //nolint:gosec // ids are not negative
	return identities.Attach(ctx, c.spec.Task, settings, &workloadv1.Owners{RootUid: uid, RootGid: gid, KeyUid: uid, KeyGid: gid})
}

func (c *controller) detachIdentity() error {
	if identities := c.host.usedIdentities(); identities != nil {
		return identities.Detach(c.spec.Task)
	}
	return nil
}

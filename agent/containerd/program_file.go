package containerd

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"slices"
	"time"

	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The program of a task can be one of its secrets or configs, usually a script.

// mountedFiles finds the secrets and configs of a task by their paths in its container.
type mountedFiles struct {
	files  containerFiles
	byPath map[string]*modelv1.FileReference
}

// newMountedFiles leaves out the secrets and configs below another mount of the service, which can hide them.
func newMountedFiles(image fs.FS, tmpl *modelv1.TaskTemplate, config imagespec.ImageConfig) mountedFiles {
	m := mountedFiles{newContainerFiles(image, volumeTargets(tmpl, config)), make(map[string]*modelv1.FileReference)}
	for _, r := range filespec.References(tmpl) {
		if resolved, err := m.files.resolve(r.GetTarget()); err == nil {
			m.byPath[resolved] = r
		}
	}
	return m
}

// at returns the secret or config to which an absolute path leads, or nil.
func (m mountedFiles) at(file string) *modelv1.FileReference {
	resolved, err := m.files.resolve(file)
	if err != nil {
		return nil
	}
	return m.byPath[resolved]
}

// An executor is the process that executes the program of a task.
type executor struct {
	user specs.User
	// overrides is true if the process has CAP_DAC_OVERRIDE, with which any execute bit of a file is enough. A user other than
	// root loses the capability when the program starts.
	overrides bool
}

// executorOf returns the executor for a container with the given user. That is runc, which still has the capabilities of the
// container, unless the init process or the launcher comes between runc and the program.
func (c *controller) executorOf(tmpl *modelv1.TaskTemplate, user specs.User) executor {
	container := tmpl.GetContainer()
	caps, err := capabilities([]string{capOverride}, container.GetCapAdd(), container.GetCapDrop()) // all defaults have it
	overrides := err != nil || slices.Contains(caps, capOverride) || container.GetCsiNode() != ""
	indirect := container.GetInit() && !c.spec.Exclusive || c.hasSecretVariables()
	return executor{user: user, overrides: overrides && (user.UID == 0 || !indirect)}
}

const capOverride = "CAP_DAC_OVERRIDE"

// check returns an error if e certainly cannot run a secret or config. It calls isScript only if the answer depends on that.
func (e executor) check(r *modelv1.FileReference, isScript func() bool) error {
	const read, execute = 0o4, 0o1
	rights := e.rights(r)
	mayExecute := rights&execute != 0 || e.overrides && r.GetMode()&0o111 != 0
	mayRead := rights&read != 0 || e.overrides && e.user.UID == 0
	if mayExecute && (mayRead || !isScript()) { // the interpreter of a script must read it
		return nil
	}
	return fmt.Errorf("user %d may not execute secret or config %s, which has mode %04o and owner %d:%d: add it with mode=0555, or with mode=0500,uid=%d",
		e.user.UID, r.GetName(), r.GetMode(), r.GetUid(), r.GetGid(), e.user.UID)
}

// rights returns the three bits of a file's mode that apply to the user.
func (e executor) rights(r *modelv1.FileReference) uint32 {
	switch {
	case r.GetUid() == e.user.UID:
		return r.GetMode() >> 6 & 0o7
	case r.GetGid() == e.user.GID || slices.Contains(e.user.AdditionalGids, r.GetGid()):
		return r.GetMode() >> 3 & 0o7
	}
	return r.GetMode() & 0o7
}

// scriptTimeout limits the wait for the data of a secret or config, which usually arrives with the task. After it, the
// file does not count as a script.
const scriptTimeout = 2 * time.Second

// isScript reports whether a secret or config is known to begin with "#!".
func (c *controller) isScript(ctx context.Context, r *modelv1.FileReference) bool {
	file, err := id.FromBytes(r.GetFile())
	if err != nil || c.spec.ReadFile == nil {
		return false
	}
	ctx, stop := context.WithTimeout(ctx, scriptTimeout)
	defer stop()
	data, err := c.spec.ReadFile(ctx, file)
	return err == nil && bytes.HasPrefix(data.Reveal(), []byte("#!"))
}

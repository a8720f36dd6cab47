package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/oci"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/tarcopy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// userFiles are the files with the names of users and groups.
var userFiles = []string{"passwd", "group"}

// onlyIDs matches a user and group whose names are not looked up.
var onlyIDs = lazy.Regexp(`^[0-9]+:[0-9]+$`)

// maxUserFile limits the copy of such a file. containerd refuses a larger one.
const maxUserFile = 10<<20 + 1

// withoutEmptyGroup turns "USER:" into "USER", and ":" into root. Stack files have them if a variable is not set.
func withoutEmptyGroup(user string) string {
	return orDefault(strings.TrimSuffix(user, ":"), "0")
}

// withUser sets the user and groups of a new container's process. Their names are those of the image.
func (r *Runtime) withUser(user string, groups []string) oci.SpecOpts {
	if onlyIDs().MatchString(user) && len(groups) == 0 {
		return oci.WithUser(user)
	}
	return func(ctx context.Context, cl oci.Client, c *containers.Container, s *specs.Spec) error {
		mounts, err := cl.SnapshotService(c.Snapshotter).Mounts(ctx, c.SnapshotKey)
		if err != nil {
			return err
		}
		return r.readSnapshot(mounts, func(dir string) error { return r.setImageUser(ctx, dir, s, user, groups) })
	}
}

// imageUser returns the user that withUser will set for the image that is mounted at dir, or its error.
func (r *Runtime) imageUser(ctx context.Context, dir string, tmpl *modelv1.TaskTemplate, config imagespec.ImageConfig) (specs.User, error) {
	defaults, err := defaultsNumbered(tmpl.GetDefaults())
	if err != nil {
		return specs.User{}, err
	}
	s := &specs.Spec{Process: &specs.Process{}, Linux: &specs.Linux{}}
	err = r.setImageUser(ctx, dir, s, defaults.user(config, tmpl.GetContainer()), tmpl.GetContainer().GetGroups())
	return s.Process.User, err
}

// setImageUser is setUser for the image that is mounted at dir.
func (r *Runtime) setImageUser(ctx context.Context, dir string, s *specs.Spec, user string, groups []string) error {
	root, err := tarcopy.OpenRoot(dir)
	if err != nil {
		return err
	}
	return errors.Join(r.setUser(ctx, root, s, orDefault(user, "0"), groups), root.Close())
}

// setUser sets the user and groups of the process in s. root is the root directory of its container.
//
// containerd reads copies of the container's files: the container or its image can have a pipe at
// /etc/passwd, and to open that blocks a thread for ever.
func (r *Runtime) setUser(ctx context.Context, root *tarcopy.Tree, s *specs.Spec, user string, groups []string) (err error) {
	if err := os.MkdirAll(r.cfg.RunDir, 0o700); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(r.cfg.RunDir, "users-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if !onlyIDs().MatchString(user) || len(groups) > 0 {
		if err := copyUserFiles(root, dir); err != nil {
			return fmt.Errorf("user %q: %w", user, err)
		}
	}
	copied := *s // with the same process
	copied.Root = &specs.Root{Path: dir}
	set := func(option oci.SpecOpts) error { return option(ctx, nil, &containers.Container{}, &copied) }
	if err := set(oci.WithUser(user)); err != nil {
		return fmt.Errorf("user %q: %w", user, err)
	}
	if name, _, group := strings.Cut(user, ":"); !group {
		if err := set(oci.WithAdditionalGIDs(name)); err != nil {
			return fmt.Errorf("groups of user %q: %w", name, err)
		}
	}
	if len(groups) > 0 {
		if err := set(oci.WithAppendAdditionalGroups(groups...)); err != nil {
			return fmt.Errorf("groups %q: %w", groups, err)
		}
	}
	s.Process = copied.Process
	return nil
}

// copyUserFiles copies the files with the names of users and groups to the same path in dir. They can
// be missing.
func copyUserFiles(root *tarcopy.Tree, dir string) error {
	if err := os.Mkdir(filepath.Join(dir, "etc"), 0o700); err != nil {
		return err
	}
	for _, name := range userFiles {
		from, err := root.OpenFile("/etc/" + name)
		if isMissing(err) {
			continue
		}
		if err != nil {
			return err
		}
		data, err := io.ReadAll(io.LimitReader(from, maxUserFile))
		if err := errors.Join(err, from.Close()); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, "etc", name), data, 0o600); err != nil {
			return err
		}
	}
	return nil
}

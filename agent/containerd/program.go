package containerd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/client"
	"github.com/opencontainers/image-spec/identity"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/containerd/containerinit"
	"github.com/skep-project/skep/internal/filespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// readImage mounts the files of an image while read runs. Its snapshot has the name of the container, which must not exist
// yet, so the removal of the task also finds what a crash has left.
func (c *controller) readImage(ctx context.Context, img client.Image, read func(root string) error) error {
	layers, err := img.RootFS(ctx)
	if err != nil {
		return err
	}
	snapshotter, err := c.snapshotter(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(c.taskDir(c.ContainerID()), 0o700), c.removeSnapshot(ctx)); err != nil {
		return err
	}
	leased, release, err := c.Lease(ctx) // against containerd's garbage collection
	if err != nil {
		return err
	}
	defer release()
	mounts, err := c.client.SnapshotService(snapshotter).View(leased, c.ContainerID(), identity.ChainID(layers).String())
	if err != nil {
		return err
	}
	return errors.Join(c.readSnapshot(mounts, read), c.removeSnapshot(ctx))
}

// maxResolvedPaths limits the work that an image can cause with its volumes and its PATH.
const maxResolvedPaths = 256

// findProgram looks for the program of a task in the files of its image. In doubt it returns nil: a mount can bring the
// program, and a capability can let any user execute it. If the program is a secret or config, checkFile judges it.
func findProgram(image fs.FS, tmpl *modelv1.TaskTemplate, config imagespec.ImageConfig, checkFile func(*modelv1.FileReference) error) error {
	c := tmpl.GetContainer()
	argv, err := arguments(config, c)
	if err != nil || len(c.GetDevices()) > 0 { // a CDI device can add mounts and variables
		return err
	}
	if tmpl.GetIdentity().GetLogin() && (argv[0] == ctlPath || argv[0] == path.Base(ctlPath)) {
		return nil
	}
	targets, paths := mountTargets(tmpl, config), programPaths(argv[0], environment(config, c, ""))
	if len(targets)+len(paths) > maxResolvedPaths {
		return nil
	}
	files, fault := newContainerFiles(image, targets), "no such file in the image"
	mounted := newMountedFiles(image, tmpl, config)
	for _, file := range paths {
		if !path.IsAbs(file) {
			file = workdir(config, c) + "/" + file
		}
		if r := mounted.at(file); r != nil {
			err := checkFile(r)
			if err == nil {
				return nil
			}
			fault = err.Error()
			continue
		}
		switch info, err := files.stat(file); {
		case isMissing(err):
		case err != nil:
			return nil
		case info.Mode().IsRegular() && info.Mode()&0o111 != 0:
			missing := files.missingInterpreter(file)
			if missing == "" {
				return nil
			}
			fault = fmt.Sprintf("its interpreter %q is not in the image", missing)
		default:
			fault = "it is not executable"
		}
	}
	return fmt.Errorf("program %q: %s", argv[0], fault)
}

func isMissing(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) }

// programPaths returns the files that a program's name can mean.
func programPaths(name string, env []string) (all []string) {
	if strings.Contains(name, "/") {
		return []string{name}
	}
	for dir := range strings.SplitSeq(searchPath(env), ":") {
		all = append(all, cmp.Or(dir, ".")+"/"+name)
	}
	return all
}

// searchPath returns the value of PATH.
func searchPath(env []string) string {
	search := defaultPath
	if at := slices.IndexFunc(env, func(v string) bool { return strings.HasPrefix(v, "PATH=") }); at >= 0 {
		search = env[at]
	}
	return strings.TrimPrefix(search, "PATH=")
}

// mountTargets returns the paths at which a container can have other files than its image.
func mountTargets(tmpl *modelv1.TaskTemplate, config imagespec.ImageConfig) []string {
	targets := append(volumeTargets(tmpl, config), "/dev", "/proc", "/run", "/sys", containerinit.Path)
	for _, r := range filespec.References(tmpl) {
		targets = append(targets, r.GetTarget())
	}
	return targets
}

// volumeTargets returns the paths of the mounts that the service and its image ask for.
func volumeTargets(tmpl *modelv1.TaskTemplate, config imagespec.ImageConfig) []string {
	targets := slices.Collect(maps.Keys(config.Volumes))
	for _, m := range tmpl.GetContainer().GetMounts() {
		targets = append(targets, m.GetTarget())
	}
	return targets
}

// containerFiles are the files of an image, with the paths that mounts will hide.
type containerFiles struct {
	image   fs.FS
	mounted map[string]int // the number of mounts at each path without links
}

func newContainerFiles(image fs.FS, targets []string) containerFiles {
	f := containerFiles{image, make(map[string]int)}
	for _, target := range targets {
		if resolved, err := (containerFiles{image: image}).resolve(target); err == nil {
			f.mounted[resolved]++
		}
	}
	return f
}

// withoutMount returns the files that one of the mounts finds at its target.
func (f containerFiles) withoutMount(target string) containerFiles {
	f.mounted = maps.Clone(f.mounted)
	if resolved, err := (containerFiles{image: f.image}).resolve(target); err == nil {
		f.mounted[resolved]--
	}
	return f
}

// maxPathSteps limits the names in a path, with those in its links. A longer one is not judged.
const maxPathSteps = 256

var errUnknownFile = errors.New("the image does not show this file")

func (f containerFiles) stat(file string) (fs.FileInfo, error) {
	resolved, err := f.resolve(file)
	if err != nil {
		return nil, err
	}
	return fs.Lstat(f.image, path.Join(".", resolved))
}

// resolve follows the links in an absolute path as a container does, so none leads out of the image. It passes missing
// directories, because mounts create them.
func (f containerFiles) resolve(file string) (string, error) {
	at, rest := "/", strings.Split(file, "/")
	for steps := 0; len(rest) > 0; steps++ {
		next := path.Join(at, rest[0])
		if rest = rest[1:]; f.mounted[next] > 0 || steps > maxPathSteps {
			return "", errUnknownFile
		}
		target, err := fs.ReadLink(f.image, path.Join(".", next))
		if err != nil {
			at = next
			continue
		}
		if path.IsAbs(target) {
			at = "/"
		}
		rest = append(strings.Split(target, "/"), rest...)
	}
	return at, nil
}

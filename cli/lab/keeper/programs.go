package keeper

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/lab/hosts"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/bundle"
	"github.com/skep-project/skep/internal/verifier"
)

// copyProgram creates the directory of the hosts' programs with a copy of this one, and returns it. So this program can have
// any name and place, and the hosts keep their version when it is upgraded.
func (d Dir) copyProgram() (bin string, err error) {
	bin = d.file("bin")
	if err := os.Mkdir(bin, 0o755); err != nil {
		return "", err
	}
	return bin, copyFile(bundle.Self, filepath.Join(bin, "ctl"))
}

// provideRuntime unpacks the runtime of the one file and returns its directory. For another ctl, it copies the runtime to bin from
// where the daemon would find it, and returns "".
func provideRuntime(l *hosts.Lab, bin string) (string, error) {
	dir, err := bundle.Unpack(bundle.Self, []string{filepath.Join(l.Dir(), ".runtime")}) // no host has this name
	if !errors.Is(err, bundle.ErrNone) {
		return dir, err
	}
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	for _, name := range []string{"containerd", "containerd-shim-runc-v2", "runc", verifier.Program, backupspec.Restic} {
		path, err := exec.LookPath(filepath.Join(filepath.Dir(self), name))
		if err != nil {
			path, err = exec.LookPath(name)
		}
		if err != nil && (name == verifier.Program || name == backupspec.Restic) { // only identities and backups need them
			continue
		}
		if err != nil {
			return "", iostreams.WithHint(fmt.Errorf("%w, and %s is neither beside it nor in PATH", bundle.ErrNone, name), `for bin/ctl of a clone, run "make runtime"; otherwise `+bundle.InstallHint)
		}
		if err := copyFile(path, filepath.Join(bin, name)); err != nil {
			return "", err
		}
	}
	return "", nil
}

// shareRuntime links the unpacked runtime to where the daemon of a host would unpack it. That saves seconds and memory for each host.
func shareRuntime(runtime string, h *hosts.Host) error {
	if runtime == "" {
		return nil
	}
	dir := filepath.Join(bundle.Parents(filepath.Join(h.Dir(), "state"))[0], filepath.Base(runtime))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	programs, err := os.ReadDir(runtime)
	for _, p := range programs {
		err = errors.Join(err, os.Link(filepath.Join(runtime, p.Name()), filepath.Join(dir, p.Name())))
	}
	return err
}

func copyFile(from, to string) error {
	r, err := os.Open(from)
	if err != nil {
		return err
	}
	defer r.Close()
	w, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o755)
	if err != nil {
		return err
	}
	_, err = io.Copy(w, r)
	return errors.Join(err, w.Close())
}

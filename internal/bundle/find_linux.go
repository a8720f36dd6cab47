package bundle

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/skep-project/skep/internal/installdir"
)

// Parents returns the directories for the runtimes of the node in stateDir. The second one belongs to the installation, and is for
// hosts that run no programs from /var.
func Parents(stateDir string) []string {
	return []string{filepath.Join(stateDir, "runtime"), installdir.Find().Lib() + "/runtime"}
}

// Find returns the absolute path of a program that releases ship with ctl. It takes the one in the one file, which it unpacks into
// one of parents, or else the one beside this program or in PATH.
func Find(program string, parents []string) (string, error) {
	if dir, err := Unpack(Self, parents); !errors.Is(err, ErrNone) {
		return filepath.Join(dir, program), err
	}
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	for _, name := range []string{filepath.Join(filepath.Dir(self), program), program} {
		if path, err := exec.LookPath(name); err == nil {
			return filepath.Abs(path)
		}
	}
	return "", fmt.Errorf("the program is neither in %s nor in PATH; each release has it", filepath.Dir(self))
}

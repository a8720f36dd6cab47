package containerd

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAProgramThatOnlyItsOwnerCanRunIsRefusedWithItsRepair(t *testing.T) {
	t.Parallel()
	program := filepath.Join(t.TempDir(), "ctl")
	if err := os.WriteFile(program, nil, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := checkExecutableByAll(program); err == nil || !strings.HasSuffix(err.Error(), "chmod o+x "+program) {
		t.Errorf("mode 0700: got %v, want the command that repairs it", err)
	}
	if err := errors.Join(os.Chmod(program, 0o701), checkExecutableByAll(program)); err != nil {
		t.Errorf("mode 0701: %v", err)
	}
}

package install

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/skep-project/skep/internal/rpc"
)

// keptSettings is a second name of the settings while dpkg deletes them.
const keptSettings = settings + ".kept"

// forgetPackage purges a Debian package that was removed, but keeps the node and its settings. Otherwise a later "apt purge" would
// delete both while the daemon runs.
func forgetPackage(ctx context.Context) error {
	const info = "/var/lib/dpkg/info/skep."
	if exists(info + "list") {
		if exists(settings) {
			if err := errors.Join(removeFile(keptSettings), os.Link(settings, keptSettings)); err != nil {
				return err
			}
		}
		// The script would delete the node. With the records of the unit, another package would take it for disabled.
		records, _ := filepath.Glob("/var/lib/systemd/deb-systemd-helper-enabled/*/skep.service") // the pattern is valid
		for _, path := range append(records, info+"postrm", "/var/lib/systemd/deb-systemd-helper-enabled/skep.service.dsh-also") {
			if err := removeFile(path); err != nil {
				return err
			}
		}
		if out, err := exec.CommandContext(ctx, "dpkg", "--purge", "skep").CombinedOutput(); err != nil {
			return fmt.Errorf("purge what is left of the package skep: %w: %s", err, rpc.OneLine(string(out), 300))
		}
	}
	if !exists(keptSettings) {
		return nil
	}
	return os.Rename(keptSettings, settings)
}

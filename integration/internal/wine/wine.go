// Package wine runs ctl for Windows under Wine, on a lab host without a daemon.
//
// SKEP_WINE names the root directory that tools/wine.sh has made. SKEP_WINDOWS names the directory with ctl.exe and probe.exe.
package wine

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

// commandLimit limits each command. The first start of Wine takes longest.
const commandLimit = 5 * time.Minute

// Prelude begins a line for a shell of the host. ctl and probe are then the programs for Windows, and their working directory is
// that of the line, which is Host.Dir on this machine.
const Prelude = "cd /run/skep-lab/host; PATH=/run/wine/bin:$PATH; "

// setup mounts the root directory $1, and starts Wine's own processes, which would otherwise keep the output of a command open.
const setup = `root=/run/wine/root
mkdir -p $root /run/wine/bin
mount --bind "$1" $root
mount --rbind /dev $root/dev
mount --rbind /proc $root/proc
mount --bind /run/skep-lab/host $root/mnt
mount -t tmpfs tmp $root/tmp
enter="chroot $root env -i -C /mnt PATH=/usr/bin HOME=/tmp LANG=C.UTF-8 WINEDEBUG=-all WINEDLLOVERRIDES=mscoree,mshtml="
for name in ctl probe; do
	printf '#!/bin/sh\nexec %s wine %s.exe "$@"\n' "$enter" $name >/run/wine/bin/$name
	chmod +x /run/wine/bin/$name
done
$enter sh -c 'mkdir /tmp/.wine && wineserver -p && wine wineboot' >/run/wine/log 2>&1 || { cat /run/wine/log; exit 1; }`

// Need states that a test calls Boot. Such a test is long, because Wine takes minutes to install.
func Need(t *testing.T) {
	t.Helper()
	testenv.Long(t)
	testenv.Built(t, "SKEP_WINE")
	testenv.Built(t, "SKEP_WINDOWS")
}

// A Desk is a host with Wine. Its methods end the test after an error.
type Desk struct {
	*testing.T
	Host *lab.Host
}

// Boot adds a desk to a lab.
func Boot(t *testing.T, l *lab.Lab) Desk {
	h, err := l.Host("windows")
	d := Desk{t, h}
	d.Check(err)
	d.Check(os.CopyFS(h.Dir(), os.DirFS(os.Getenv("SKEP_WINDOWS"))))
	d.Check(h.Boot(t.Context()))
	d.Write("setup.sh", setup)
	root, err := h.Share(t.Context(), os.Getenv("SKEP_WINE"))
	d.Check(err)
	d.Run(0, "sh -e setup.sh '"+root+"'")
	return d
}

// Check ends the test unless err is nil.
func (d Desk) Check(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

// Write writes a file below the working directory.
func (d Desk) Write(name, text string) {
	d.Helper()
	file := filepath.Join(d.Host.Dir(), name)
	d.Check(os.MkdirAll(filepath.Dir(file), 0o755))
	d.Check(os.WriteFile(file, []byte(text), 0o600))
}

// Run returns the standard output of a line, which must exit with the code and print every text in want.
func (d Desk) Run(code int, line string, want ...string) string {
	d.Helper()
	ctx, stop := context.WithTimeout(d.Context(), commandLimit)
	defer stop()
	r, err := d.Host.Shell(ctx, Prelude+line)
	out := r.Stdout + r.Stderr
	if err != nil || r.Code != code || slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(out, text) }) {
		d.Fatalf("%s: exit code %d, %v; want %d and %q\n%s", line, r.Code, err, code, want, out)
	}
	return r.Stdout
}

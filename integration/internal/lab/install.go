package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
)

// Install gives a host the programs of Debian packages until it is off, without starting them. This machine and the other hosts
// do not get them, so a test can use programs that would harm this machine, such as another firewall. The first call on a
// machine downloads the packages.
func (h *Host) Install(ctx context.Context, packages ...string) error {
	dir, err := storedPackages(ctx, packages)
	if err == nil {
		dir, err = h.Share(ctx, dir)
	}
	if err != nil {
		return fmt.Errorf("lab: install %s on %s: %w", strings.Join(packages, ", "), h.Name(), err)
	}
	r, err := h.Exec(ctx, "sh", "-c", installPackages, "sh", dir)
	if err == nil && r.Code != 0 {
		err = fmt.Errorf("exit code %d: %s", r.Code, strings.TrimSpace(r.Stderr))
	}
	if err != nil {
		return fmt.Errorf("lab: install %s on %s: %w", strings.Join(packages, ", "), h.Name(), err)
	}
	return nil
}

// storing lets hosts that install at the same time share one download.
var storing sync.Mutex

// storedPackages returns the directory with the files of the packages, in the cache directory of the user.
func storedPackages(ctx context.Context, packages []string) (string, error) {
	storing.Lock()
	defer storing.Unlock()
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	stored := filepath.Join(cache, "skep", "lab-packages", strings.Join(packages, "+"))
	if _, err := os.Stat(stored); !errors.Is(err, fs.ErrNotExist) {
		return stored, err
	}
	if err := os.MkdirAll(filepath.Dir(stored), 0o755); err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(filepath.Dir(stored), "download-")
	if err != nil {
		return "", err
	}
	if _, err := downloadPackages(ctx, dir, packages); err != nil {
		return "", errors.Join(err, os.RemoveAll(dir))
	}
	return stored, errors.Join(os.Chmod(dir, 0o755), os.Rename(dir, stored))
}

// installPackages unpacks the packages in the directory $1, and then does what their own scripts do. All files go to mounts of
// the host: /usr, to which /lib and /sbin are links, becomes one first. The entry "./" is stripped, because all hosts share that directory with
// the machine, and tar gives each directory the mode 0700 while it works.
const installPackages = `set -e
for link in /bin /sbin /lib; do
	[ -L $link ] || { echo "$link is no link to a directory in /usr" >&2; exit 1; }
done
if ! [ -e /run/skep-lab/usr ]; then
	mkdir -p /run/skep-lab/usr/files /run/skep-lab/usr/work
	mount -t overlay skep-lab -o lowerdir=/usr,upperdir=/run/skep-lab/usr/files,workdir=/run/skep-lab/usr/work /usr
fi
cd "$1/archives"
for package in *.deb; do
	[ -e "$package" ] || continue # this machine has all of them
	dpkg-deb --fsys-tarfile "$package" | tar -xC / --strip-components=1 --no-overwrite-dir --keep-directory-symlink --exclude=./var --exclude=./opt
done
if [ -e /usr/sbin/xtables-nft-multi ] && ! [ -e /usr/sbin/iptables ]; then
	for name in iptables ip6tables; do
		for suffix in '' -save -restore; do ln -s xtables-nft-multi /usr/sbin/$name$suffix; done
	done
fi
if [ -d /usr/share/ufw ] && ! [ -e /etc/ufw/ufw.conf ]; then
	cp /usr/share/ufw/ufw.conf /usr/share/ufw/*.init /usr/share/ufw/iptables/*.rules /etc/ufw/
fi
actions=/usr/share/polkit-1/actions/org.fedoraproject.FirewallD1
if [ -e $actions.server.policy.choice ] && ! [ -e $actions.policy ]; then
	cp $actions.server.policy.choice $actions.policy
fi
grep -q ^messagebus: /etc/passwd || echo messagebus:x:999:999::/nonexistent:/usr/sbin/nologin >>/etc/passwd
`

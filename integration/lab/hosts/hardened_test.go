//go:build lab

package hosts

import (
	"os"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

func TestContainersWithoutRootWorkOnAHardenedHost(t *testing.T) {
	s := fixture.NewHosts(t, "m1")
	s.Patience = time.Minute
	if err := s.Hosts["m1"].StopDaemon(s.Ctx); err != nil {
		t.Fatal(err)
	}
	s.Must("m1", "mount -o remount,bind,noexec,nosuid,nodev /var/lib/skep && mount -o remount,noexec /tmp && mount -o remount,hidepid=2 /proc")
	s.Must("m1", "umask 077; setsid -f ctl daemon >/tmp/daemon.log 2>&1 </dev/null")
	s.Until("m1", "cat /tmp/daemon.log", "daemon is ready")
	s.Must("m1", "ctl swarm init && ctl network create shop && echo hidden | ctl secret create password -")
	s.Must("m1", "ctl service create -q --no-resolve-image --name web --network shop --health-tcp 80 "+
		"alpine sh -c 'mkdir /www && echo served >/www/page && exec httpd -f -h /www'")
	for _, userns := range []string{"host", "private"} {
		s.Must("m1", "ctl service create -q --no-resolve-image --name "+userns+" --userns "+userns+" --network shop --user 1000 --init "+
			"--secret password --mount source="+userns+",target=/data alpine sleep 1d")
		s.Must("m1", "ctl exec "+userns+" sh -c 'ls /data && cat /etc/hosts /etc/hostname /run/secrets/password && wget -qO- http://web/page'", "hidden", "served")
	}
	if open := s.Must("m1", "find /var/lib/skep -mindepth 1 -maxdepth 1 -perm /066"); open != "" {
		t.Errorf("other users can read or write these parts of the state, want none:\n%s", open)
	}
}

//go:build lab

package hosts

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/hostsetup"
	"github.com/skep-project/skep/integration/internal/lab"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

func TestContainersWithoutRootWorkOnAHardenedHost(t *testing.T) {
	s := fixture.NewHosts(t, "m1")
	s.Patience = time.Minute
	h := s.Hosts["m1"]
	if err := errors.Join(h.StopDaemon(s.Ctx), hostsetup.Configure(s.Ctx, s.Lab, h, hostsetup.Noexec, hostsetup.Umask), h.StartDaemon(s.Ctx)); err != nil {
		t.Fatal(err)
	}
	s.Until("m1", "ctl info", "Swarm: inactive")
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

//go:build lab

package production

import (
	"errors"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
)

// saveWithStops is a save command that stops at the step which the file "stop-at" names, such as "2 before": before it
// replaces the file with a line of two keys.
const saveWithStops = `cat >/var/lib/skep/save <<'END'
cd /var/lib/skep
step() { if [ "$(cat stop-at)" = "$keys $1" ]; then echo "$keys $1" >stopped; sleep 600; fi; }
cat >key.new
keys=$(wc -w <key.new)
step before
mv key.new key
step after
END
: >/var/lib/skep/stop-at`

func TestAllManagersUnlockThemselvesAfterAPowerCutAtEachStepOfARotation(t *testing.T) {
	names := []string{"dev01", "dev02", "dev03"}
	s := fixture.NewHostsWithoutPower(t, names...)
	s.Patience = 2 * time.Minute
	powerOn := func() {
		for _, h := range s.Hosts {
			err := errors.Join(h.Boot(s.Ctx), h.StartDaemon(s.Ctx, "--unlock-save-command", "sh /var/lib/skep/save", "--unlock-command", "cat /var/lib/skep/key"))
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	powerOn()
	for _, name := range names {
		s.Until(name, "ctl info", "Swarm: inactive")
		s.Must(name, saveWithStops)
	}
	s.Must("dev01", "ctl swarm init --autolock --default-network host")
	join := "ctl swarm join --token " + s.Must("dev01", "ctl swarm join-token -q manager | tr -d '\n'") + " dev01:2377"
	s.Must("dev02", join)
	s.Must("dev03", join)

	for _, step := range []string{"2 before", "2 after", "1 before", "1 after"} {
		for _, name := range names {
			s.Until(name, `[ "$(cat /var/lib/skep/key)" = "$(ctl swarm unlock-key -q)" ] && echo current`, "current")
			s.Must(name, "cd /var/lib/skep; : >stopped; echo "+step+" >stop-at")
		}
		s.Must("dev01", "setsid -f ctl swarm unlock-key --rotate >/dev/null 2>&1")
		for _, name := range names {
			s.Until(name, "cat /var/lib/skep/stopped", step)
			s.Must(name, ": >/var/lib/skep/stop-at")
		}
		for _, h := range s.Hosts {
			if err := h.Kill(); err != nil {
				t.Fatal(err)
			}
		}
		powerOn()
		for _, name := range names {
			s.Until(name, "ctl info", "Swarm: active")
		}
	}
	s.Until("dev01", "ctl swarm unlock-key --check && ctl info", "unlock key 5")
}

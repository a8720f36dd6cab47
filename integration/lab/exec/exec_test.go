//go:build lab

package exec

import (
	"os"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// TestUsersLookIntoRunningTasks uses the tasks of the worker w1 from m2, a manager that does not lead.
func TestUsersLookIntoRunningTasks(t *testing.T) {
	s := fixture.NewSwarm(t, "m1", "m2", "w1")
	for host, role := range map[string]string{"m2": "manager", "w1": "worker"} {
		s.Must(host, "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q "+role))+" m1:2377")
	}
	s.Must("w1", "mkdir -p /tmp/fixed")
	s.Must("m1", `ctl service create -q --name web --env FROM=service --constraint node.hostname==w1 --stop-grace-period 1s `+
		`--mount type=bind,source=/tmp/fixed,target=/fixed,readonly alpine sleep 1d`)
	t.Run("programs", func(*testing.T) { programs(s) })
	t.Run("files", func(*testing.T) { files(s) })
	t.Run("usage", func(*testing.T) { usage(s) })
	t.Run("one-off commands", func(t *testing.T) { oneOffCommands(s.In(t)) })
	t.Run("loaded images", func(*testing.T) { loadedImages(s) })
	t.Run("permissions", func(*testing.T) { permissions(s) })
	t.Run("an image without a shell", func(t *testing.T) { withoutShell(s.In(t)) })
	t.Run("forwards", func(t *testing.T) { forwards(s.In(t)) })
	t.Run("one-off commands during a restart", func(t *testing.T) { oneOffDuringRestart(s.In(t)) })
	t.Run("nothing is left", func(*testing.T) { nothingLeft(s) })
}

func programs(s *fixture.Stage) {
	s.Must("m2", `ctl exec -e MORE=flag -w /etc web.1 sh -c 'echo $FROM $MORE $PWD'`, "service flag /etc")
	s.Must("m2", `ctl exec -u nobody web.1 id -u`, "65534")
	s.MustExit("m2", `ctl exec web.1 sh -c 'echo out; echo err >&2; exit 7' 2>/dev/null`, 7, "out")
	s.MustExit("m2", `ctl exec web.1 sh -c 'kill -9 $$'`, 137)
	s.MustExit("m2", `ctl exec web.1 no-such-program`, 127, "no-such-program")
	s.MustExit("m2", `ctl exec web.1 /etc`, 126, "ctl: exec: ")
	s.MustExit("m2", `ctl exec web.2 true`, 125, `task "web.2" not found`)
	s.Must("m2", `head -c 5000001 /dev/urandom >/tmp/random && ctl exec -i web.1 cat </tmp/random | cmp - /tmp/random`)
	s.Must("m2", `script -qec 'stty rows 33 cols 99; ctl exec -it web.1 sh -c "stty size; tty"' /dev/null`, "33 99", "/dev/pts/")
	s.MustExit("m2", `timeout --preserve-status -s INT 2 ctl exec web.1 sh -c 'trap "exit 9" INT; while :; do sleep 0.1; done'`, 9)
	s.Must("m2", `ctl exec -d web.1 sh -c 'echo done >/tmp/detached'`)
	s.Until("m2", `ctl exec web.1 cat /tmp/detached`, "done")
}

func files(s *fixture.Stage) {
	s.Must("m2", `mkdir -p /tmp/site/sub && printf 1 >/tmp/site/a && printf 2 >/tmp/site/sub/b && ctl cp /tmp/site web.1:/srv/ && ctl cp /tmp/site/. web.1:/srv/new`)
	s.Must("m2", `ctl exec web.1 sh -c 'cat /srv/site/a /srv/new/sub/b && stat -c %u /srv/new/a'`, "120\n")
	s.Must("m2", `ctl cp web.1:/srv/site /tmp/back && diff -r /tmp/site /tmp/back`)
	s.Must("m2", `ctl cp web.1:/srv/site - | tar tf -`, "site/sub/b")
	s.Must("m2", `tar cf - -C /tmp site | ctl cp - web.1:/tmp && ctl exec web.1 cat /tmp/site/sub/b`, "2")
	s.Must("m2", `ctl exec web.1 ln -s /proc/1/root/etc/hostname /srv/evil && ctl cp -L web.1:/etc/hostname /tmp/hostname`)
	s.MustExit("m2", `ctl cp -L web.1:/srv/evil /tmp/evil`, 1)
	s.MustExit("m2", `ctl cp /tmp/site/a web.1:/fixed/`, 1, "read-only file system")
	s.MustExit("m2", `ctl cp web.1:/none /tmp/`, 1, "no such file or directory")
	s.Must("w1", `test -z "$(ls /tmp/fixed)"`)
}

func usage(s *fixture.Stage) {
	s.Must("m2", `ctl top web.1`, "CMD", "sleep 1d")
	s.Must("m2", `ctl stats --no-stream web`, "web.1", "w1", "KiB / ")
}

// saveImage writes what "docker save own:1" would to /tmp/own.tgz: an image with the files of a task, which no registry has.
const saveImage = `mkdir /tmp/own && cd /tmp/own && ctl cp web.1:/bin - >layer.tar &&
	arch=$(ctl version --format '{{.Client.Arch}}') sum=$(sha256sum layer.tar | cut -c-64) &&
	echo '{"os":"linux","architecture":"'$arch'","config":{"Env":["FROM=archive"]},"rootfs":{"type":"layers","diff_ids":["sha256:'$sum'"]}}' >config.json &&
	echo '[{"Config":"config.json","RepoTags":["own:1"],"Layers":["layer.tar"]}]' >manifest.json && tar czf /tmp/own.tgz *`

func loadedImages(s *fixture.Stage) {
	s.Must("m2", saveImage)
	s.MustExit("m2", `head -c 100000 /tmp/own.tgz | ctl image load --node w1 -`, 1, "load images on w1: read the archive of images")
	s.Must("m2", `cat /tmp/own.tgz | ctl image load -`, "m1: loaded own:1\nm2: loaded own:1\nw1: loaded own:1\n")
	s.Must("m2", `ctl service create -q --name own --constraint node.hostname==w1 --no-resolve-image --update-monitor 0s --stop-grace-period 1s own:1 /bin/sleep 1d`)
	s.Must("m2", `ctl exec own.1 /bin/sh -c 'echo $FROM' && ctl service rm own`, "archive")
	s.Until("m1", `ctl audit ls --action LoadImage`, "node w1 (asked to load images)")
}

func permissions(s *fixture.Stage) {
	const eve = "export XDG_CONFIG_HOME=/run/eve; ctl --context eve " // lab hosts share the machine's home directory
	s.Must("m1", `ctl user create eve --role viewer -o /run/eve.ctx && XDG_CONFIG_HOME=/run/eve ctl context create eve --from /run/eve.ctx`)
	for _, line := range []string{`exec web.1 true`, `cp web.1:/etc/hosts /tmp/hosts`, `top web.1`, `port-forward web 0:80`, `service run web true`} {
		if r := s.Run("m1", eve+line); r.Code == 0 || !strings.Contains(r.Stderr, "the role operator is required") {
			s.Errorf("a viewer runs %s: exit code %d, %s", line, r.Code, r.Stderr)
		}
	}
	s.Must("m1", eve+`stats --no-stream web.1`, "web.1")
	const list = `ctl audit ls --action Exec --format '{{.Who}} {{.Objects}}'`
	s.Until("m1", list, "user:uid:0 task web.1 (asked to run sh), node w1")
	if trail := s.Must("m1", `ctl audit ls --format json`); strings.Contains(trail, "exit 7") || strings.Contains(trail, "MORE=flag") {
		s.Error("the audit trail contains an argument of a program")
	}
}

// nothingLeft ends the client of a program, and then the daemon of the client's manager.
func nothingLeft(s *fixture.Stage) {
	const running = `pgrep -f 'sleep 987[0-9]' || true`
	start := func() {
		s.Must("m2", `ctl exec web.1 sh -c 'sleep 9871 & setsid sleep 9872 & sleep 9873 & wait' >/dev/null 2>&1 & echo $! >/tmp/client`)
		s.Until("w1", `pgrep -f 'sleep 987[0-9]' | wc -l`, "4")
	}
	start()
	s.Must("m2", `kill -9 $(cat /tmp/client)`)
	s.Until("w1", running, "")
	start()
	if err := s.Hosts["m2"].KillDaemon(s.Ctx); err != nil {
		s.Fatal(err)
	}
	s.Until("w1", running, "")
	s.Must("w1", `pgrep -f 'sleep 1d'`)
	s.Until("m1", `ctl explain m2`, "the swarm has no leader, because too few managers respond\n  m2 (")
	if err := s.Hosts["m2"].StartDaemon(s.Ctx); err != nil {
		s.Fatal(err)
	}
	s.Until("m2", `ctl exec web.1 echo works`, "works")
}

//go:build lab

package machine

import (
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

const nextVersion = "v99.0.0"

// pack builds the deb or rpm of a ctl, and returns its path.
func (s stage) pack(format, ctl string) string {
	bin, built := s.TempDir(), filepath.Dir(os.Getenv("SKEP_BUNDLE"))
	beside := filepath.Dir(os.Getenv("SKEP_BIN"))
	s.command("ln", "-s", ctl, built+"/containerd", built+"/containerd-shim-runc-v2", built+"/static/runc",
		beside+"/skep-verify", beside+"/skep-restic", bin)
	return s.command("env", "COMPRESSION=gzip:1", root+"/packaging/"+format+".sh", bin, os.Getenv("SKEP_NFPM"), s.TempDir())
}

// rpmWithoutDependencies replaces rpm, whose database is empty on Debian.
const rpmWithoutDependencies = `printf '#!/bin/sh\nexec /usr/bin/rpm --nodeps "$@"\n' >/usr/local/bin/rpm && chmod +x /usr/local/bin/rpm`

// nextRelease returns the folder of a signed release of the tested source with nextVersion.
func (s stage) nextRelease() string {
	bin, dir := s.TempDir(), s.dir+"/release"
	s.check(os.Mkdir(dir, 0o755))
	// The environment is that of "make build", so that Go's cache has the packages.
	s.command("env", "CGO_ENABLED=0", "GOFIPS140=certified", "go", "build", "-C", root, "-trimpath", "-o", bin+"/ctl",
		"-ldflags", "-s -w -X github.com/skep-project/skep/internal/version.Version="+nextVersion, "./cmd/ctl")
	s.command("mv", s.pack("deb", bin+"/ctl"), dir+"/skep_99.0.0_"+runtime.GOARCH+".deb")
	s.command("mv", s.pack("rpm", bin+"/ctl"), dir+"/skep-99.0.0."+s.command("uname", "-m")+".rpm")
	s.write(dir+"/ctl_linux_"+runtime.GOARCH, s.oneFile(bin+"/ctl"))
	s.write(dir+"/VERSION", []byte(nextVersion+"\n"))
	s.command("sh", "-c", `cd "$0" && gzip -1 ctl_linux_* && sha256sum * >SHA256SUMS && ssh-keygen -q -Y sign -n skep-release -f ../key SHA256SUMS`, dir)
	return dir
}

// requests asks each manager for the published page until /run/stop exists, and prints one line for each request.
const requests = `sh -c 'until [ -e /run/stop ]; do for host in m1 m2 m3; do curl -sS -m 20 -o /dev/null -w "%{http_code}\n" http://$host:8080/hostname; done; sleep 0.05; done'`

const (
	listVersions = "ctl machine ls --format '{{.Hostname}}={{.Version}}' | xargs"
	listTasks    = "ctl service ps -q --filter desired-state=running web | sort"
)

func (s stage) wantVersions(want string) {
	s.Helper()
	if got := strings.TrimSpace(s.Must("desk", listVersions)); got != want {
		s.Errorf("got the versions %s, want %s", got, want)
	}
}

func TestASwarmIsUpgradedFromADeskWithoutAFailedRequest(t *testing.T) {
	testenv.Long(t)
	s := newStage(t, "m3", "desk", "m1", "m2", "m3", "w", "x")
	upgrade := "ctl machine upgrade --key " + files + "/key.pub --to " + s.give("desk", s.nextRelease())
	s.Must("desk", "cp "+s.give("desk", s.dir+"/ctl")+" /usr/local/bin/")
	s.long("w", "dpkg -i "+s.give("w", s.pack("deb", os.Getenv("SKEP_BIN"))), 0)
	s.Must("x", rpmWithoutDependencies)
	s.long("x", "rpm -i "+s.give("x", s.pack("rpm", os.Getenv("SKEP_BIN"))), 0)
	first := strings.TrimSpace(s.Must("desk", "ctl version --format '{{.Client.Version}}'"))
	before := strings.ReplaceAll("m1=V m2=V m3=V w=V x=V", "V", first)

	s.step("init and add make the swarm", func(s stage) {
		s.Must("m1", `echo 'SKEP_FLAGS="--metrics-addr 127.0.0.1:9323"' >/etc/default/skep`)
		s.long("desk", "ctl machine init root@m1", 0, "ctl now uses its context m1")
		s.long("desk", "ctl machine add --manager root@m2 admin@m3", 0, "the manager m2", "the manager m3")
		s.long("desk", "ctl service create --name web --replicas 4 --publish 8080:80 --stop-grace-period 1s alpine httpd -f -p 0.0.0.0:80 -h /etc", 0)
		s.Must("w", "nft 'table ip wall { chain in { type filter hook input priority 0; udp dport 51820 drop; }; }'")
		s.long("desk", "ctl machine add root@w root@x", 0, "the worker w", "the worker x", "UDP port 51820 may be blocked")
		s.Must("w", "nft delete table ip wall")
		s.wantVersions(before)
	})
	tasks := s.Must("desk", listTasks)
	load := s.start("desk", requests)

	s.step("a release with another key is refused", func(s stage) {
		s.Must("desk", "ssh-keygen -q -t ed25519 -N '' -f /run/other")
		s.MustExit("desk", upgrade+" --key /run/other.pub", 1, "it is signed with the unknown key")
	})

	s.step("a version that does not start stops at the first host", func(s stage) {
		for _, host := range []string{"m1", "m2", "m3"} {
			s.Must(host, "echo "+nextVersion+" >/run/broken")
		}
		back := regexp.MustCompile(`go back with "(ctl machine upgrade --previous m.)"`).FindStringSubmatch(s.long("desk", upgrade, 1, "Job for skep.service failed"))
		if back == nil {
			s.Fatal("the error has no command that takes one manager back")
		}
		s.long("desk", back[1], 0, "now has "+first)
		s.wantVersions(before)
		for _, host := range []string{"m1", "m2", "m3"} {
			s.Must(host, "rm /run/broken && ! ls /usr/local/lib/skep-incoming && ctl --version", first)
		}
	})

	s.step("the upgrade keeps every container", func(s stage) {
		const term = "curl -sS http://127.0.0.1:9323/metrics | grep ^skep_raft_term"
		s.Must("m1", term)
		s.long("desk", upgrade, 0)
		s.Must("m1", term)
		s.wantVersions(strings.ReplaceAll(before, first, nextVersion))
		s.Must("w", "dpkg-query -W skep", "99.0.0")
		s.Must("x", "/usr/bin/rpm -q skep", "99.0.0")
		if got := s.Must("desk", listTasks); got != tasks {
			s.Errorf("got the tasks\n%swant\n%s", got, tasks)
		}
	})

	s.step("a manager takes the swarm back, itself included", func(s stage) {
		s.long("m1", "ctl machine rm w x", 0, "Its volumes and images stay")
		s.Must("w", "! command -v ctl && ls /var/lib/skep")
		s.Must("x", "! command -v ctl && ls /var/lib/skep")
		s.long("m1", "ctl machine upgrade --previous", 0)
		s.wantVersions(strings.ReplaceAll("m1=V m2=V m3=V", "V", first))
	})

	s.Must("desk", "touch /run/stop")
	_, err := load.proc.Wait(s.Ctx)
	answers := string(s.read(load.log))
	if failed := strings.ReplaceAll(answers, "200\n", ""); err != nil || failed != "" || answers == "" {
		s.Errorf("%v; failed requests:\n%s", err, failed)
	}
	s.Logf("%d requests have succeeded", strings.Count(answers, "200\n"))

	s.step("the tasks of a removed manager run elsewhere", func(s stage) {
		s.long("desk", "ctl machine rm --purge m1", 0, "m1 is removed.")
		s.Must("desk", "ctl service ls", "4/4")
		s.Until("m1", listTraces, "")
	})
}

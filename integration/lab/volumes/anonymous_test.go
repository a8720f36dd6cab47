//go:build lab

package volumes

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
)

// TestDataBesideAMistypedMountIsReportedAndCanBeRescued follows the advice of "ctl explain" after a restart and a power failure.
func TestDataBesideAMistypedMountIsReportedAndCanBeRescued(t *testing.T) {
	s := fixture.NewSwarm(t, "m1")
	s.Patience = time.Minute
	if err := s.Lab.PushWithVolumes(s.Ctx, "library/db:latest", "/data"); err != nil {
		t.Fatal(err)
	}
	const kept = `ctl volume ls --format '{{.KeptFrom}}'`
	s.MustExit("m1", `ctl service create -q --name db --update-monitor 20s --stop-grace-period 1s --mount source=db,target=/date `+
		`db sh -c 'echo row >>/data/table; exec sleep 1d'`, 1, "db.1: it writes its data to /data,", "volume db at /date is empty")
	s.Must("m1", `ctl explain db`, "next: ctl service scale db=0", "ctl service update --mount-rm /date --mount-add source=db,target=/data db")
	s.Must("m1", `ctl exec db sh -c 'head -c 1500000 /dev/zero >/data/precious && sync'`)
	s.Must("m1", `ctl service update -q --update-monitor 4s --env-add A=1 db`) // it has not made the mounts
	s.Until("m1", kept, "db.1:/data (1")

	if err := errors.Join(s.Hosts["m1"].Kill(), s.Hosts["m1"].Boot(s.Ctx), s.Hosts["m1"].StartDaemon(s.Ctx)); err != nil {
		t.Fatal(err)
	}
	s.Until("m1", kept+` | grep -c db.1`, "2")
	s.Until("m1", `ctl exec db cat /data/table`, "row")
	s.Must("m1", `ctl service scale db=0`)
	s.Until("m1", `ctl events --since 10m --until 0s --filter type=volume`, "its slot has a larger copy and a newer copy")

	copied := strings.TrimSpace(s.Must("m1", `ctl volume ls --format '{{.Node}}/{{.Name}} {{.KeptFrom}}' | awk '/MiB/ {print $1}'`))
	s.Must("m1", `ctl volume use `+copied+` db`)
	s.Must("m1", `ctl service update -q --replicas 1 --mount-rm /date --mount-add source=db,target=/data db`)
	s.Must("m1", `ctl exec db ls /data`, "precious")
	s.Must("m1", `ctl volume prune --force`, "m1/db.1-kept-")
	s.Until("m1", `ctl events --since 10m --until 0s --filter type=volume`, "a command has removed it")
}

// TestOnlyAMountThatLosesDataFailsItsCommand uses the VOLUME lines of official images, and writes where their programs do.
func TestOnlyAMountThatLosesDataFailsItsCommand(t *testing.T) {
	s := fixture.NewSwarm(t, "m1")
	s.Patience = time.Minute
	const html = "/var/www/html"
	images := map[string]struct{ volumes, writes string }{
		"postgres17": {"/var/lib/postgresql/data", "/var/lib/postgresql/data/base"},
		"postgres18": {"/var/lib/postgresql", "/var/lib/postgresql/18/docker"},
		"mysql":      {"/var/lib/mysql", "/var/lib/mysql"},
		"mongo":      {"/data/db /data/configdb", "/data/db"},
		"redis":      {"/data", "/data/appendonlydir"},
		"wordpress":  {html, html + "/wp-admin " + html + "/wp-content/themes"},
		"nextcloud":  {html, html + "/core " + html + "/config"},
	}
	for name, image := range images {
		if err := s.Lab.PushWithVolumes(s.Ctx, "library/"+name+":latest", strings.Fields(image.volumes)...); err != nil {
			t.Fatal(err)
		}
	}
	const at = " --mount source=@a,target="
	for i, tt := range []struct{ image, flags, filled string }{
		{"postgres17", at + "/var/lib/postgresql/data", ""},
		{"postgres17", at + "/var/lib/postgresql", ""},
		{"postgres17", at + "/var/lib/postgres/data", "/var/lib/postgresql/data"},
		{"postgres18", at + "/var/lib/postgresql", ""},
		{"postgres18", at + "/var/lib/postgresql/data", "/var/lib/postgresql"},
		{"mysql", at + "/var/lib/mariadb", "/var/lib/mysql"},
		{"mongo", at + "/data/db", ""},
		{"mongo", at + "/var/data", "/data/db"},
		{"redis", at + "/data", ""},
		{"redis", at + "/data/db", "/data"},
		{"redis", at + "/date --mount target=/data", ""},
		{"wordpress", at + html + "/wp-content", ""},
		{"wordpress", at + html + "/wp-content --read-only", ""},
		{"nextcloud", at + html + "/config --mount source=@b,target=" + html + "/custom_apps", ""},
	} {
		name, monitor, code, want := fmt.Sprint(tt.image, "-", i), "4s", 0, ""
		if tt.filled != "" {
			monitor, code, want = "30s", 1, "it writes its data to "+tt.filled+","
		}
		s.MustExit("m1", fmt.Sprintf(`ctl service create -q --name %s --update-monitor %s%s %s sh -c 'for d in %s; do mkdir -p $d; echo data >$d/file; done; exec sleep 1d'`,
			name, monitor, strings.ReplaceAll(tt.flags, "@", name), tt.image, images[tt.image].writes), code, want)
	}
	if got := s.Run("m1", `ctl explain`); !strings.Contains(fmt.Sprint(got), "5 of 14 services need attention") {
		t.Errorf("ctl explain: got %v, want the five services whose commands have failed", got)
	}
}

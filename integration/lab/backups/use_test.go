//go:build lab

package backups

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

// dataInUse returns the short id of the data of the pinned volume db.
func (s *swarm) dataInUse() string {
	s.Helper()
	data := s.do(`ctl volume ls --format '{{if and .Pinned (eq .Name "db")}}{{.Data}}{{end}}' 2>/dev/null`)
	if data == "" {
		s.Fatal("the volume db has no id")
	}
	return data
}

// wantInUse checks that ls, inspect and the last event agree on the volume db. backup is the one that it was restored from, or "".
func (s *swarm) wantInUse(action, node, data, backup string) {
	s.Helper()
	want := strings.TrimSpace(node + " " + data + " " + backup)
	for _, view := range []struct{ command, want string }{
		{`ctl volume ls --format '{{if .Pinned}}{{.Node}} {{.Data}} {{printf "%.8s" .RestoredFrom}}{{end}}'`, want},
		{fmt.Sprintf(`ctl volume inspect --format '{{.Node}} {{printf "%%.%ds" .Data}} {{with .RestoredFrom}}{{printf "%%.8s" .Backup}}{{end}}' db`, len(data)), want},
		{`ctl events --since 1h --until 0s -f type=volume --format '{{.Action}}{{with .Actor.Attributes}} {{.node}} {{.data}} {{index . "backup"}}{{end}}' | tail -1`, action + " " + want},
	} {
		if got := s.do("(" + view.command + ") 2>/dev/null"); got != view.want {
			s.Errorf("%s printed %q, want %q", view.command, got, view.want)
		}
	}
}

func TestARestoreOnTheSameNodeCanBeUndoneAndRedone(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, (*lab.Host).CreateDisk, "dev02")
	s.createNotes("dev02", "")
	s.do("ctl volume ls")
	s.backUp(s.store.REST)
	original, backup := s.dataInUse(), s.do("ctl volume backup ls -q db")
	s.write("second")
	s.do("ctl volume backup create db")
	s.typed("volume-backups", "## Return to an earlier state", "ID="+backup)
	s.awaitNote("dev02", "first")
	restored := s.dataInUse()
	if restored == original {
		t.Errorf("the restored data has the id %s of the previous data", original)
	}
	s.wantInUse("restore", "dev02", restored, backup)
	s.do("ctl volume ls; ctl volume backup ls db", "RESTORED FROM", "restored\n")
	s.write("third")

	undo := func() {
		t.Helper()
		kept := s.do("ctl volume ls --format '{{.Name}}' | grep db-before-")
		s.refused("ctl volume use dev02/"+kept, "ctl service scale db=0")
		s.typed("volume-backups", "## Undo a restore", "db-before-TIME="+kept)
	}
	undo()
	s.awaitNote("dev02", "second")
	s.wantInUse("use", "dev02", original, "")
	undo()
	s.awaitNote("dev02", "third")
	s.wantInUse("use", "dev02", restored, backup)
	s.Must("dev02", "cat /var/lib/skep/volumes/db-before-*/_data/note", "second")
}

func TestFilesFromTheDiskOfALostHostBecomeTheVolume(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, (*lab.Host).CreateDisk, "dev02")
	s.createNotes("dev02", "")
	s.check(s.Hosts["dev02"].Kill())
	s.Until(s.manager, "ctl node ls", "Down")
	s.do("ctl volume create --node dev01 shop_saved; echo saved >/var/lib/skep/volumes/shop_saved/_data/note")
	s.typed("node-down", "### Continue without a backup", "shop_db=db", "dev03=dev01", "shop_data=db")
	s.awaitNote("dev01", "saved")
}

func TestAnInterruptedRestoreContinuesWithItsFiles(t *testing.T) {
	testenv.Long(t)
	const download = "/var/lib/skep/volumes/db_restore-*/_data"
	const identity = "stat -c '%i %w' " // a new file can get the number of a deleted one, but not its time of birth
	s := newSwarm(t, (*lab.Host).CreateDisk)
	s.createNotes("dev01", "")
	s.do("ctl exec db.1 dd if=/dev/urandom of=/data/large bs=1M count=5")
	s.backUp(s.store.REST)
	original := s.dataInUse()
	s.write("second")
	s.do("ctl service scale -q db=0; ctl volume restore -f db & until ctl service ls | grep db_restore; do sleep 0.05; done; kill -KILL $!")
	s.Until(s.manager, "ctl service ls | grep db_restore", "1/1 completed")
	if got := s.dataInUse(); got != original {
		t.Fatalf("the data %s is in use after the interrupt, want %s", got, original)
	}
	s.refused("ctl volume use dev01/$(ctl volume ls --format '{{.Name}}' | grep db_restore) db", "download")

	large := s.do("for f in " + download + "/note; do echo fir >$f; done; " + identity + download + "/large") // as if the job had not finished this file
	s.do("ctl volume restore -f db; ctl service scale -q db=1")
	s.awaitNote("dev01", "first")
	if got := s.do(identity + "/var/lib/skep/volumes/db/_data/large"); got != large {
		t.Errorf("the restored file is %q, want the file %q of the first download", got, large)
	}
	s.Until(s.manager, "(ctl service ls; ctl volume ls -q) | grep _restore", "")
}

//go:build lab

package backups

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/testenv"
)

// repositoryFlags writes a key, and returns the flags that name it, the login and the store.
func (s *swarm) repositoryFlags(location string) string {
	s.Helper()
	s.do("test -e backup.key || openssl rand -hex 32 >backup.key")
	return " --login-file s3.env --key-file backup.key --repository " + location + " "
}

// followBackupAdvice runs the one command that "ctl swarm check" gives for backups of volumes, which must then give none.
func (s *swarm) followBackupAdvice(want ...string) {
	s.Helper()
	const advice = "ctl swarm check | sed -n '/ctl volume backup/p'"
	s.do(s.do(advice), want...)
	if left := s.do(advice); left != "" {
		s.Errorf("the check still advises %q", left)
	}
}

// wantRestored restores the latest backup of a volume under a new name, and checks the names at its top.
func (s *swarm) wantRestored(volume, as, want string) {
	s.Helper()
	s.do("ctl volume restore --as " + as + " " + volume)
	if got := s.do("ls /var/lib/skep/volumes/" + as + "/_data"); got != want {
		s.Errorf("the backup of %s has %q, want %q", volume, got, want)
	}
}

func TestEachVolumeOfAJobHasItsOwnFiles(t *testing.T) {
	testenv.Long(t)
	const command = " --command 'tar -C /data -c .' "
	s := newSwarm(t, (*lab.Host).CreateDisk)
	s.createNotes("dev01", "--mount source=assets,target=/assets,volume-opt=pin=true")
	s.do("ctl exec db.1 touch /assets/photo")
	s.do("ctl volume backup create" + s.repositoryFlags(s.store.REST) + "--schedule " + distantSchedule() + command + "db")
	s.do("ctl service update -d --constraint-add node.hostname==dev01 --log-driver none db-backup")
	s.followBackupAdvice("Changed job db-backup", "snapshot of assets: freeze")
	s.do("ctl service inspect db-backup", "node.hostname==dev01", "tar -C /data", `"none"`)
	s.wantRestored("assets", "first", "photo")
	s.do("ctl service update -d --log-driver local db-backup")

	// Version 0.3.0 has made such jobs.
	s.refused("ctl volume backup create"+command+"assets", "is stored, but", "has the command of db")
	s.do("ctl volume ls --format '{{.Name}} {{.Backup}}'", "assets overdue\n")
	s.do("ctl service scale -q db=0")
	s.refused("ctl volume restore --force db assets", "those of volume assets")
	s.do("ctl service scale -q db=1")
	s.followBackupAdvice("snapshot of assets: freeze (was command")
	s.wantRestored("assets", "second", "photo")
	s.wantRestored("db", "third", "note")
}

func TestAnArchiveWithTheWrongTopIsNoBackup(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, (*lab.Host).CreateDisk)
	s.createNotes("dev01", "")
	s.refused("ctl volume backup create"+s.repositoryFlags(s.store.REST)+"--command 'tar c /data' db", "is stored, but", "relative to the volume")
	s.do("ctl service scale -d db-backup=0; ctl volume backup ls db", "not those of the volume")
	s.wantRestored("db", "drill", "data")
	s.do("ctl service scale -q db=0")
	s.refused("ctl volume restore --force db", "--accept-mismatch")
	s.do("ctl volume restore --force --accept-mismatch db; cat /var/lib/skep/volumes/db/_data/data/note", "first")
}

func TestANewJobKeepsTheBackupsOfItsPredecessor(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, (*lab.Host).CreateDisk)
	s.createNotes("dev01", "")
	create := "ctl volume backup create" + s.repositoryFlags(s.store.REST) + "--schedule " + distantSchedule()
	program, err := s.Hosts[s.manager].Share(s.Ctx, filepath.Join(filepath.Dir(fixture.Ctl(t)), backupspec.Restic))
	s.check(err)
	restic := func(script string) {
		t.Helper()
		s.do(`set -a; . ./s3.env; RESTIC_PASSWORD=$(printf db | openssl dgst -sha256 -hmac "$(cat backup.key)" -r | cut -c1-64)
restic() { ` + program + " --no-cache -r " + s.store.REST + `/db "$@"; }; ` + script)
	}
	wantJob := func(keep string, backups int) {
		t.Helper()
		args := s.do("ctl service inspect db-backup | grep -o -e '--keep=[0-9]*d' | sort -u")
		if got := len(strings.Fields(s.do("ctl volume backup ls -q db"))); got != backups || args != keep {
			t.Fatalf("got %d backups and a job with %q, want %d and %q", got, args, backups, keep)
		}
	}
	removeJob := func() {
		t.Helper()
		s.do("ctl service rm db-backup")
		s.Until(s.manager, "ctl service ls | grep db-backup", "")
	}
	s.do(create + " --keep 365d db")
	restic(`first=$(ctl volume backup ls -q db); for n in 1 2 3 4 5; do restic rewrite --new-time "$(date -u -d "-$n days" '+%F %T')" $first; done`)

	removeJob()
	s.do(create+" --force db", "takes --keep 365d from the latest backup")
	wantJob("--keep=365d", 7)

	removeJob()
	restic("restic tag --remove keep=365d") // as in the backups of version 0.3.0
	s.do(create+" --force db", "keeps all backups")
	wantJob("", 8)

	s.do("ctl volume backup create --keep 2d db </dev/null", "keep: 2d (was all)", "this run deletes 3 of 8 backups")
	wantJob("--keep=2d", 6)

	removeJob()
	s.refused("ctl volume backup create --name other"+s.repositoryFlags(s.store.AppendOnly)+"db", "append-only")
	s.refused("ctl service inspect other-backup", "not found")
	s.check(s.store.Kill())
	s.refused(create+" --force db", "store")
	s.refused("ctl service inspect db-backup", "not found")
}

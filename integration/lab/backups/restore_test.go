//go:build lab

package backups

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

func TestAVolumeOutlivesItsHost(t *testing.T) {
	s := newSwarm(t, (*lab.Host).CreateDisk, "dev02")
	s.createNotes("dev02", "")
	s.do("ctl volume ls --format '{{.Name}} {{.Backup}}'", "db none")
	if out := s.backUp(s.store.S3); !strings.Contains(out, "The snapshot paused the containers for ") {
		t.Errorf("create printed %q, want the pause", out)
	}
	original := s.dataInUse()
	s.write("second")
	s.check(s.Hosts["dev02"].Kill())
	s.Until(s.manager, "ctl node ls", "Down")
	s.refused("ctl node rm dev02", "ctl volume restore --to NODE db")
	s.refused("ctl volume restore db", "node dev02 is not ready", "--to")
	s.refused("ctl volume restore --force --to dev01 db", "--host-is-off dev02")
	restored := s.typed("volume-backups", "## The host is lost", "dev03=dev01")
	s.awaitNote("dev01", "first")
	_, backup, _ := strings.Cut(restored, "Backup ")
	s.wantInUse("restore", "dev01", s.dataInUse(), fmt.Sprintf("%.8s", backup))

	s.check(s.Hosts["dev02"].Boot(s.Ctx), s.Hosts["dev02"].StartDaemon(s.Ctx))
	s.Until(s.manager, "ctl volume ls --format '{{.Node}}/{{.Name}}:{{.Pinned}}'", "dev01/db:yes\ndev02/db:\n")
	s.Must("dev02", "cat /var/lib/skep/volumes/db/_data/note", "second")
	s.do("ctl service update -q --force db-backup")
	s.awaitNote("dev01", "first")

	s.typed("volume-backups", "If you restored on another node")
	s.awaitNote("dev02", "second")
	s.wantInUse("use", "dev02", original, "")
	s.Must("dev01", "cat /var/lib/skep/volumes/db/_data/note", "first")
	s.do("ctl volume rm dev01/db; ctl volume unpin db; ctl volume create --opt pin=true --node dev01 db", "volume db is now empty")
}

func TestABoundDirectoryOfALostHostIsRestoredAsTheReferenceSays(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, (*lab.Host).CreateDisk, "dev02")
	s.Must("dev02", "mkdir /tmp/db")
	s.do(`ctl volume create --node dev02 --opt pin=true --opt type=none --opt o=bind --opt device=/tmp/db db
ctl service create` + quickly + `--name db --mount source=db,target=/data alpine sleep 1d`)
	s.write("first")
	if out := s.backUp(s.store.REST); !strings.Contains(out, "cannot replace it") {
		t.Errorf("create printed %q, want a warning about the restore", out)
	}
	s.do("ctl service update -d --constraint-add node.hostname==dev02 db-backup; ctl volume backup ls db", "db")
	s.check(s.Hosts["dev02"].Kill())
	s.Until(s.manager, "ctl node ls", "Down")
	s.do("ctl volume backup ls --timeout 15s db 2>&1 || true", "waiting: ", "node.hostname==dev02")
	s.typed("../reference/volume-backups", "**The volume has driver options", "dev03=dev01", "/srv/db=/tmp/db")
	s.awaitNote("dev01", "first")
}

func TestARestoreDestroysNothing(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, (*lab.Host).CreateDisk)
	s.createNotes("dev01", "")
	s.do("ctl exec db.1 dd if=/dev/urandom of=/data/large bs=1M count=30")
	s.backUp(s.store.REST)
	first := s.do("ctl volume backup ls -q db")
	s.write("second")
	s.do("ctl volume backup create db")
	second := s.do("ctl volume backup ls -q db | tail -1")
	s.write("third")
	s.refused("ctl volume restore --force db", "ctl service scale db=0")
	s.refused("ctl volume restore --as db db", "already")
	s.refused("openssl rand -hex 32 | ctl volume restore --as drill --login-file s3.env --key-file - --repository "+s.store.REST+" db", "key")

	s.check(s.Hosts["dev01"].FillDisk(420 << 20))
	for _, name := range []string{"drill", "older", "newer"} {
		s.refused("ctl volume restore --as "+name+" db", "disk", "--backup "+second)
	}
	s.check(s.Hosts["dev01"].EmptyDisk())
	s.do("ctl volume restore --as drill db; cat /var/lib/skep/volumes/drill/_data/note", "\nsecond")
	s.do("ctl volume backup create db")
	s.do("ctl volume restore --as older --backup "+second+" db; cat /var/lib/skep/volumes/older/_data/note", "\nsecond")
	s.do("ctl volume restore --force --as newer db; cat /var/lib/skep/volumes/newer/_data/note", "\nthird")
	s.Until(s.manager, "ctl volume rm $(ctl volume ls -q | grep _restore)", "newer_restore-"+second) // only this download was abandoned

	s.do("ctl service scale -q db=0")
	s.refused("echo n | ctl volume restore db", "not confirmed")
	s.do("ctl volume restore -f --backup " + first + " db & until ctl service ls | grep db_restore; do sleep 0.05; done; kill -KILL $!")
	s.Until(s.manager, "ctl volume ls", "db_restore")
	s.do("ctl service scale -d $(ctl service ls -q -f name=db_restore)=0") // its run completes without the files
	s.do("cat /var/lib/skep/volumes/db/_data/note", "third")
	if out := s.typed("volume-backups", "## Return to an earlier state", "ID="+first); !strings.Contains(out, "a newer backup") {
		t.Errorf("the repeated command printed %q, want it to warn of the newer backups", out)
	}
	s.awaitNote("dev01", "first")
	s.do("cat /var/lib/skep/volumes/db-before-*/_data/note", "third")
	s.Until(s.manager, "ctl service ls --format '{{.Name}}' | grep -vx -e db -e db-backup; ctl secret ls -q | tail -n +3", "")

	s.do("ctl volume backup create db; ctl volume restore --as gone db & until ctl service ls | grep db_restore; do sleep 0.05; done; kill -KILL $!")
	s.Until(s.manager, "ctl service ls | grep db_restore", "1/1 completed")
	s.do("ctl volume unpin $(ctl volume ls -q | grep gone_restore)")
	s.do("ctl volume restore --as gone db; cat /var/lib/skep/volumes/gone/_data/note", "\nfirst")

	_, err := s.store.Shell(s.Ctx, "for f in $(find "+lab.StoreDir+"/db/data -size +1M); do echo damage | dd of=$f bs=1 seek=999 conv=notrunc; done")
	s.check(err)
	s.refused("ctl volume restore --as damaged db", "is damaged")
	s.refused("ctl volume inspect damaged", "not found")
	s.check(s.store.Kill())
	s.refused("ctl volume restore --as damaged db", "store")
}

func TestAnAbandonedDownloadReplacesNothingAndCanBeRemoved(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, (*lab.Host).CreateDisk)
	s.createNotes("dev01", "--mount source=wal,target=/wal,volume-opt=pin=true")
	s.typed("volume-backups", "## Back up a volume", storeAt(s.store.REST), "@hourly db="+distantSchedule()+" db wal")
	s.do("ctl volume backup create db; ctl volume backup ls --format '{{.Volumes}}' db", "db,wal\ndb,wal")
	s.do("ctl service scale -q db=0")
	s.check(s.Hosts["dev01"].FillDisk(300 << 20))
	s.refused("ctl volume restore --force db", "disk")
	s.check(s.Hosts["dev01"].EmptyDisk())
	s.do("ctl volume restore --force db wal")
	restored := s.dataInUse()
	s.do("ctl service rm $(ctl service ls -q -f name=db_restore)")
	s.Until(s.manager, "ctl volume rm $(ctl volume ls -q | grep _restore)", "db_restore-")
	s.Until(s.manager, "(ctl service ls; ctl volume ls -q) | grep restore", "")
	if got := s.dataInUse(); got != restored {
		t.Errorf("the data %s is in use, want the restored data %s", got, restored)
	}
}

func TestAnExclusiveServiceNeedsNoWordAboutItsHost(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, (*lab.Host).CreateDisk, "dev02")
	s.createNotes("dev02", "--exclusive")
	s.typed("volume-backups", "## Back up a volume", storeAt(s.store.AppendOnly), "@hourly=@hourly --keep all")
	s.check(s.Hosts["dev02"].Unplug())
	s.Until(s.manager, "ctl node ls", "Down")
	s.do("ctl volume restore --force --to dev01 db")
	s.awaitNote("dev01", "first")
	s.MustExit("dev02", "pgrep -x sleep", 1)
}

func TestATeamBacksUpOnlyItsOwnVolumes(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, (*lab.Host).CreateDisk, "dev02")
	s.do(`openssl rand -hex 32 >backup.key
for team in shop blog; do
	ctl team create $team; ctl user create --team $team --role operator -o $team.ctx $team; ctl context create $team --from $team.ctx
done
ctl --context shop service create` + quickly + `--name shop_db --group 100001 --mount source=shop_db,target=/data,volume-opt=pin=true alpine sleep 1d
ctl exec shop_db.1 sh -c 'echo first >/data/note; chown 100001:70 /data/note /data; chmod 600 /data/note; chmod 750 /data'`)
	flags := " --key-file backup.key --repository " + s.store.REST
	s.do("ctl --context shop volume backup create --login-file s3.env" + flags + " shop_db; ctl --context shop volume restore --as shop_drill shop_db")
	s.Must("dev02", "cd /var/lib/skep/volumes/shop_drill/_data; stat -c '%u:%g %a' . note; cat note", "100001:70 750\n100001:70 600\nfirst")

	s.do("ctl secret create s3 s3.env")
	s.refused("ctl volume backup create --login s3"+flags+" shop_db", "outside the team with --name")

	s.refused("ctl --context blog volume backup create --name blog_db --login-file s3.env"+flags+" shop_db", "not found")
	s.refused("ctl --context blog volume restore --to dev02 --as blog_db shop_db", "no backup job")
	s.refused("ctl --context shop volume restore --as blog_db shop_db", "blog_db")
	s.refused("ctl --context shop volume restore --to dev01 --as shop_two shop_db", "dev01")
	manager := "rest:http://" + s.Hosts["dev01"].Address().String() + ":2377"
	s.refused("ctl --context shop volume backup ls --key-file backup.key --repository "+manager+" shop_db", "refused")

	s.do("ctl volume backup create --name ops --login s3" + flags + " shop_db")
	s.refused("ctl --context shop service inspect ops-backup", "not found")
}

func TestTwoCommandsAtOnceDoTheWorkOnce(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, (*lab.Host).CreateDisk, "dev02")
	s.createNotes("dev02", "")
	twice := func(command string) { s.do(command+" & "+command+" & wait", "already exists") }
	s.do("openssl rand -hex 32 >backup.key; ctl secret create s3 s3.env")
	twice("ctl volume backup create --login s3 --key-file backup.key --repository " + s.store.S3 + " db")
	s.do("ctl secret rotate s3 s3.env; ctl volume backup create db")
	s.check(s.Hosts["dev02"].Kill())
	twice("ctl volume restore -f --to dev01 --host-is-off dev02 db") // the node still counts as ready
	s.awaitNote("dev01", "first")
	s.Until(s.manager, "(ctl service ls; ctl volume ls) | grep restore", "")
}

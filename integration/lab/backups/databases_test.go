//go:build lab

package backups

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/shell"
	"github.com/skep-project/skep/internal/testenv"
)

// A database is a real program under writes, with its data in the volume db at /data.
type database struct {
	image string
	// serve starts it and writes for ever. confirmed prints the number of writes that it has confirmed.
	serve, confirmed string
	// verify succeeds if the files are consistent, and have $CONFIRMED writes or more.
	verify string
}

var postgres = database{
	image: "postgres",
	serve: `export PGDATA=/data/pg; initdb -N -U postgres && pg_ctl start -o '-c max_wal_size=48MB -c min_wal_size=32MB' && pgbench -qi -s 2 || exit
while sleep 0.2; do echo 'CHECKPOINT;'; done | psql -q & exec pgbench -n -c 2 -R 100 -T 86400`,
	confirmed: `psql -Atc 'SELECT count(*) FROM pgbench_history'`,
	verify: `export PGDATA=/data/pg; rm -f $PGDATA/postmaster.pid; pg_ctl start -o -F && pg_amcheck --install-missing --heapallindexed -s public &&
psql -Atc "SELECT count(*) >= $CONFIRMED AND sum(delta) = ALL (SELECT sum(abalance) FROM pgbench_accounts UNION SELECT sum(tbalance) FROM pgbench_tellers
UNION SELECT sum(bbalance) FROM pgbench_branches) FROM pgbench_history" | grep -x t`,
}

const startRedis = `redis-server --dir /data --appendonly yes --appendfsync always --daemonize yes; timeout 60 sh -c 'until redis-cli ping | grep PONG; do sleep 0.1; done'; `

var redis = database{
	image:     "redis",
	serve:     startRedis + `redis-cli -r -1 -i 0.3 bgrewriteaof >/dev/null & exec redis-cli -r -1 -i 0.005 eval 'redis.call("rpush", "rows", redis.call("incr", "n"))' 0 >/dev/null`,
	confirmed: `redis-cli llen rows`,
	verify:    startRedis + `n=$(redis-cli get n); [ "$n" -ge $CONFIRMED ] && [ "$n" = $(redis-cli llen rows) ]`,
}

var sqlite = database{
	image: "sqlite",
	serve: `{ echo 'PRAGMA busy_timeout=9999; PRAGMA journal_mode=WAL; PRAGMA wal_autocheckpoint=20; CREATE TABLE rows (x UNIQUE); CREATE TABLE total AS SELECT 0 n;'
while sleep 0.01; do echo 'BEGIN; INSERT INTO rows VALUES (randomblob(900)); UPDATE total SET n = n + 1; COMMIT;'; done; } | sqlite3 /data/db`,
	confirmed: `sqlite3 -cmd '.timeout 9999' /data/db 'SELECT n FROM total'`,
	verify:    `test -s /data/db-wal && sqlite3 /data/db "PRAGMA integrity_check; SELECT n >= $CONFIRMED AND n = (SELECT count(*) FROM rows) FROM total" | xargs | grep -x 'ok 1'`,
}

// start creates the database and its backup job.
func (d database) start(s *swarm) {
	s.check(s.Lab.PushImages(s.Ctx, d.image))
	s.do(`ctl volume create --opt pin=true db; chmod 777 /var/lib/skep/volumes/db/_data
ctl service create` + quickly + `--name db --userns private --mount source=db,target=/data,volume-nocopy ` + d.image + ` sh -c ` + shell.Quote(d.serve))
	s.Until(s.manager, "test $(ctl exec db.1 "+d.confirmed+") -gt 20 && echo writes", "writes")
	s.backUp(s.store.REST)
}

// drill makes a backup, restores it, and reports whether the result is sound.
func (d database) drill(s *swarm, number int, flags string) bool {
	name, confirmed := fmt.Sprint("drill", number), s.do("ctl exec db.1 "+d.confirmed)
	s.do("ctl volume backup create " + flags + " db; ctl volume restore --as " + name + " db")
	s.do(fmt.Sprintf("ctl service create -q --mode replicated-job --name %s --network host -e CONFIRMED=%s --mount source=%[1]s,target=/data %[3]s sh -c %s",
		name, confirmed, d.image, shell.Quote("("+d.verify+"); echo verdict $?")))
	s.Until(s.manager, "ctl service logs --raw "+name+" 2>&1", "verdict")
	verdict := s.do("ctl service logs --raw " + name + " 2>&1 | grep verdict; ctl service rm " + name)
	s.Until(s.manager, "ctl volume rm "+name, name)
	if now := s.do("ctl exec db.1 " + d.confirmed); now == confirmed {
		s.Fatalf("the database stays at %s writes", now)
	}
	return strings.HasPrefix(verdict, "verdict 0")
}

func TestEachBackupOfABusyDatabaseIsSound(t *testing.T) {
	testenv.Long(t)
	for _, tt := range []struct {
		name string
		database
		disk   func(*lab.Host, int64) error
		drills int
	}{
		{"PostgreSQL on ext4", postgres, (*lab.Host).CreateDisk, 20},
		{"PostgreSQL on XFS", postgres, (*lab.Host).CreateXFSDisk, 20},
		{"Redis", redis, (*lab.Host).CreateDisk, 3},
		{"SQLite", sqlite, (*lab.Host).CreateXFSDisk, 3},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newSwarm(t, tt.disk)
			tt.start(s)
			for i := range tt.drills {
				if !tt.drill(s, i, "") {
					t.Fatalf("backup %d is not sound", i)
				}
			}
		})
	}
}

func TestTheSameCheckRejectsACopyOfTheLiveFiles(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, (*lab.Host).CreateDisk)
	postgres.start(s)
	for i := range 20 {
		if !postgres.drill(s, i, "--snapshot none") {
			return
		}
	}
	t.Error("20 copies of the live files pass, so the check proves nothing")
}

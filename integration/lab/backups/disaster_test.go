//go:build lab

package backups

import (
	"testing"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

// loseAllHosts replaces the hosts by one that has only the operator's files.
func (s *swarm) loseAllHosts(name string) {
	files := s.pack("s3.env backup.key swarm.key swarm.backup")
	for _, h := range s.Hosts {
		s.check(h.Kill())
	}
	*s = *s.newHost(name, files)
}

func TestTheGuideLeadsFromTheLossOfAllHostsToTheRunningDatabase(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, "restic", "age-keygen")
	const psql, page = "ctl exec db.1 psql -U postgres -Atc ", "volume-backups"
	const orders = psql + "'SELECT item FROM orders'"
	s := newSwarm(t, (*lab.Host).CreateDisk, "dev02")
	s.check(s.Lab.PushImages(s.Ctx, "postgres"))
	s.do("ctl volume create --opt pin=true --node dev02 db")
	s.typed("postgresql", "## Create the database")
	s.do(psql + `"CREATE TABLE orders AS SELECT 'honey' item"`)
	s.backUp(s.store.S3)
	s.do("age-keygen -o swarm.key; ctl swarm backup --recipient $(age-keygen -y swarm.key) swarm.backup")

	s.loseAllHosts("new01")
	s.typed(page, "## All hosts are lost")
	s.Until(s.manager, orders, "honey")
	s.do(psql + `"UPDATE orders SET item = 'wax'"`)
	s.typed(page, "## The pause is too long")
	s.refused("ctl volume backup create --command 'tar -c /etc/passwd; echo no luck >&2; exit 3' db", "no luck")
	latest := s.do("ctl volume backup ls -q db | tail -1")

	s.loseAllHosts("new02")
	s.typed(page, "## Restore without Skep", storeAt(s.store.S3))
	s.do("stat -c '%u %a' restored/data/db; cat restored/data/db/backup_label", "999 700", "pg_basebackup")
	s.do("ctl swarm init")
	// The repository has the data of dev02 and of new01, and the new swarm cannot know which one was in use.
	s.refused("ctl volume restore -f --to new02 --login-file s3.env --key-file backup.key --repository "+s.store.S3+" db", "Backup "+latest, "--backup ID")
	s.typed(page, "Without a backup of the swarm", storeAt(s.store.S3), "new01=new02 --backup "+latest)
	s.typed("postgresql", "## Create the database")
	s.do(orders, "wax")
	s.refused("ctl volume backup create --login-file s3.env --key-file backup.key --repository "+s.store.S3+" db </dev/null", "already has 2 backups")
}

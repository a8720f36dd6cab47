//go:build lab

package backups

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

// newDrill creates production on dev01, with a backup of the note "first", and returns it with a spare host that has the files of the operator.
func newDrill(t *testing.T) (production, spare *swarm) {
	t.Helper()
	testenv.Long(t)
	testenv.Need(t, "age-keygen")
	s := newSwarm(t, (*lab.Host).CreateDisk)
	s.do("ctl network create back")
	s.createNotes("dev01", "--network back")
	s.backUp(s.store.S3)
	s.do("age-keygen -o swarm.key; ctl swarm backup --recipient $(age-keygen -y swarm.key) swarm.backup")
	return s, s.newHost("drill01", s.pack("backup.key swarm.key swarm.backup"))
}

// storeContent returns a checksum of the names and the content of all files of the store.
func (s *swarm) storeContent() string {
	s.Helper()
	r, err := s.store.Shell(s.Ctx, "cd "+lab.StoreDir+" && test -s db/config && find . -type f -exec sha256sum {} + | sort | sha256sum")
	if err != nil || r.Code != 0 {
		s.Fatalf("read the store: %v %s", err, r.Stderr)
	}
	return r.Stdout
}

// serveCopy runs step 1 of the drill on a new host, and returns its address.
func (s *swarm) serveCopy() string {
	desk, err := s.Lab.Host("desk")
	s.check(err)
	s.Hosts["desk"] = desk
	s.check(desk.Boot(s.Ctx))
	address := desk.Address().String()
	code, err := guide.Code("../../../docs/how-to/recovery-drill.md", "## 1. Copy the backups", "rclone copy=:", "198.51.100.2="+address,
		"rclone serve=setsid -f >rclone.log 2>&1 </dev/null rclone serve")
	s.check(err)
	s.check(os.CopyFS(desk.MachinePath("/tmp/drill-backups"), os.DirFS(s.store.MachinePath(lab.StoreDir)))) // the rclone of the lab can only serve
	s.Must("desk", "set -e; cd /tmp; mkdir bin; PATH=/tmp/bin:$PATH; export RCLONE_CONFIG=/dev/null; ln -s "+s.Share("desk", testenv.Built(s, "SKEP_RCLONE"))+" bin/rclone\n"+code)
	s.Until("desk", "ss -Hltn", ":8000")
	return address
}

func TestTheDrillOfTheGuideCannotReachProduction(t *testing.T) {
	const page = "recovery-drill"
	s, drill := newDrill(t)
	desk, manager, store := s.serveCopy(), s.Hosts["dev01"].Address().String(), s.store.Address().String()
	s.write("second")
	before := s.storeContent()

	wantProbes := func(others string) {
		t.Helper()
		got := drill.typed(page, "## 3. Verify the isolation", "198.51.100.2="+desk, "192.0.2.11="+manager, "203.0.113.5/443="+store+"/9000")
		if want := fmt.Sprintf("%s/8000 open\n%s/2377 %s\n%s/9000 %[3]s", desk, manager, others, store); got != want {
			t.Fatalf("the probes printed %q, want %q", got, want)
		}
	}
	wantProbes("open")
	drill.typed(page, "## 2. Cut the host off", "systemctl=:", "198.51.100.2="+desk, "198.51.100.3="+s.Lab.Gateway().String())
	wantProbes("closed")
	const sameLAN = "is not on the same LAN"
	if far, near := drill.typed(page, sameLAN), drill.typed(page, sameLAN, "192.0.2.10="+s.Lab.SpareAddresses(0)[0].String()); far != "" || near == "" {
		t.Errorf("the check of the LAN printed %q for another LAN and %q for its own, want only the second", far, near)
	}

	drill.typed(page, "## 4. Restore")
	s.Until(drill.manager, "ctl node ls", "Down")
	drill.typed(page, "Then restore each pinned volume", "dev02=dev01", "198.51.100.2="+desk, "shop_data=db")
	drill.awaitNote("drill01", "first")

	// The running swarm has not opened the rules, for the host or for a container.
	wantProbes("closed")
	drill.do("ctl exec db.1 nc -w 3 " + desk + " 8000 -e true")
	drill.refused("ctl exec db.1 nc -w 3 "+store+" 9000 -e true", "timed out")
	drill.write("drill")
	drill.do("ctl service update -d --force db-backup")
	s.Until(drill.manager, "ctl service ps db-backup", "Failed")
	s.Until(drill.manager, "ctl service logs db-backup 2>&1", "the store is unreachable")
	drill.typed(page, "## 6. Erase the host", "ctl uninstall=:")

	if after := s.storeContent(); after != before {
		t.Errorf("the store has the checksum %q after the drill, want %q", after, before)
	}
	if nodes := s.do("ctl node ls --format '{{.Hostname}} {{.Status}}'"); nodes != "dev01 Ready" {
		t.Errorf("production has the nodes %q, want only dev01", nodes)
	}
	s.awaitNote("dev01", "second")
}

func TestADrillThatReachesTheStoreDoesNotBecomeTheLatestBackup(t *testing.T) {
	s, drill := newDrill(t)
	s.check(s.Lab.Partition(s.Ctx, s.Hosts["dev01"], s.Hosts["drill01"], lab.Both))
	drill.do("ctl swarm restore --identity swarm.key swarm.backup; ctl volume restore --force --to drill01 --host-is-off dev01 db")
	drill.awaitNote("drill01", "first")
	drill.write("drill")
	s.write("second")
	const scheduledRun = "ctl service update -q --force db-backup"
	s.do(scheduledRun)
	drill.do(scheduledRun)

	const list = "ctl volume backup ls --format '{{.ID}} {{.Data}} {{.InUse}}' db 2>/dev/null"
	ids, own, other := strings.Fields(s.do("ctl volume backup ls -q db 2>/dev/null")), s.dataInUse(), drill.dataInUse()
	if len(ids) != 3 || own == other {
		t.Fatalf("got the backups %q, and the data %s and %s, want three backups and different data", ids, own, other)
	}
	rows := fmt.Sprintf("%s %s %%s\n%s %[2]s %%s\n%[4]s %s %%s", ids[0], own, ids[1], ids[2], other)
	s.do(list, fmt.Sprintf(rows, "yes", "yes", "no"))
	drill.do(list, fmt.Sprintf(rows, "restored", "no", "yes"))

	s.do("ctl service scale -q db=0")
	s.refused("ctl volume restore --force db", "different data", "Backup "+ids[1], "of the data in use", "Backup "+ids[2], other+", which is not in use", "--backup ID")
	s.do("ctl service scale -q db=1")
	s.awaitNote("dev01", "second")

	s.write("third")
	s.do(scheduledRun)
	s.write("fourth")
	s.do("ctl service scale -q db=0; ctl volume restore --force db; ctl service scale -q db=1")
	s.awaitNote("dev01", "third")
	if now := strings.Fields(s.do("ctl volume backup ls -q db 2>/dev/null")); len(now) != 4 || !slices.Equal(now[:3], ids) {
		t.Errorf("the repository has the backups %q, want %q and one more", now, ids)
	}
}

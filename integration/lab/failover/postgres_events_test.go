//go:build lab

package failover

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/internal/wait"
)

// These limit the pauses of writes on a busy machine. BenchmarkPostgreSQL measures them.
const (
	// noPause allows a client to notice a closed or dead connection, and to open another one.
	noPause = 10 * time.Second
	// switchoverPause is for a primary that stops cleanly, and failoverPause for a member whose lock must expire.
	switchoverPause, failoverPause = 30 * time.Second, 75 * time.Second
	// hangLimit is the limit of watch-disk.sh, and slowWrite the duration of a write on a disk that is only slow.
	hangLimit, slowWrite = 60 * time.Second, 40 * time.Second
	// restartPause is for events that stop all members.
	restartPause = 3 * time.Minute
)

func TestPostgreSQLKeepsEachConfirmedRow(t *testing.T) {
	testenv.Long(t)
	p := newPostgres(t)
	p.createBackupJobs()
	p.runEvents(t, p, []event{
		{"logins", p.checkLogins, noPause},
		{"stale-lock", p.checkStaleLock, noPause},
		{"backup", p.backUp, noPause},
		{"restore", p.restore, restartPause},
		{"lost-host", p.replaceHost, failoverPause},
		{"silent-daemon", p.silencePrimary, noPause},
		{"power-primary", func() { p.losePower(primary) }, failoverPause},
		{"power-standby", func() { p.losePower(standby) }, failoverPause},
		{"partition", p.isolatePrimary, failoverPause},
		{"slow-disk", p.slowDownDisk, slowWrite + noPause},
		{"hung-disk-primary", func() { p.hangDisk(primary) }, hangLimit + failoverPause},
		{"hung-disk-standby", func() { p.hangDisk(standby) }, hangLimit + failoverPause},
		{"drain-primary", func() { p.maintain(primary) }, switchoverPause},
		{"drain-standby", func() { p.maintain(standby) }, switchoverPause},
		{"drain-replica", func() { p.maintain(replica) }, noPause},
		{"update", p.update, switchoverPause},
		{"host-down-drain", p.drainWhileHostIsDown, noPause},
		{"host-down-update", p.updateWhileHostIsDown, switchoverPause},
		{"power-all", p.loseAllPower, restartPause},
		{"certificates", p.renewCertificates, switchoverPause},
	})
}

// checkLogins checks that the certificate of a client is good only for its own role.
func (p *postgres) checkLogins() {
	for _, role := range []string{"postgres", "replicator"} {
		p.MustExit(p.admin, `ctl service run app sh -c 'psql "$DATABASE_URL&user=`+role+`" -c "SELECT 1"'`, 2, "certificate authentication failed")
	}
}

// checkStaleLock checks that the Patroni of the image does not overwrite the lock of another member. In a real partition, the outcome depends on a race.
func (p *postgres) checkStaleLock() {
	run := "ctl exec -i " + p.taskOn(p.admin, "pg_db") + " python3 - <" + p.Share(p.admin, "testdata/stale_lock.py")
	p.do(run, "renews its own lock: True", "takes the lock of its successor: False")
}

// backUp saves each member, and checks that "ctl swarm check" then misses only the backups that the guide names.
func (p *postgres) backUp() {
	p.do("for n in 1 2 3; do ctl volume backup create pg_db-$n; done")
	const check = "ctl swarm check --format '{{.Findings}}'"
	if got := p.Run(p.admin, check).Stdout; !strings.Contains(got, "volume-backups") {
		p.Errorf("got the findings %s, want the volumes of etcd", got)
	}
	if got := p.Run(p.admin, check+" $(printf ' --skip volume-backups:pg_etcd-%s' 1 2 3)").Stdout; got == "" || strings.Contains(got, "volume-backups") {
		p.Errorf("got the findings %s, want none about backups of volumes", got)
	}
}

// restore returns to a backup from before a table was dropped.
func (p *postgres) restore() {
	psql := p.exec() + "psql 'service=primary dbname=app' -Atc "
	p.do(psql + "'CREATE TABLE precious AS SELECT 42'")
	p.awaitOutput("ctl exec pg_db.2 psql -h /tmp app -Atc 'TABLE precious'", 1, "42")
	saved := time.Now().Add(-time.Second) // the member may be the one that commits do not wait for
	p.do("ctl volume backup create pg_db-2")
	backup := strings.Fields(p.typed("Choose a backup from before"))[0]
	p.do(psql + "'DROP TABLE precious'")
	p.do("ctl volume backup create pg_db-2") // the latest backup has the damage

	steps := p.code("run the block as a whole")
	p.MustExit(p.admin, steps, 1, "pg_restored") // without a download
	p.typed("Download the backup", "ID="+backup)
	p.MustExit(p.admin, strings.Replace(steps, "restored=pg_db-2", "restored=pg_db-1", 1), 1, "pg_restored is not on the host of pg_db-1")
	p.do("ctl service ls --filter name=pg_db", "3/3")
	// The first run ends between the removal of a pin and that of its volume.
	stopped := p.do(strings.NewReplacer("pg_db=0", "pg_db=0; date +stopped@%s", "ctl volume rm", "exit; :").Replace(steps))
	p.do(steps)
	p.MustExit(p.admin, steps, 1, "pg_restored") // a run too many must not empty the members
	_, stopped, _ = strings.Cut(stopped, "stopped@")
	seconds, err := strconv.ParseInt(strings.Fields(stopped)[0], 10, 64)
	p.check(err)
	p.undone = append(p.undone, span{saved, time.Unix(seconds+1, 0)})
	p.typed("Then back up all members")
	p.awaitComplete()
	p.do(p.exec()+"psql 'service=primary dbname=app' -Atc 'TABLE precious'", "42")
	p.do(p.exec() + "psql 'service=primary dbname=app' -Atc 'DROP TABLE precious'")
	p.awaitOutput("ctl explain", 1, "All services are running")
}

func (p *postgres) replaceHost() {
	host := p.target(p.hostWith(primary))
	volumeOf := func(service string) string { return strings.Replace(p.taskOn(host, service), ".", "-", 1) }
	volumes := []string{"pg_db-3=" + volumeOf("pg_db"), "pg_etcd-3=" + volumeOf("pg_etcd")}
	p.MustExit(p.admin, p.code("Give up the two volumes", "dev03="+host), 1, host+" is not down")
	p.cutPower(host)
	p.awaitDown(host)
	p.awaitWrites()
	p.join(spare, p.typed("Give up the two volumes", "dev03="+host))
	p.nodes[slices.Index(p.nodes, host)] = p.target(spare)
	p.awaitComplete()
	p.typed("confirm the new volumes", volumes...)
	p.awaitOutput("ctl explain", 1, "All services are running")
}

// silencePrimary kills the daemon on the host of the primary, which must stay the primary.
func (p *postgres) silencePrimary() {
	before := p.tasksByRole()[primary]
	p.silenceDaemon(p.target(p.hostOf(before)), members, 70*time.Second)
	if after := p.tasksByRole()[primary]; after != before {
		p.Errorf("the primary is %s, want still %s", after, before)
	}
}

// losePower switches the host of a member on again when the other two have continued without it.
func (p *postgres) losePower(role string) {
	host := p.target(p.hostWith(role))
	p.cutPower(host)
	p.awaitWrites()
	p.powerOn(host)
}

// isolatePrimary cuts off the host of the primary for 45 s, and longer if the other two have not continued by then.
func (p *postgres) isolatePrimary() {
	host := p.target(p.hostWith(primary))
	p.check(p.Lab.Isolate(p.Ctx, p.Hosts[host]))
	p.awaitWritesAfter(time.Now().Add(45 * time.Second))
	p.check(p.Lab.Heal(p.Ctx))
}

// slowDownDisk lets two writes on the host of the primary take long. Together they exceed hangLimit, but no member may stop.
func (p *postgres) slowDownDisk() {
	before, tasks := p.tasksByRole()[primary], p.taskIDs(members)
	h := p.Hosts[p.target(p.hostOf(before))]
	for range 2 {
		p.check(h.StallDisk())
		wait.Sleep(p.Ctx, slowWrite) // the duration of the fault
		p.check(h.ReleaseDisk())
		p.awaitWrites()
	}
	if after := p.tasksByRole()[primary]; after != before {
		p.Errorf("the primary is %s, want still %s", after, before)
	}
	if after := p.taskIDs(members); after != tasks {
		p.Errorf("the members have the tasks %q, want still %q", after, tasks)
	}
}

// hangDisk freezes the disk of a member until the other two have continued without it. The member must not return as the primary.
func (p *postgres) hangDisk(role string) {
	task := p.tasksByRole()[role]
	h := p.Hosts[p.target(p.hostOf(task))]
	p.check(h.StallDisk())
	p.awaitWrites()
	p.check(h.ReleaseDisk())
	p.awaitComplete()
	if p.tasksByRole()[primary] == task {
		p.Errorf("the primary is %s, want a member whose disk has not hung", task)
	}
}

// maintain drains and reboots the host of a member.
func (p *postgres) maintain(role string) {
	host := p.target(p.hostWith(role))
	p.typed("## Maintain a host", "dev02="+host)
	p.awaitWrites()
	p.check(p.Hosts[host].StopDaemon(p.Ctx), p.Hosts[host].Kill())
	p.powerOn(host)
	p.typed("After the maintenance", "dev02="+host)
}

func (p *postgres) update() {
	p.typed("## Update the image")
	p.awaitOutput("ctl stack ps -f desired-state=running --format '{{.Image}}' pg", 9, "postgres-ha:2")
}

// switchOffReplica returns the host that is now down, and that of the synchronous standby.
func (p *postgres) switchOffReplica() (down, second string) {
	second, down = p.hostWith(standby), p.target(p.hostWith(replica))
	p.cutPower(down)
	p.awaitDown(down)
	return down, second
}

func (p *postgres) drainWhileHostIsDown() {
	down, second := p.switchOffReplica()
	before := p.taskIDs(members)
	refusal := strings.TrimSpace(p.code("Skep refuses the drain", "dev03="+second))
	p.MustExit(p.admin, p.code("## Maintain a host", "dev02="+second), 1, refusal)
	p.do("ctl node inspect --format '{{.Spec.Availability}}' "+second, "active")
	p.awaitWrites()
	if after := p.taskIDs(members); after != before {
		p.Errorf("the members have the tasks %q, want still %q", after, before)
	}
	p.powerOn(down)
}

// updateWhileHostIsDown checks that an update does not stop the two remaining members, and ends after the host has returned.
func (p *postgres) updateWhileHostIsDown() {
	down, _ := p.switchOffReplica()
	before := p.taskIDs(members)
	for service := range strings.FieldsSeq(members) {
		p.MustExit(p.admin, "ctl service update --force --timeout 10s "+service, 1, "--min-available 2 does not allow another stop")
	}
	p.awaitWrites()
	if after := p.taskIDs(members); after != before {
		p.Errorf("the members have the tasks %q, want still %q", after, before)
	}
	p.powerOn(down)
	p.awaitReturnBeforeStop("pg_db", down, before)
	p.awaitOutput("ctl service inspect --format '{{.UpdateStatus.State}}' "+members, 2, "completed")
	after := p.taskIDs(members)
	if slices.ContainsFunc(strings.Fields(before), func(task string) bool { return strings.Contains(after, task) }) {
		p.Errorf("the members have the tasks %q, want none of %q", after, before)
	}
}

// awaitReturnBeforeStop waits until a host has a new task of a service that runs. Until then, the previous tasks on the other two
// hosts must run: the task from before the power cut does not count towards the minimum.
func (p *postgres) awaitReturnBeforeStop(service, host, previous string) {
	p.Helper()
	p.await(func() error {
		out, err := p.output("ctl service ps --format '{{.ID}} {{.Node}} {{.DesiredState}} {{.CurrentState}}' " + service)
		if err != nil {
			return err
		}
		others := 0
		for line := range strings.Lines(out) {
			fields := strings.Fields(line)
			isNew, isOnHost := !strings.Contains(previous, fields[0]), fields[1] == host
			switch {
			case !strings.Contains(line, " Running Running "):
			case isNew && isOnHost:
				return nil
			case !isNew && !isOnHost:
				others++
			}
		}
		if others < 2 {
			p.Errorf("the update has stopped a second member before the member on %s was available:\n%s", host, out)
			return nil
		}
		return fmt.Errorf("%s has no new task that runs:\n%s", host, out)
	})
}

func (p *postgres) loseAllPower() {
	p.cutPower(p.nodes...)
	p.powerOn(p.nodes...)
	p.awaitWrites()
}

// renewCertificates gives all tasks certificates of one minute, and lets two of those expire.
func (p *postgres) renewCertificates() {
	p.do("ctl swarm update --service-cert-expiry 1m")
	p.do("for service in pg_etcd pg_db pg_proxy app; do ctl service update -q --force $service; done")
	p.awaitComplete()
	p.MustExit(p.admin, p.exec()+"openssl x509 -in /run/identity/tls.crt -noout -checkend 61", 1, "will expire")
	before, quiet := p.taskIDs(members), span{time.Now(), time.Now().Add(140 * time.Second)}
	if pause := p.longestPause(quiet); pause.length() > noPause {
		p.Errorf("during the renewals, a client had no confirmed write for %v, want at most %v", pause, noPause)
	}
	// Open connections outlast their certificates, so the clients and the standbys must open new ones.
	p.do(p.exec() + `psql service=primary -c "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename IN ('app', 'replicator')"`)
	p.awaitWrites()
	p.do("ctl exec pg_etcd.1 etcdctl endpoint health")
	if after := p.taskIDs(members); after != before {
		p.Errorf("the members have the tasks %q, want still %q", after, before)
	}
}

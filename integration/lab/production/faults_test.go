//go:build lab

package production

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"
)

const (
	// endedLimit is the time after which a program that has ended on a sick host gets no new connections.
	endedLimit = 5 * time.Second
	// replaceLimit is the time in which the tasks of a dead host run elsewhere, and sickLimit that for a host with a hung disk.
	replaceLimit, sickLimit = 45 * time.Second, 90 * time.Second
	// These limit the time without a database: after a power cut and a drain with a cluster volume, and after a loss with a restore.
	failoverLimit, moveLimit, restoreLimit = 30 * time.Second, 15 * time.Second, time.Minute
	// keyChangeLimit is how long packets between hosts can be lost when two of them change their keys at once.
	keyChangeLimit = 2 * time.Second
	// sessionLimit is the time in which the database ends the sessions of a dead host, which frees their locks.
	sessionLimit = 25 * time.Second
	// recoveryLimit limits each step of a recovery after the repair.
	recoveryLimit = time.Minute
)

// The roles that a host can have.
const database, address, leader = "database", "address", "leader"

// A fault harms the swarm, checks that "ctl explain" names the cause, and does what the operator must do.
type fault struct {
	name string
	run  func(*trial)
}

func allFaults() []fault {
	once := []fault{{"root", rotateRoot}, {"certificate", renewCertificate}, {"bad-version", deployBadVersion}, {"canary", deployCanary}, {"lost", loseDatabaseHost}}
	return slices.Concat(once, onEachHost("power", losePower), onEachHost("drain", drainAndReboot), onEachHost("disk", hangDisk))
}

// onEachHost returns a fault for each host. The first one to run hits the database, which could otherwise evade all by its moves.
func onEachHost(name string, run func(*trial, string)) []fault {
	next := -1
	return slices.Repeat([]fault{{name, func(t *trial) {
		if next < 0 {
			next = slices.Index(t.nodes, t.do(nodesOf("shop_db")))
		}
		host := t.nodes[next%len(t.nodes)]
		next++
		run(t, t.choose(host))
	}}}, 3)
}

// choose records the roles of the host that gets the fault, and returns that host.
func (t *trial) choose(host string) string {
	t.avoid(host)
	node := t.do("ctl node ls --format '{{.ManagerStatus}} {{.FloatingAddresses}}' --filter name=" + host)
	for role, has := range map[string]bool{
		database: t.do(nodesOf("shop_db")) == host, address: strings.Contains(node, t.address()), leader: strings.Contains(node, "Leader"),
	} {
		if has {
			t.roles = append(t.roles, role)
		}
	}
	slices.Sort(t.roles)
	return host
}

func (t *trial) had(role string) bool { return slices.Contains(t.roles, role) }

// awaitDatabase waits for a database that was on the host with the fault, and allows the failures of orders until then,
// but for no longer than limit.
func (t *trial) awaitDatabase(since time.Time, limit time.Duration) {
	t.Helper()
	if t.had(database) {
		t.awaitOrders()
		t.dbOutage = span{since, since.Add(min(limit, time.Since(since)))}
	}
}

// awaitMovedDatabase is awaitDatabase for one that serves until its successor is prepared, however long that takes.
func (t *trial) awaitMovedDatabase() {
	t.Helper()
	if t.had(database) {
		t.awaitOrders()
		last := t.client.lastFailure()
		t.dbOutage = span{last.Add(-moveLimit), last}
	}
}

// awaitPinnedDatabase is awaitDatabase for one that had to wait for its host, which is now repaired.
func (t *trial) awaitPinnedDatabase(since time.Time) {
	t.Helper()
	if !t.failover {
		t.awaitDatabase(since, time.Since(since)+recoveryLimit)
	}
}

// allowHandover states that the address has left the host with the fault by now, if it was there.
func (t *trial) allowHandover(since time.Time) {
	if t.had(address) {
		t.handover = span{since, time.Now()}
	}
}

// cutPower also discards what the host has not synced to its disk. It returns when all tasks that can move have moved.
func (t *trial) cutPower(host string) (at time.Time) {
	h, at := t.Hosts[host], time.Now()
	t.check(h.Unplug())
	t.check(h.BreakDisk(), h.Kill())
	t.Logf("%s has lost its power at %s", host, at.Format("15:04:05.000"))
	t.awaitTakeover(host, at)
	t.prints(replaceLimit, "ctl explain", host, "down")
	if !t.had(database) { // a live replica closes a connection that is idle for 2 s
		t.prints(sessionLimit-time.Since(at), `ctl exec shop_db.1 psql -U postgres -tAc "SELECT '<' || count(*) || '>' FROM pg_stat_activity `+
			`WHERE client_addr IS NOT NULL AND state_change < now() - interval '5 s'"`, "<0>")
	}
	t.awaitReplicas(replaceLimit-time.Since(at), host)
	if t.failover {
		t.awaitDatabase(at, failoverLimit)
	} else if t.had(database) {
		t.prints(replaceLimit, "ctl explain shop_db", host, "shop_data")
	}
	return at
}

// awaitTakeover waits until pages arrive again, and allows failures only until then. The other nodes must take over the address
// and avoid the dead host by themselves, so that must happen before the managers declare the host down. The benchmark "outage"
// and the simulations in agent/network limit the time.
func (t *trial) awaitTakeover(host string, cut time.Time) {
	t.Helper()
	t.within(recoveryLimit, func() error { return t.client.pagesArriveSince(cut) })
	t.outage = span{cut, time.Now()}
	if status := t.do("ctl node ls --format '{{.Status}}' --filter name=" + host); strings.Contains(status, "Down") {
		t.Errorf("pages arrive only after the managers have declared %s down, want a takeover before that", host)
	}
	_, _, gap := t.client.count(pages)
	t.Logf("the longest time without a page is %v", gap)
}

func losePower(t *trial, host string) {
	at := t.cutPower(host)
	t.check(t.Hosts[host].RepairDisk())
	t.powerOn(host)
	t.awaitPinnedDatabase(at)
}

func drainAndReboot(t *trial, host string) {
	at := time.Now()
	warnings := t.do("ctl node update --availability drain " + host + " 2>&1")
	t.allowHandover(at)
	t.do("ctl explain "+host, "drained")
	if t.failover {
		t.awaitMovedDatabase()
	} else if t.had(database) && !strings.Contains(warnings, "shop_db") {
		t.Errorf("the drain has printed %q, want a warning that shop_db stops", warnings)
	}
	t.check(t.Hosts[host].StopDaemon(t.Ctx), t.Hosts[host].Kill())
	t.powerOn(host)
	t.do("ctl node update --availability active " + host)
	t.awaitPinnedDatabase(at)
}

// hangDisk stalls the disk with the state, the images and the local volumes. A database on a cluster volume must continue.
// On the first host without the database, the application also crashes.
func hangDisk(t *trial, host string) {
	task := "ctl service ps -q -f desired-state=running shop_db"
	before, at := t.do(task), time.Now()
	t.check(t.Hosts[host].StallDisk())
	if !t.crashed && !t.had(database) {
		t.check(t.Hosts[host].KillAll(t.Ctx, "shop"))
		t.crashed, t.roles, t.outage = true, append(t.roles, "crash"), span{at, time.Now().Add(endedLimit)}
	}
	t.awaitReplicas(sickLimit, host)
	t.allowHandover(at)
	t.do("ctl explain | grep '" + host + ": .* disk '")
	t.do("ctl explain "+host, "disk", "next: ")
	if t.had(database) {
		t.awaitAlert(alertLimit, "SkepNodeSick", "node", host)
	}
	if after := t.do(task); after != before {
		t.Errorf("the database has the tasks %q, want still %q, which can write", after, before)
	}
	t.check(t.Hosts[host].ReleaseDisk())
	t.awaitPinnedDatabase(at)
}

func loseDatabaseHost(t *trial) {
	host := t.choose(t.do(nodesOf("shop_db")))
	saved := time.Now()
	if !t.failover {
		t.do("ctl volume backup create shop_data")
		t.awaitOrders()
	}
	at := t.cutPower(host)
	if !t.failover {
		t.do("yes | " + t.codeIn(nodeDownPage, "### Restore a pinned volume from its backup", "--to dev03=--to "+t.admin, "off dev02=off "+host))
		t.unsaved = span{saved, t.outage.to}
		t.awaitDatabase(at, restoreLimit)
	}
	t.join(spare, t.typedFrom(nodeDownPage, t.admin, "### Remove a manager", "dev02="+host))
	t.nodes[slices.Index(t.nodes, host)] = spare
	t.do("ctl service update -q --force proxy_renew") // the job needs no change
	if !t.failover {
		t.do("ctl volume backup create shop_data")
	}
	t.awaitAlert(alertLimit, "SkepDaemonDown", "instance", host+":9323")
	t.replaceTarget(host, spare)
}

// rotateRoot begins the rotation that the schedule would begin after a month. It waits for the team's user.
func rotateRoot(t *trial) {
	const root = "ctl swarm ca 2>/dev/null | openssl x509 -noout -fingerprint"
	before := t.do(root)
	t.newKeys = true
	t.do("ctl swarm ca --rotate --detach")
	t.prints(recoveryLimit, "ctl explain", "shop-dev")
	t.on(desk, "ctl user renew")
	t.prints(recoveryLimit, "ctl swarm ca | grep -c 'BEGIN CERTIFICATE'", "1\n")
	if t.do(root) == before {
		t.Error("the swarm has its former root")
	}
	t.on(desk, "ctl service ls", "shop_web")
	t.do("ctl service update -q --force proxy_renew") // the job still logs in
}

// sample returns the different versions and certificates in a series of answers. It misses one of three replicas once in ten
// million series.
func (t *trial) sample() (versions, serials []string) {
	t.Helper()
	bodies, numbers := map[string]bool{}, map[string]bool{}
	for range 40 {
		a, err := t.client.call(http.MethodGet, "/")
		t.check(err)
		bodies[a.body], numbers[a.serial] = true, true
	}
	return slices.Sorted(maps.Keys(bodies)), slices.Sorted(maps.Keys(numbers))
}

func (t *trial) wantVersions(want ...string) {
	t.Helper()
	if got, _ := t.sample(); !slices.Equal(got, want) {
		t.Errorf("the client gets %q, want %q", got, want)
	}
}

func renewCertificate(t *trial) {
	_, before := t.sample()
	t.do("ctl service update -q --env-add DAYS=9999 --force proxy_renew")
	_, renewed := t.sample()
	if len(renewed) != 1 || slices.Contains(before, renewed[0]) {
		t.Errorf("the client gets the certificates %q after %q, want one new one", renewed, before)
	}
	t.do("ctl service update -q --env-rm DAYS --force proxy_renew")
	if _, next := t.sample(); !slices.Equal(next, renewed) {
		t.Errorf("after a run on an ordinary day, the client gets the certificates %q, want still %q", next, renewed)
	}
}

// deployBadVersion deploys a program that exits at once with 0, which only the migration may do.
func deployBadVersion(t *trial) {
	before, _ := t.sample()
	t.MustExit(desk, prelude+t.code("## Deploy a new version", "shop:2=shop:bad"), 1)
	t.prints(recoveryLimit, "ctl explain shop_web", "rolled back")
	t.wantVersions(before...)
}

func deployCanary(t *trial) {
	t.on(desk, t.code("## Deploy a new version"))
	t.prints(recoveryLimit, "ctl service logs shop_migrate", "migrating to version 2")
	t.on(desk, "ctl explain shop_web", "ctl service promote shop_web")
	t.do("ctl service ps -f desired-state=running shop_web | grep -c shop:2", "1\n")
	t.wantVersions("version 1", "version 2")
	t.on(desk, "ctl service promote shop_web")
	t.wantVersions("version 2")
}

//go:build lab

package production

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/integration/internal/patroni"
)

const (
	// endedLimit is the time after which a program that has ended on a sick host gets no new connections.
	endedLimit = 5 * time.Second
	// replaceLimit is the time in which the tasks of a dead host run elsewhere, and sickLimit that for a host with a hung disk.
	replaceLimit, sickLimit = 45 * time.Second, 90 * time.Second
	// These limit the time without a database: after a power cut and a drain with a cluster volume, and after a loss with a restore.
	failoverLimit, moveLimit, restoreLimit = 30 * time.Second, 15 * time.Second, time.Minute
	// These limit the time without a replicated database: until Patroni's lock of 20 s has expired and the roles have changed, and
	// until the clients of a proxy on a lost host have connected to another one.
	patroniLimit, proxyLimit = 40 * time.Second, 10 * time.Second
	// hangLimit is the time after which the members of a replicated database kill themselves on a hung disk.
	hangLimit = 60 * time.Second
	// verdictLimit is the time after which "ctl explain" names a fault of a node that still sends heartbeats.
	verdictLimit = 30 * time.Second
	// keyChangeLimit is how long packets between hosts can be lost when two of them change their keys at once.
	keyChangeLimit = 2 * time.Second
	// sessionLimit is the time in which the database ends the sessions of a dead host, which frees their locks.
	sessionLimit = 25 * time.Second
	// recoveryLimit limits each step of a recovery after the repair.
	recoveryLimit = time.Minute
)

// The roles that a host can have. In a replicated database, "database" is the primary, and "standby" the member that commits wait for.
const database, standby, address, leader = "database", "standby", "address", "leader"

// A fault harms the swarm, checks that "ctl explain" names the cause, and does what the operator must do.
type fault struct {
	name string
	run  func(*trial)
	// prepare runs before the test counts failed requests. It may be nil.
	prepare func(*trial)
}

func allFaults(v variant, seed uint64) []fault {
	hook := []string{"input", "output"}[seed%2]
	all := []fault{
		{name: "root", run: rotateRoot}, {name: "canary", run: deployCanary}, {name: "lost", run: loseDatabaseHost},
		{name: "blocked-" + hook, run: func(t *trial) { blockDataPath(t, hook) }}, {name: "pair", run: breakPair}, {name: "port-taken", run: takePort},
		{name: "log-disk", run: hangLogDisk},
		{name: "clone", run: startClone, prepare: func(t *trial) { t.takeSnapshot(t.after(t.databaseHost())) }},
		{name: "snapshot", run: revertDisk, prepare: func(t *trial) { t.takeSnapshot(t.databaseHost()) }},
	}
	if v == replicated { // each fault takes longer, so leave out some repetitions, and the faults that do not affect the database
		return slices.Concat(all, onHosts(2, "power", losePower), onHosts(2, "drain", drainAndReboot), onHosts(1, "disk", hangDisk))
	}
	return slices.Concat(all, onHosts(2, "power", losePower), onHosts(3, "drain", drainAndReboot), onHosts(2, "disk", hangDisk),
		[]fault{{name: "certificate", run: renewCertificate}, {name: "bad-version", run: deployBadVersion}, {name: "loopback", run: deployLoopbackVersion}})
}

// onHosts returns a fault n times. The first one to run hits the database, which could otherwise evade all by its moves. The second
// one hits a host without the database, and in a replicated database the standby. A third one hits the next host.
func onHosts(n int, name string, run func(*trial, string)) []fault {
	var hit []string
	return slices.Repeat([]fault{{name: name, run: func(t *trial) {
		host := t.databaseHost()
		switch {
		case len(hit) == 1 && t.variant == replicated:
			host = t.hostWith(patroni.Standby)
		case len(hit) == 1:
			host = t.after(host)
		case len(hit) > 1:
			host = t.after(hit[len(hit)-1])
		}
		hit = append(hit, host)
		run(t, t.choose(host))
	}}}, n)
}

// choose records the roles of the host that gets the fault, and returns that host.
func (t *trial) choose(host string) string {
	t.avoid(host)
	t.host, t.roles = host, nil
	node := t.do("ctl node ls --format '{{.ManagerStatus}} {{.FloatingAddresses}}' --filter name=" + host)
	for role, has := range map[string]bool{
		database: t.databaseHost() == host, standby: t.variant == replicated && t.hostWith(patroni.Standby) == host,
		address: strings.Contains(node, t.address()), leader: strings.Contains(node, "Leader"),
	} {
		if has {
			t.roles = append(t.roles, role)
		}
	}
	slices.Sort(t.roles)
	return host
}

func (t *trial) had(role string) bool { return slices.Contains(t.roles, role) }

// hadData reports whether the host with the fault had the database or one of its members.
func (t *trial) hadData() bool { return t.had(database) || t.variant == replicated }

// awaitDatabase waits for a database that was on the host with the fault, and allows the failures of orders until then,
// but for no longer than limit.
func (t *trial) awaitDatabase(since time.Time, limit time.Duration) {
	t.Helper()
	if t.hadData() {
		t.awaitOrders()
		t.dbOutages = append(t.dbOutages, span{since, since.Add(min(limit, time.Since(since)))})
	}
}

// awaitFailover is awaitDatabase for one that continues without the host with the fault. It does nothing for a pinned volume.
func (t *trial) awaitFailover(since time.Time) {
	t.Helper()
	switch {
	case t.variant == clusterVolume:
		t.awaitDatabase(since, failoverLimit)
	case t.variant == replicated && (t.had(database) || t.had(standby)):
		t.awaitDatabase(since, patroniLimit)
	case t.variant == replicated:
		t.awaitDatabase(since, proxyLimit)
	}
}

// awaitMovedDatabase is awaitDatabase for one that serves until its successor is prepared, however long that takes.
func (t *trial) awaitMovedDatabase() {
	t.Helper()
	if t.hadData() {
		t.awaitOrders()
		last := t.client.lastFailure()
		t.dbOutages = append(t.dbOutages, span{last.Add(-moveLimit), last})
	}
}

// awaitRepairedDatabase is awaitDatabase for one that had to wait for its host, which is now repaired.
func (t *trial) awaitRepairedDatabase(since time.Time) {
	t.Helper()
	t.awaitDatabase(since, time.Since(since)+recoveryLimit)
}

// awaitPinnedDatabase is awaitRepairedDatabase for a fault that only a database on a pinned volume has to wait for.
func (t *trial) awaitPinnedDatabase(since time.Time) {
	t.Helper()
	if t.variant == pinned {
		t.awaitRepairedDatabase(since)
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
	if !t.hadData() { // a live replica closes a connection that is idle for 2 s
		t.prints(sessionLimit-time.Since(at), `ctl exec shop_db.1 psql -U postgres -tAc "SELECT '<' || count(*) || '>' FROM pg_stat_activity `+
			`WHERE client_addr IS NOT NULL AND state_change < now() - interval '5 s'"`, "<0>")
	}
	t.awaitReplicas(replaceLimit-time.Since(at), host)
	t.awaitFailover(at)
	if t.variant == pinned && t.had(database) {
		t.prints(replaceLimit, "ctl explain shop_db", host, "shop_data")
	}
	return at
}

// awaitTakeover waits until pages arrive again, and allows failures only until then. The other nodes must take over the address
// and avoid the dead host by themselves, so that must happen before the managers declare the host down. The benchmark "outage"
// and the simulations in agent/network limit the time.
func (t *trial) awaitTakeover(host string, cut time.Time) {
	t.Helper()
	t.awaitPages(cut)
	if status := t.do("ctl node ls --format '{{.Status}}' --filter name=" + host); strings.Contains(status, "Down") {
		t.Errorf("pages arrive only after the managers have declared %s down, want a takeover before that", host)
	}
	_, _, gap := t.client.count(pages)
	t.Logf("the longest time without a page is %v", gap)
}

// awaitPages waits until pages arrive again, and allows failures until then.
func (t *trial) awaitPages(since time.Time) {
	t.Helper()
	t.within(recoveryLimit, func() error { return t.client.pagesArriveSince(since) })
	t.outages = append(t.outages, span{since, time.Now()})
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
	if t.variant != pinned {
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
// A replicated database must fail over while the disk still hangs. On a host without the database, the application also crashes.
func hangDisk(t *trial, host string) {
	task := "ctl service ps -q -f desired-state=running " + t.databaseService() + " | sort"
	before, at := t.do(task), time.Now()
	t.check(t.Hosts[host].StallDisk())
	if !t.had(database) {
		t.check(t.Hosts[host].KillAll(t.Ctx, "shop"))
		t.roles, t.outages = append(t.roles, "crash"), append(t.outages, span{at, time.Now().Add(endedLimit)})
	}
	t.awaitReplicas(sickLimit, host)
	t.allowHandover(at)
	t.do("ctl explain | grep '" + host + ": .* disk '")
	t.do("ctl explain "+host, "disk", "next: ")
	if t.had(database) {
		t.awaitAlert(alertLimit, "SkepNodeSick", "node", host)
	}
	if t.variant == replicated {
		t.awaitDatabase(at, hangLimit+patroniLimit)
	} else if after := t.do(task); after != before {
		t.Errorf("the database has the tasks %q, want still %q, which can write", after, before)
	}
	t.check(t.Hosts[host].ReleaseDisk())
	t.awaitPinnedDatabase(at)
}

func loseDatabaseHost(t *trial) {
	host := t.choose(t.databaseHost())
	if t.variant == replicated {
		t.replaceMember(host)
	} else {
		t.replaceDatabaseHost(host)
	}
	t.do("ctl service update -q --force proxy_renew") // the job needs no change
	t.awaitAlert(alertLimit, "SkepDaemonDown", "instance", host+":9323")
	t.replaceTarget(host, spare)
}

// replaceDatabaseHost follows the runbook "A node is down".
func (t *trial) replaceDatabaseHost(host string) {
	saved := time.Now()
	if t.variant == pinned {
		t.do("ctl volume backup create shop_data")
		t.awaitOrders()
	}
	at := t.cutPower(host)
	if t.variant == pinned {
		t.do("yes | " + t.codeIn(nodeDownPage, "### Restore a pinned volume from its backup", "--to dev03=--to "+t.admin, "off dev02=off "+host))
		t.unsaved = span{saved, t.outages[0].to}
		t.awaitDatabase(at, restoreLimit)
	}
	t.join(spare, t.typedFrom(nodeDownPage, t.admin, "### Remove a manager", "dev02="+host))
	t.nodes[slices.Index(t.nodes, host)] = spare
	if t.variant == pinned {
		t.do("ctl volume backup create shop_data")
	}
}

// rotateRoot begins the rotation that the schedule would begin after a month. The team's user keeps the context.
func rotateRoot(t *trial) {
	const root = "ctl swarm ca 2>/dev/null | openssl x509 -noout -fingerprint"
	before := t.do(root)
	t.newKeys = true
	t.do("ctl swarm ca --rotate --detach")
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

// deployLoopbackVersion deploys a program that passes its health check on loopback, and that no client can reach.
func deployLoopbackVersion(t *trial) {
	before, _ := t.sample()
	t.MustExit(desk, prelude+t.code("## Deploy a new version", "shop:2=loopback:2"), 1, "answers only on loopback")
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

//go:build lab

package production

import (
	"fmt"
	"os"
	"time"

	"github.com/skep-project/skep/integration/internal/hostsetup"
	"github.com/skep-project/skep/internal/wait"
)

// This file has the faults during which a node sends heartbeats, and those in which a host boots from a copy of a disk.

const (
	// unreachable is what "ctl explain" says about a node that is cut off from the data path.
	unreachable = ": other nodes cannot reach it on the data path"
	// servedLimit is the time in which the replicas of such a node run elsewhere.
	servedLimit = 2 * time.Minute
	// cloneMemory is how long the managers report a clone after it is off.
	cloneMemory = 2 * time.Minute
)

// blockDataPath adds a firewall rule at a hook of nftables that cuts off the host of the database. The operator removes the rule
// only after the alert. A single database stays on that host, and a replicated one fails over.
func blockDataPath(t *trial, hook string) {
	host := t.choose(t.databaseHost())
	task := "ctl service ps -q -f desired-state=running " + t.databaseService() + " | sort"
	before, at := t.do(task), time.Now()
	t.check(t.Hosts[host].DropPackets(t.Ctx, hook, fmt.Sprint("udp dport ", t.dataPort)))
	t.awaitPages(at)
	t.prints(verdictLimit-time.Since(at), "ctl explain", host+unreachable)
	if t.variant == replicated {
		t.awaitFailover(at)
	}
	t.awaitReplicas(servedLimit-time.Since(at), host)
	t.allowHandover(at)
	t.awaitAlert(servedLimit-time.Since(at), "SkepNodeFaultCritical", "node", host)
	if after := t.do(task); after != before {
		t.Errorf("the database has the tasks %q, want still %q", after, before)
	}
	t.check(t.Hosts[host].AdmitPackets(t.Ctx))
	if t.variant != replicated {
		t.awaitRepairedDatabase(at)
	}
}

// breakPair makes the host of the database drop the data path of one other host. The replicas on that host do not reach the
// database until the operator removes the rule.
func breakPair(t *trial) {
	host := t.choose(t.databaseHost())
	other := t.after(t.admin)
	before, at := t.taskIDs(), time.Now()
	t.check(t.Hosts[host].DropPackets(t.Ctx, "input", fmt.Sprintf("ip saddr %s udp dport %d", t.Hosts[other].Address(), t.dataPort)))
	t.awaitPages(at)
	t.prints(verdictLimit-time.Since(at), "ctl explain", "it cannot exchange packets with", host, other)
	t.check(t.Hosts[host].AdmitPackets(t.Ctx))
	t.awaitRepairedDatabase(at)
	t.wantTasks(before)
}

func (t *trial) wantTasks(before string) {
	t.Helper()
	if after := t.taskIDs(); after != before {
		t.Errorf("the services have the tasks %q, want still %q", after, before)
	}
}

// takePort boots a host after a power cut, and lets a VPN take the port of the data path before the daemon starts. The operator opens
// another port and moves the data path there, for the rest of the test.
func takePort(t *trial) {
	host := t.choose(t.after(t.databaseHost()))
	t.cutPower(host)
	t.check(t.Hosts[host].RepairDisk())
	t.boot(host)
	vpn, err := t.Hosts[host].TakeUDPPort(t.Ctx, t.dataPort)
	t.check(err)
	defer vpn.Close()
	t.startDaemon(host)
	t.prints(verdictLimit, "ctl explain", host+unreachable, fmt.Sprint("another program uses UDP port ", t.dataPort))

	t.dataPort = otherDataPort
	for _, node := range t.nodes {
		t.check(t.setups[node].Firewall.Open(t.Ctx, t.Hosts[node], hostsetup.Opening{From: t.Lab.Subnet(), Protocol: "udp", Port: t.dataPort}))
	}
	t.newKeys = true
	t.do(fmt.Sprint("ctl swarm update --data-path-port ", t.dataPort))
	t.makeWhole()
}

// hangLogDisk stalls the disk with the logs on the host of the database. An update of the application must still succeed.
func hangLogDisk(t *trial) {
	h := t.Hosts[t.choose(t.databaseHost())]
	t.check(h.StallLogDisk())
	defer func() { t.check(h.ReleaseLogDisk()) }()
	t.on(desk, "ctl service update -q --force shop_web")
	t.prints(verdictLimit, "ctl explain", t.host+": it drops the output of its containers")
}

// takeSnapshot copies the disk of a host. The host's writes wait meanwhile, so this is a preparation and not a part of the fault.
func (t *trial) takeSnapshot(host string) {
	var err error
	t.unsaved.from = time.Now()
	t.snapshot, err = t.Hosts[host].SnapshotDisk()
	t.check(err)
	t.host = host
	t.makeWhole()
}

// startClone boots a copy of a manager at another address. The operator switches the copy off when "ctl explain" names it.
func startClone(t *trial) {
	host, clone := t.choose(t.host), t.Hosts[twin]
	t.unsaved, t.setups[twin] = span{}, t.setups[host]
	before := t.taskIDs()
	t.check(clone.CreateDisk(diskBytes), clone.RestoreDisk(t.snapshot))
	t.boot(twin)
	// The copy of a virtual machine also has its settings and its TPM.
	t.check(os.CopyFS(clone.MachinePath("/etc/skep"), os.DirFS(t.Hosts[host].MachinePath("/etc/skep"))))
	flags, err := os.ReadFile(t.Hosts[host].MachinePath("/etc/default/skep"))
	t.check(err, os.WriteFile(clone.MachinePath("/etc/default/skep"), flags, 0o600))
	t.startDaemon(twin)
	t.prints(verdictLimit, "ctl explain", host+": another machine uses its identity")
	t.do("ctl node inspect --pretty "+host, clone.Address().String())
	t.awaitOrders()
	t.do("ctl node ls | grep -cE 'Ready.* Active +(Leader|Reachable)'", "3\n")
	t.check(clone.Kill())
	off := time.Now()
	t.awaitAlert(alertLimit, "SkepNodeFaultCritical", "code", "cloned")
	t.prints(cloneMemory+verdictLimit-time.Since(off), "ctl explain", "All services are running")
	t.wantTasks(before)
}

// revertDisk boots the host of the database from a snapshot of its disk. Only a pinned volume loses the rows since the snapshot.
func revertDisk(t *trial) {
	const snapshotAge = 2 * time.Minute // Skep need not notice a more recent snapshot
	host := t.choose(t.host)
	wait.Sleep(t.Ctx, snapshotAge-time.Since(t.unsaved.from))
	at := t.cutPower(host)
	if t.unsaved.to = t.outages[0].to; t.variant != pinned {
		t.unsaved = span{}
	}
	t.check(t.Hosts[host].RestoreDisk(t.snapshot))
	t.powerOn(host)
	t.typedFrom(managerPage, t.admin, "Run these commands on another manager", "NODE="+host)
	if t.variant == pinned {
		t.prints(recoveryLimit, "ctl explain shop_db", "has returned to older data")
		t.do("ctl explain shop_db | grep -o 'ctl volume use .*' | sh -e")
	}
	t.awaitPinnedDatabase(at)
	if t.variant == replicated { // neither etcd nor PostgreSQL recovers from the older data
		t.prints(recoveryLimit, "ctl node ls | grep -cE 'Ready +Active +(Leader|Reachable)'", "3\n")
		t.typedFrom(availabilityPage, host, "So delete the data of both members")
	}
}

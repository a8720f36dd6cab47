package main

import (
	"context"
)

// none is the target of a figure that is only reported.
var none target

// scenarios are all scenarios, with their figures and targets. A slow one runs only if it
// is named. A figure has a target only if the users of a swarm with up to 50 servers would notice it.
var scenarios = []scenario{
	{name: "deploy", managers: 1, agents: 100, replicas: 10_000, kind: lightAgents, setup: managers, measure: deploy, rows: figures(usedBy("task"), map[string]target{
		"all running": none, "live heap a task": none, "scaled to 0": none})},
	{name: "deploy", managers: 1, agents: 100, replicas: 10_000, kind: realAgents, setup: managers, measure: deploy, rows: figures(usedBy("task"), map[string]target{
		"all running": none, "live heap a task": none, "scaled to 0": none, agentsCPU: none})},
	{name: "deploy", managers: 3, agents: 100, replicas: 10_000, kind: lightAgents, setup: managers, measure: deploy, rows: figures(usedBy("task"), map[string]target{
		"all running": none, "live heap a task": none, "scaled to 0": none})},
	{name: "roll", managers: 1, agents: 100, replicas: 1000, kind: lightAgents, setup: managers, measure: roll, rows: figures(usedBy("task"), map[string]target{
		"rolled": none, "reported completed": none})},
	{name: "roll", managers: 1, agents: 100, replicas: 1000, kind: realAgents, setup: managers, measure: roll, rows: figures(usedBy("task"), map[string]target{
		"rolled": none, "reported completed": none})},
	{name: "roll-default", managers: 1, agents: 5, replicas: 5, kind: lightAgents, defaultUpdate: true, setup: managers, measure: roll, rows: figures(usedBy("task"), map[string]target{
		"rolled": atMost(6), "reported completed": atMost(11)})},
	{name: "one", managers: 3, agents: 3, replicas: 1, kind: lightAgents, setup: managers, measure: one, rows: map[string]target{
		"created to running": atMost(15), "created to running beside starting tasks": none}},
	{name: "one", managers: 3, agents: 20, replicas: 1, kind: realAgents, setup: managers, measure: one, rows: map[string]target{
		"created to running": atMost(15), "created to running beside starting tasks": none}},
	{name: "managers", managers: 1, setup: managers, measure: joinManagers, rows: map[string]target{
		"second manager: join to vote": atMost(2.5), "third manager: join to vote": atMost(0.5), "three managers": atMost(3)}},
	{name: "api", managers: 1, setup: managers, measure: api, rows: figures(usedBy("service"), map[string]target{
		"services created": none})},
	{name: "api", managers: 3, setup: managers, measure: api, rows: figures(usedBy("service"), map[string]target{
		"services created": none})},
	{name: "failover", managers: 3, agents: 100, kind: lightAgents, setup: managers, measure: failover, rows: map[string]target{
		"next write": atMost(0.3), "worst next write": atMost(1), "agents ready again": atMost(3), "agents counted again": atMost(3)}},
	{name: "revoke", managers: 3, agents: 20, kind: lightAgents, setup: managers, joinLate: true, measure: revoke, rows: figures(
		figures(revocationRows(nodeRm, callsRefused, streamsCut), revocationRows(nodeRevoke, callsRefused, streamsCut)),
		figures(revocationRows(userRm, callsRefused, streamsCut), revocationRows(nodeDemote, callsRefused, readsRefused, raftRefused, streamsCut)))},
	{name: "flood", managers: 1, agents: 100, kind: lightAgents, setup: managers, measure: flood, rows: map[string]target{
		"bad joins": none, "managers' core": none, "log entries a 1000 bad joins": atMost(1),
		"beat p50, quiet": none, "beat p50, flooded": none, "beat p50, flooded against quiet": atMost(1.5),
		"beat p99, quiet": none, "beat p99, flooded": none, "beat p99, flooded against quiet": atMost(2)}},
	{name: "network", managers: 1, agents: 2, kind: labHosts, setup: hosts, measure: networks, rows: figures(pathRows(bareWire, plainVXLAN, virtualAddress, encryptedVXLAN), map[string]target{
		plainVXLAN + slowerThan + bareWire: none, virtualAddress + slowerThan + plainVXLAN: none, encryptedVXLAN + slowerThan + plainVXLAN: none,
		dnsMemory: atMost(30), tunnelMemory: atMost(30), busyTunnelMemory: atMost(128), tunnelRestart: atMost(200),
		effectEverywhere: atMost(50), nodeUpdate: none})},
	{name: "network", managers: 1, agents: 49, kind: labHosts, setup: forwarders, measure: manyNodes, rows: map[string]target{
		effectEverywhere: atMost(50), nodeUpdate: none}},
	{name: "dark", managers: 3, agents: 2, kind: labHosts, setup: hosts, measure: dark, rows: map[string]target{
		leaderDark: atMost(1), worstOf + leaderDark: atMost(2.5),
		"host dark: replaced": atMost(12), "host goes down: replaced": atMost(2)}},
	{name: "witness", managers: 2, agents: 3, kind: labHosts, witness: true, setup: hosts, measure: darkLeader, base: "dark 3m 2 lab hosts", rows: map[string]target{
		leaderDark: atMost(1), worstOf + leaderDark: atMost(2.5), leaderDark + againstBase: none}},
	{name: "exclusive", managers: 3, agents: 2, kind: labHosts, setup: hosts, measure: exclusive, rows: map[string]target{
		"host cut off: successor runs": atMost(18)}},
	{name: "failover-pull", managers: 1, agents: 2, kind: labHosts, setup: hosts, measure: failoverWithPull, rows: map[string]target{
		downToRunning: none, releasedToRunning: none, lossAgainstUpdate: atMost(1.5)}},
	{name: "containers", managers: 1, agents: 2, replicas: 100, kind: labHosts, setup: hosts, measure: containers, rows: map[string]target{
		"all running": none, "containerd's own client": none, "against containerd's own client": atMost(1.3), "scaled to 0": none,
		oneAmongMany: none, oneAmongMany + ", containerd's own client": none, oneAmongMany + ", against containerd's own client": atMost(1.3)}},
	{name: "memory", managers: 1, agents: 1, replicas: 50, kind: labHosts, setup: hosts, measure: nodeMemory, rows: map[string]target{
		managerMemory: none, workerMemory: none, containerMemory: none}},
	{name: "health", managers: 1, agents: 1, kind: labHosts, setup: hosts, measure: healthChecks, rows: map[string]target{
		commandCPU: none, runtimeCPU: none, probeCPU: none, helperAgainstRuntime: atLeast(15), probeAgainstRuntime: atLeast(30)}},
	{name: "exec", managers: 1, agents: 1, kind: labHosts, setup: hosts, measure: execs, rows: map[string]target{
		"ctl exec": none, "ctr task exec": none, "against ctr task exec": atMost(1.5)}},
	{name: "handover", managers: 3, kind: labHosts, setup: noHosts, slow: true, measure: handover(skep), rows: handoverRows(atMost(0)),
		others: []string{"handover-docker 3m"}},
	{name: "handover-docker", managers: 3, kind: labHosts, setup: noHosts, slow: true, measure: handover(docker), rows: handoverRows(none)},
	{name: "outage", managers: 3, kind: labHosts, setup: noHosts, slow: true, measure: outages(skep), rows: outageRows(skep),
		others: []string{"outage-volume 3m", "outage-idle 1m", "outage-docker 3m"}},
	{name: "outage-volume", managers: 3, kind: labHosts, setup: noHosts, slow: true, measure: inFirstRun(volumeOutages), rows: volumeOutageRows()},
	{name: "outage-idle", managers: 1, kind: labHosts, setup: noHosts, slow: true, measure: inFirstRun(idleWorkers), rows: map[string]target{idleWorker: none}},
	{name: "idle-node", managers: 1, agents: 4, kind: labHosts, setup: noHosts, slow: true, needsBase: true, measure: idleNodes, rows: idleNodeRows()},
	{name: "volume-backup", managers: 1, kind: labHosts, setup: noHosts, slow: true, measure: volumeBackups, rows: backupRows()},
	{name: "outage-docker", managers: 3, kind: labHosts, setup: noHosts, slow: true, measure: outages(docker), rows: outageRows(docker)},
	{name: "stack", managers: 3, kind: labHosts, setup: noHosts, slow: true, measure: unchangedStack, rows: stackRows()},
	{name: "waits", managers: 3, kind: labHosts, setup: noHosts, slow: true, measure: everydayWaits, rows: waitRows()},
	{name: "pulls", managers: 3, kind: labHosts, setup: noHosts, slow: true, measure: coldPulls, rows: pullRows()},
	{name: "copies", managers: 3, kind: labHosts, setup: noHosts, slow: true, measure: copies, rows: copyRows()},
	{name: "docker", managers: 3, replicas: 20, kind: labHosts, setup: noHosts, slow: true, measure: besideDocker, rows: besideRows(),
		others: []string{"stack 3m", "api 1m", "api 3m", "deploy 1m 100 real ×10000", "containers 1m 2 lab hosts ×100"}},
}

// The kinds of agents. Light agents use the complete session protocol and do no work.
// Real agents are complete, with a runtime that finishes every operation at once. Hosts
// are daemons on lab hosts.
const (
	lightAgents = "light"
	realAgents  = "real"
	labHosts    = "lab hosts"
)

// figures adds a scenario's own rows to the common ones of its measurement.
func figures(common, own map[string]target) map[string]target {
	for metric, t := range own {
		common[metric] = t
	}
	return common
}

// usedBy returns the rows that stage.used records for the given unit of work.
func usedBy(thing string) map[string]target {
	return map[string]target{"manager CPU a " + thing: none, "written a " + thing: none, "manager's peak RSS": none}
}

// pathRows returns the rows of measureStream for each path.
func pathRows(paths ...string) map[string]target {
	rows := map[string]target{}
	for _, p := range paths {
		rows[p+streamRate], rows[p+streamCPU] = none, none
	}
	return rows
}

// A setupFunc prepares the environment of a scenario.
type setupFunc func(context.Context, scenario, options, *results) (*environment, error)

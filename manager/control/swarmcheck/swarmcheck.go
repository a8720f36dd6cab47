// Package swarmcheck finds where a swarm is weaker than it could be, and the commands that mend that. [Run] runs all checks on one
// snapshot.
//
// Package explain answers why something does not work. Here, only the checks of node faults find something that
// is broken already, so that a swarm with such a node does not pass.
//
// Invariants: the name of a check never changes. A command contains the text of a user or a node only as one quoted word.
package swarmcheck

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// maxWeaknesses limits the objects of one check. It counts the others.
const maxWeaknesses = 500

// RegistryLoss is the name of the check that reports the answers for [DigestsInUse].
const RegistryLoss = "registry-loss"

// wholeSwarm is the object of a weakness in the settings.
const wholeSwarm = "swarm"

const (
	high   = controlv1.Severity_SEVERITY_HIGH
	medium = controlv1.Severity_SEVERITY_MEDIUM
	low    = controlv1.Severity_SEVERITY_LOW
)

type weaknesses = []*controlv1.Weakness

type check struct {
	name     string
	severity controlv1.Severity
	risk     string
	find     func(*store.Snapshot) weaknesses
}

// checks returns the worst first. docs/reference/swarm-check.md has the same for users.
func checks(replaced floating.Replaced, digests []Digest) []check {
	images := func(snap *store.Snapshot) weaknesses { return append(missingDigests(digests), registryLoss(snap)...) }
	addresses := func(snap *store.Snapshot) weaknesses { return floatingAddresses(snap, replaced) }
	return []check{
		{"node-faults", high, "requests of clients can fail now because of these nodes", nodeFaults},
		{"external-ca-key", high, "a compromised manager can get any certificate from these servers", exposedCAs},
		{"join-tokens", high, "anyone who has seen a join token can add a node for a long time", joinTokens},
		{"encryption", high, "anyone on the path between hosts can read and change the packets of containers", encryption},
		{"autolock", high, "a copy of a manager's disk gives all secrets and the root key", autolock},
		{"unsaved-unlock-key", high, "these managers stay locked after a restart or a power cut", unsavedUnlockKey},
		{"clones", high, "a copy of these nodes has their keys and old data, and takes their place if they stay off", clones},
		{"docker-sockets", high, "every program that can open such a socket has its role in the swarm", dockerSockets},
		{"host-files", high, "these containers reach files or devices of their nodes", exceptNodePlugins(hostFiles)},
		{"csi-drivers", high, "the images of these services control the data of cluster volumes, and node plugins also their nodes", eachService(csiDriver)},
		{"team-root", high, "the operators of these teams may be able to become root on their nodes", teamRoot},
		{"login-rules", high, "a token that matches one of these rules gives control of the whole swarm", loginRules},
		{"backup", high, "if the managers are lost, so are all services and secrets", backup},
		{"overdue-volume-backups", high, "the loss of one disk loses all changes of these volumes since their last backup", overdueVolumeBackups},
		{"volume-backups", high, "the loss of one disk loses the data of these volumes", volumeBackups},
		{"managers", medium, "the loss of one manager ends all changes and all replacements of tasks", managers},
		{"node-loss", medium, "these services lose tasks or data with one node", nodeLoss},
		{RegistryLoss, medium, "these services cannot start on another node if their registry is down or has deleted their image", images},
		{"floating-addresses", medium, "clients can lose these addresses, now or with the failure of one host", addresses},
		{"older-versions", medium, "these services lack the current data of a secret or config, so they can have a revoked password or an expiring certificate", olderVersions},
		{"long-lived-users", medium, "a stolen key of these users works in the whole swarm for a long time", longLivedUsers},
		{"team-managers", medium, "root on a manager, also by a fault of the kernel, gives these teams the whole swarm", teamManagers},
		{"team-labels", medium, "these labels can stop a Traefik that all teams share, or make it read any of its files or call any address", teamLabels},
		{"open-ports", medium, "the input rules of a firewall do not apply to these published ports until the upgrade is complete", openPorts},
		{"host-network", medium, "these containers reach every port of their nodes, also on loopback", exceptNodePlugins(hostNetwork)},
		{"capabilities", medium, "these containers have more rights in the kernel than others", exceptNodePlugins(capabilities)},
		{"host-users", medium, "root in these containers is root on their nodes", ifNodesHaveUserns(eachTemplate(hostUsers))},
		{"image-trust", medium, "a service can get any image from any registry", imageTrust},
		{"untrusted-images", medium, "these services run images that the rules do not trust", untrustedImages},
		{"address-check", medium, "a compromised node can use the address of any container", addressCheck},
		{"service-ca-expiry", medium, "the certificates of all services end with their CA", serviceCAExpiry},
		{"old-root", low, "every former manager and every old backup has the key that signs certificates", oldRoot},
		{"default-userns", low, "new services get the users of the host", ifNodesHaveUserns(defaultUserns)},
	}
}

// advisory lists the checks that run only on request, see CheckSwarmRequest.
var advisory = []string{"volume-backups", "node-loss", RegistryLoss}

// Run returns the result of each check, the worst first. Of the advisory checks, it runs the requested ones. digests is nil
// if the caller has not asked the registries.
func Run(snap *store.Snapshot, replaced floating.Replaced, requested []string, digests []Digest) (results []*controlv1.SwarmCheck) {
	for _, c := range checks(replaced, digests) {
		if slices.Contains(advisory, c.name) && !slices.Contains(requested, c.name) {
			continue
		}
		found := c.find(snap)
		slices.SortStableFunc(found, func(a, b *controlv1.Weakness) int { return strings.Compare(a.GetObject(), b.GetObject()) })
		kept := min(len(found), maxWeaknesses)
		result := &controlv1.SwarmCheck{
			Name: c.name, Severity: c.severity, Risk: c.risk, Weaknesses: found[:kept], Omitted: uint32(len(found) - kept),
		}
		if c.name == RegistryLoss {
			result.NotChecked = uncheckedDigests(digests)
		}
		results = append(results, result)
	}
	return results
}

// weakness returns a list with one weakness.
func weakness(object, detail string, commands ...string) weaknesses {
	return weaknesses{{Object: rpc.OneLine(object, display.MaxText), Detail: rpc.OneLine(detail, display.MaxText), Commands: commands}}
}

// weakIf returns a weakness of the whole swarm if isWeak is true.
func weakIf(isWeak bool, detail string, commands ...string) weaknesses {
	if !isWeak {
		return nil
	}
	return weakness(wholeSwarm, detail, commands...)
}

func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

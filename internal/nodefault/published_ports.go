package nodefault

import (
	"net/netip"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/phrase/hostfault"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// LevelObstacles returns why a node would keep all clients from published ports after the rise to feature level 7, from which these
// ports obey the input rules of hosts. It returns nothing for a swarm at another level than the one before.
func LevelObstacles(c *modelv1.Cluster, d *modelv1.NodeDescription) (reasons []string) {
	if featurelevel.OfCluster(c) != featurelevel.Floor || featurelevel.OfNode(d) < featurelevel.Seventh {
		return nil
	}
	for _, p := range d.GetHostProblems() {
		if p.GetCheck() == hostreport.PublishedPorts {
			reasons = append(reasons, hostreport.ReasonOf(p.GetMessage()))
		}
	}
	// ufw drops a packet for an IPv4 address that the host does not have, before it looks at the rules of the operator.
	for _, a := range c.GetFloatingAddresses() {
		address, _ := netip.ParseAddr(a.GetAddress())
		if d.GetInputFirewall() == "ufw" && a.GetUnannounced() && address.Is4() && !slices.Contains(d.GetAddresses(), a.GetAddress()) {
			fault := hostfault.ClosedPort{Firewall: "ufw", Port: "the address " + a.GetAddress()}
			reasons = append(reasons, fault.Sentence()+", unless the chain ufw-not-local has an exception for it")
		}
	}
	return reasons
}

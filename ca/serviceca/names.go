package serviceca

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxAliases limits the aliases in a certificate. Further ones are left out.
const maxAliases = 50

// dnsName has no wildcard. It has underscores, because the names of stacks' services do.
var dnsName = lazy.Regexp(`^[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*$`)

// NamesOf returns the names in the certificates of a service. It has only the aliases that belong to the same team as the service,
// or like it to none. teamOf returns the owner of a name, and may be nil if t is.
func NamesOf(c *modelv1.Cluster, service string, t *modelv1.TaskTemplate, teamOf func(name string) *modelv1.Team) *modelv1.ServiceNames {
	hosts := []string{strings.ToLower(service)}
	for _, m := range t.GetNetworks() {
		for _, alias := range m.GetAliases() {
			alias = strings.ToLower(alias)
			team := teamOf(service)
			owned := teamOf(strings.TrimPrefix(alias, "tasks.")) == team && (team == nil || !strings.Contains(alias, "."))
			if owned && len(hosts) <= maxAliases && dnsName().MatchString(alias) && !slices.Contains(hosts, alias) {
				hosts = append(hosts, alias)
			}
		}
	}
	names := &modelv1.ServiceNames{CommonName: service, SpiffeId: identityspec.SpiffeID(c, service)}
	for _, host := range hosts {
		names.DnsNames = append(names.DnsNames, host, "tasks."+host)
	}
	return names
}

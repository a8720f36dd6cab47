package serviceca

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/teamspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Swarm is the state that decides who gets a name. The snapshots of package manager/store implement it.
type Swarm interface {
	Cluster() *modelv1.Cluster
	IdentityName(svc *modelv1.Service) string
	TeamOf(name string) *modelv1.Team
	WithheldNames(service id.ID) *modelv1.WithheldNames
	// HasServiceNamed ignores case, as DNS does.
	HasServiceNamed(name string) bool
}

// A Task has the values in which the host names of the tasks of one template can differ. Slot is 0 in a global service.
type Task struct {
	ID, Node id.ID
	Slot     uint64
}

// A Namer chooses the names in the certificates of the tasks that have one template.
type Namer struct {
	swarm       Swarm
	service     id.ID
	serviceName string
	shared      *modelv1.ServiceNames
	template    *modelv1.TaskTemplate
	// expand is nil if the host name can change while its task runs.
	expand func(placeholder.Task) string
}

// NewNamer returns the Namer for a template of a service.
func NewNamer(s Swarm, svc *modelv1.Service, t *modelv1.TaskTemplate) *Namer {
	x, _ := id.FromBytes(svc.GetId()) // the store has checked it
	return &Namer{
		swarm: s, service: x, serviceName: svc.GetSpec().GetName(), template: t,
		shared: NamesOf(s.Cluster(), s.IdentityName(svc), teamspec.WithoutAliases(s.WithheldNames(x), t), s.TeamOf),
		expand: placeholder.FixedHostname(t.GetContainer().GetHostname()),
	}
}

// Shared returns the names that all tasks get. The caller may change the result.
func (n *Namer) Shared() *modelv1.ServiceNames { return proto.CloneOf(n.shared) }

// Names returns the names in the certificate of a task. A host name that is not allowed is left out, so that the task still
// gets its certificate. There is no name with the prefix "tasks." for a host name, because DNS does not answer one.
func (n *Namer) Names(task Task) *modelv1.ServiceNames {
	names := n.Shared()
	if host, _ := n.Hostname(task); host != "" && !slices.Contains(names.GetDnsNames(), host) {
		names.DnsNames = append(names.DnsNames, host)
	}
	return names
}

// Hostname returns the host name in the certificate of a task, in lower case, or else an error that tells the user why the
// certificate lacks it. It returns neither if the template does not set a host name.
//
// The rule is stricter than the rule for aliases, because many services set a host name without a thought of certificates.
func (n *Namer) Hostname(task Task) (string, error) {
	if n.template.GetContainer().GetHostname() == "" {
		return "", nil
	}
	if n.expand == nil {
		return "", errors.New("a certificate allows only the placeholders .Service.Name, .Service.ID, .Task.Slot, .Task.ID and .Node.ID, without functions or conditions")
	}
	name := n.expand(placeholder.Task{ID: task.ID, Node: task.Node, Slot: task.Slot, Service: n.service, ServiceName: n.serviceName})
	if strings.ContainsFunc(name, func(r rune) bool { return r > 0x7f }) { // ToLower turns some of them into ASCII
		return "", errNoLabel
	}
	name = strings.ToLower(name)
	if slices.Contains(n.shared.GetDnsNames(), name) {
		return name, nil
	}
	if err := n.check(name); err != nil {
		return "", err
	}
	return name, nil
}

var errNoLabel = errors.New("a certificate allows only a host name of 1 to 63 letters, digits, - and _, without a dot")

// check returns why a task must not get a host name that is none of the shared names.
func (n *Namer) check(name string) error {
	team, owner := n.swarm.TeamOf(n.serviceName), n.swarm.TeamOf(name)
	switch {
	case !dnsName().MatchString(name) || strings.Contains(name, "."):
		return errNoLabel
	case owner != team && team != nil:
		return fmt.Errorf("team %s does not own the name %s; begin the host name with %[1]s-", team.GetSpec().GetName(), name)
	case owner != team:
		return fmt.Errorf("team %s owns the name %s", owner.GetSpec().GetName(), name)
	case teamspec.HasHostname(n.swarm.WithheldNames(n.service), n.template):
		return errors.New("the former team of the service was not allowed this host name; to use it, remove it and add it again in a second update")
	case !strings.EqualFold(name, n.serviceName) && n.swarm.HasServiceNamed(name):
		return fmt.Errorf("another service has the name %s", name)
	}
	return nil
}

package network

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// object is a network as inspect prints it. The field names are Docker's. Fields are added
// but never removed.
type object struct {
	Name       string
	ID         string `json:"Id"`
	Created    *time.Time
	Scope      string
	Driver     string
	EnableIPv4 bool
	EnableIPv6 bool
	IPAM       ipam
	Internal   bool
	Attachable bool
	Isolated   bool
	Ingress    bool
	// Containers has the tasks with an address in the network, by id.
	Containers map[string]container
	Options    map[string]string
	Labels     map[string]string
	// Services has the services that use the network, by name.
	Services map[string]service
	Removing bool `json:",omitempty"`
}

// Id is the name of the field in Docker's templates.
func (o object) Id() string { return o.ID } //nolint:staticcheck // Docker spells it so

type ipam struct {
	Driver string
	Config []ipamConfig
}

// ipamConfig has an IPv4 subnet. The IPv6 addresses follow from the IPv4 ones.
type ipamConfig struct{ Subnet string }

type container struct {
	Name        string
	IPv4Address string
	IPv6Address string
	Node        string
}

type service struct {
	// VIP is empty if the name of the service resolves to the addresses of its tasks.
	VIP   string
	Tasks []task
	// PreviousOnly is true if only the revision before the last update uses the network.
	PreviousOnly bool `json:",omitempty"`
}

type task struct {
	Name       string
	EndpointIP string
	Node       string
}

func inspect(s *iostreams.Streams) *cli.Command {
	return objects.Inspect[object]{
		Usage: "show details of networks, with their services and tasks", ArgsUsage: "NETWORK...", Before: requireNetwork, Get: get, Pretty: pretty,
		Flags: []cli.Flag{&cli.BoolFlag{Name: "verbose", Aliases: []string{"v"}, Hidden: true}}, // the output always has the services
	}.Command(s)
}

// get reads a network with the services and tasks that use it.
func get(ctx context.Context, api *conn.Conn, ref string) (object, error) {
	resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetNetwork, &controlv1.GetNetworkRequest{Ref: ref})
	if err != nil {
		return object{}, err
	}
	filter := &controlv1.Filter{Networks: []string{formatter.ID(resp.GetNetwork().GetId())}}
	services, err := conn.ListServices(ctx, api, filter)
	if err != nil {
		return object{}, err
	}
	tasks, _, err := conn.ListTasks(ctx, api, filter, false)
	return newObject(resp.GetNetwork(), services, tasks), err
}

func newObject(n *modelv1.Network, services []*controlv1.ServiceView, tasks []*controlv1.TaskView) object {
	spec := n.GetSpec()
	o := object{
		Name: spec.GetName(), ID: formatter.ID(n.GetId()), Created: formatter.Time(n.GetMeta().GetCreatedAt()), Scope: scope, Driver: driver,
		EnableIPv4: true, EnableIPv6: spec.GetIpv6(), IPAM: ipam{Driver: "default", Config: []ipamConfig{}},
		Internal: spec.GetInternal(), Attachable: spec.GetAttachable(), Isolated: spec.GetIsolated(), Removing: n.GetRemoving(),
		Containers: map[string]container{}, Options: orEmpty(spec.GetOptions()), Labels: orEmpty(spec.GetLabels()), Services: map[string]service{},
	}
	for _, subnet := range n.GetSubnets() {
		o.IPAM.Config = append(o.IPAM.Config, ipamConfig{subnet})
	}
	for _, v := range services {
		svc := v.GetService()
		name := svc.GetSpec().GetName()
		if _, taken := o.Services[name]; taken || svc.GetRemoving() {
			name = formatter.ID(svc.GetId()) // another service may have the name
		}
		in := service{VIP: address(n, svc.GetVirtualAddresses()), Tasks: []task{}, PreviousOnly: !connected(v.GetTemplate(), n)}
		for _, t := range tasks {
			if slices.Equal(t.GetTask().GetService(), svc.GetId()) {
				in.Tasks = append(in.Tasks, task{formatter.TaskName(t), address(n, t.GetTask().GetAttachments()), t.GetNodeName()})
			}
		}
		slices.SortFunc(in.Tasks, func(a, b task) int { return natural.Compare(a.Name, b.Name) })
		o.Services[name] = in
	}
	for _, t := range tasks {
		at := formatter.AddressIn(address(n, t.GetTask().GetAttachments()), n.GetSubnets())
		o.Containers[formatter.ID(t.GetTask().GetId())] = container{Name: formatter.TaskName(t), IPv4Address: at, IPv6Address: o.ipv6Of(at), Node: t.GetNodeName()}
	}
	return o
}

// ipv6Of returns the IPv6 address or subnet that belongs to an IPv4 one, or "" if the network has no IPv6.
func (o object) ipv6Of(text string) string {
	if !o.EnableIPv6 {
		return ""
	}
	return formatter.IPv6Of(text)
}

// withIPv6 returns an IPv4 address or subnet, and the IPv6 one that belongs to it if there is one.
func (o object) withIPv6(text string) string {
	if ipv6 := o.ipv6Of(text); ipv6 != "" {
		return text + ", " + ipv6
	}
	return text
}

func orEmpty(m map[string]string) map[string]string {
	if m == nil {
		return map[string]string{}
	}
	return m
}

// address returns the address in the network n, or "".
func address(n *modelv1.Network, all []*modelv1.Attachment) string {
	for _, a := range all {
		if slices.Equal(a.GetNetwork(), n.GetId()) {
			return formatter.Address(a.GetAddress())
		}
	}
	return ""
}

// connected reports whether a template is connected to the network n.
func connected(t *modelv1.TaskTemplate, n *modelv1.Network) bool {
	return slices.ContainsFunc(t.GetNetworks(), func(m *modelv1.NetworkMembership) bool { return slices.Equal(m.GetNetwork(), n.GetId()) })
}

func pretty(o object) *formatter.Details {
	d := &formatter.Details{}
	d.Field("ID", o.ID)
	d.Field("Name", o.Name)
	d.Items("Labels", formatter.Labels(o.Labels))
	d.Items("Options", formatter.Labels(o.Options))
	var subnets []string
	for _, c := range o.IPAM.Config {
		subnets = append(subnets, o.withIPv6(c.Subnet))
	}
	d.Field("Subnets", strings.Join(subnets, ", "))
	for _, f := range []struct {
		name string
		on   bool
	}{{"Internal", o.Internal}, {"Isolated", o.Isolated}, {"Removing", o.Removing}} {
		if f.on {
			d.Field(f.name, "true")
		}
	}
	d.Block("Services", func(det *formatter.Details) {
		for _, name := range slices.SortedFunc(maps.Keys(o.Services), natural.Compare) {
			o.prettyService(det, name)
		}
	})
	return d
}

// prettyService writes the service with its virtual address, and below it its tasks.
func (o object) prettyService(d *formatter.Details, name string) {
	v := o.Services[name]
	switch {
	case v.PreviousOnly:
		d.Field(name, "before its last update")
	case v.VIP == "":
		d.Line(name + ":")
	default:
		d.Field(name, o.withIPv6(v.VIP))
	}
	for _, t := range v.Tasks {
		d.Field(" "+t.Name, o.withIPv6(t.EndpointIP)+" on "+t.Node)
	}
}

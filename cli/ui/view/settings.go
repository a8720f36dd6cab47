package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/imageref"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A block is a list of the settings of a service.
type block struct {
	Title    string
	Settings []setting
}

type setting struct{ Name, Text, Note string }

// filled returns the settings that have a text.
func filled(all []setting) []setting {
	return state.Where(all, func(s setting) bool { return s.Text != "" })
}

func blocks(s *state.Swarm, svc *state.Service, d Details) []block {
	all := []block{
		{"Connections", shortened(connections(s, svc), maxRows, moreSettings)},
		{"Files and storage", shortened(slices.Concat(storage(svc.GetTemplate()), attachments(mountedBy(svc, d.ClusterVolumes)), backups(svc, d.Volumes)), maxRows, moreSettings)},
		{"How it runs", howItRuns(svc)},
	}
	if svc.GetIdentity() != nil {
		all = append(all, block{"Identity", identity(s, svc.GetIdentity(), d.Certificates)})
	}
	return all
}

// identity returns the names of a service and the certificates of its tasks, those with a fault first.
func identity(s *state.Swarm, names *modelv1.ServiceNames, certificates []*controlv1.ServiceCertificateView) []setting {
	var faulty, well []setting
	for _, v := range certificates {
		c := v.GetCertificate()
		row := setting{Name: v.GetTaskName(), Text: formatter.Title(formatter.CertificateState(c)), Note: cut(c.GetFault(), maxOutputLine)}
		if left := time.Duration(c.GetNotAfter() - s.Now); left > 0 {
			row.Text += " for " + summary.Age(left)
		}
		if c.GetFault() != "" {
			faulty = append(faulty, row)
		} else {
			well = append(well, row)
		}
	}
	return shortened(slices.Concat([]setting{{Name: "SPIFFE ID", Text: names.GetSpiffeId()}, {Name: "DNS names", Text: summary.List(names.GetDnsNames())}}, faulty, well), maxRows, moreSettings)
}

func connections(s *state.Swarm, svc *state.Service) []setting {
	all := filled([]setting{
		{"Ports", formatter.Ports(svc.Spec().GetPorts()), "on every node"},
		{"Ports", formatter.Ports(svc.GetTemplate().GetHostPorts()), "on the nodes of its tasks"},
	})
	if usesHostNetwork(svc) {
		return append(all, setting{Name: "Network", Text: "That of its host", Note: "every port that it opens is open there"})
	}
	if len(all) == 0 {
		all = []setting{{Name: "Ports", Text: "None"}}
	}
	kinds := networkKinds(s)
	for _, name := range networksOf(svc) {
		text := "no other service"
		others := state.Where(s.Services, func(o *state.Service) bool { return o != svc && slices.Contains(networksOf(o), name) })
		if len(others) > 0 && kinds[name] != isolated {
			text = "with " + summary.List(summary.Names(others, summary.ServiceName))
		}
		all = append(all, setting{Name: name, Text: text, Note: string(kinds[name])})
	}
	return all
}

// backups returns the data and the state of the backup of each pinned volume of a service.
func backups(svc *state.Service, volumes []*controlv1.VolumeView) (all []setting) {
	for _, v := range volumes {
		if v.GetPinned() && slices.Contains(v.GetServices(), svc.Name) {
			all = append(all, setting{"Backup", formatter.Title(formatter.VolumeBackup(v)), "of " + v.GetVolume().GetName()})
			if data := formatter.VolumeData(v); data != "" {
				all = append(all, setting{"In use", formatter.Title(data), "as " + v.GetVolume().GetName() + " on " + v.GetNodeName()})
			}
		}
	}
	return all
}

func storage(t *modelv1.TaskTemplate) (all []setting) {
	kinds := map[modelv1.MountType]string{
		modelv1.MountType_MOUNT_TYPE_VOLUME: "Volume", modelv1.MountType_MOUNT_TYPE_BIND: "From the node", modelv1.MountType_MOUNT_TYPE_TMPFS: "In memory",
		modelv1.MountType_MOUNT_TYPE_CLUSTER: "Cluster volume",
	}
	for _, m := range t.GetContainer().GetMounts() {
		s := setting{Name: kinds[m.GetType()], Text: m.GetSource(), Note: "at " + m.GetTarget()}
		if m.GetVolumeSnapshot() != nil {
			s.Name = "Snapshot"
		}
		if m.GetReadOnly() {
			s.Note += ", read only"
		}
		all = append(all, s)
	}
	for _, f := range t.GetSecrets() {
		all = append(all, setting{"Secret", f.GetName(), "at " + f.GetTarget()})
	}
	for _, f := range t.GetConfigs() {
		all = append(all, setting{"Config", f.GetName(), "at " + f.GetTarget()})
	}
	if len(all) == 0 {
		return []setting{{Name: "Mounts", Text: "None"}}
	}
	return all
}

func howItRuns(s *state.Service) []setting {
	t, policy := s.GetTemplate(), s.Spec().GetUpdate()
	updates := setting{Name: "Updates", Text: "all at once", Note: "stop first"}
	if n := policy.GetParallelism(); n > 0 {
		updates.Text = fmt.Sprintf("%d at a time", n)
	}
	if policy.GetOrder() == modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST {
		updates.Note = "start first"
	}
	return filled([]setting{
		{Name: "Image", Text: imageref.Short(t.GetContainer().GetImage(), false), Note: imageTrust(s)},
		{Name: "Mode", Text: formatter.ServiceMode(s.ServiceView), Note: s.Spec().GetSchedule().GetCron()},
		{Name: "Users", Text: users(t)},
		{Name: "CSI node", Text: t.GetContainer().GetCsiNode(), Note: "with all rights on its hosts"},
		{Name: "CSI controller", Text: t.GetContainer().GetCsiController()},
		{Name: "Placement", Text: strings.Join(t.GetPlacement().GetConstraints(), ", ")},
		healthCheck(t.GetContainer().GetHealth()),
		{Name: "Limits", Text: resources(t.GetLimits().GetNanoCpus(), t.GetLimits().GetMemoryBytes())},
		{Name: "Reserves", Text: resources(t.GetReservations().GetNanoCpus(), t.GetReservations().GetMemoryBytes())},
		updates,
	})
}

// users returns "" for the users of the host, which most services have.
func users(t *modelv1.TaskTemplate) string {
	if containerspec.HasUserNamespace(t) {
		return "Private"
	}
	return ""
}

// imageTrust returns "" if the swarm has no rules for images.
func imageTrust(s *state.Service) string {
	if len(s.GetImages()) == 0 {
		return ""
	}
	verdict := s.GetImages()[0]
	if !verdict.GetTrusted() {
		return "not trusted: " + verdict.GetReason()
	}
	return verdict.GetReason()
}

func healthCheck(h *modelv1.HealthCheck) setting {
	check := containerspec.DescribeCheck(h)
	if check == "" {
		return setting{}
	}
	const defaultInterval = 30 * time.Second
	note := "every " + cmp.Or(time.Duration(h.GetInterval()), defaultInterval).String()
	if containerspec.Withdraws(h) {
		note += "; a task that fails is withdrawn"
	}
	return setting{"Health check", cut(check, maxOutputLine), note}
}

// resources formats the amounts that are set: "2 CPU, 1GiB".
func resources(nanoCPUs, memory int64) string {
	var parts []string
	if nanoCPUs > 0 {
		parts = append(parts, formatter.CPUs(nanoCPUs)+" CPU")
	}
	if memory > 0 {
		parts = append(parts, formatter.Bytes(memory))
	}
	return strings.Join(parts, ", ")
}

package dispatch

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Limits for the text that a node sends about itself and its tasks. The text goes into
// the log and to the terminals of operators. A compromised node must not fill the log or
// control a terminal.
const (
	maxName   = 253 // for hostnames, addresses, versions and labels
	maxReason = 1 << 10
	maxLabels = 64
	maxDigest = 64
	// maxVolumes is the number of pinned volumes that a node can have, see package agent/volume.
	maxVolumes = 1000
	maxBoot    = 64
	maxPort    = 16
	// maxRoutes is the number of routes that a node reports, see agent/network/router.
	maxRoutes = 64
	// maxAddresses is the number of addresses that managers keep for a node. They drop the others.
	maxAddresses = 64
	// maxSubnets is the same for its subnets.
	maxSubnets = 64
	// maxKeptPorts is the number of kept ports that managers store for a node.
	maxKeptPorts = 1000
	// maxHostProblems is the number of problems of a host that managers store. They drop the others.
	maxHostProblems = 32
	// maxReports is more than an agent sends in one message.
	maxReports = 5000
)

// sanitize checks a message of a node. It shortens texts, replaces unprintable characters and
// drops unknown fields. It returns an error for values that it cannot fix.
func sanitize(req *dispatchv1.SessionRequest) error {
	if n := len(req.GetOpen().GetHello().GetBoot()); n > maxBoot {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "boot id of %d bytes, at most %d", n, maxBoot)
	}
	if n := len(req.GetReports().GetReports()); n > maxReports {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "%d reports in one message, at most %d", n, maxReports)
	}
	if f := req.GetFarewell(); modelv1.Farewell_name[int32(f)] == "" {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "stop announcement %d is unknown to this version", f)
	}
	if c := req.GetConditions(); c != nil {
		req.Conditions = sanitizeConditions(c)
	}
	if d := req.GetDescription(); d != nil {
		req.Description = sanitizeDescription(d)
	}
	for _, r := range req.GetReports().GetReports() {
		if r.GetStatus() == nil {
			continue // the report is empty
		}
		if state := r.GetStatus().GetState(); modelv1.TaskState_name[int32(state)] == "" {
			return rpc.Errorf(errdefs.ErrInvalidArgument, "task state %d is unknown to this version", state)
		}
		r.Status = sanitizeStatus(r.GetStatus())
	}
	return nil
}

// sanitizeConditions returns the known conditions, each once and ordered by type. It drops
// ASSIGNMENTS_BEHIND, because only the manager sets that one.
func sanitizeConditions(c *dispatchv1.NodeConditions) *dispatchv1.NodeConditions {
	out := &dispatchv1.NodeConditions{UnresponsiveTasks: sanitizeUnresponsive(c.GetUnresponsiveTasks()), Peers: sanitizePeers(c.GetPeers())}
	for _, one := range c.GetConditions() {
		kind := one.GetType()
		if modelv1.NodeConditionType_name[int32(kind)] == "" || kind == modelv1.NodeConditionType_NODE_CONDITION_TYPE_UNSPECIFIED ||
			kind == modelv1.NodeConditionType_NODE_CONDITION_TYPE_ASSIGNMENTS_BEHIND || conditionOf(out.GetConditions(), kind) != nil {
			continue
		}
		out.Conditions = append(out.Conditions, &modelv1.NodeCondition{Type: kind, Message: rpc.OneLine(one.GetMessage(), maxReason)})
	}
	sortConditions(out.GetConditions())
	out.LogDiskFault = sanitizeLogDiskFault(c.GetLogDiskFault())
	out.MisplacedData, out.Deletions = sanitizeMisplaced(c.GetMisplacedData()), sanitizeDeletions(c.GetDeletions())
	return out
}

func sanitizeDescription(d *modelv1.NodeDescription) *modelv1.NodeDescription {
	out := &modelv1.NodeDescription{
		Hostname: rpc.OneLine(d.GetHostname(), maxName), Os: rpc.OneLine(d.GetOs(), maxName), Architecture: rpc.OneLine(d.GetArchitecture(), maxName),
		Version: rpc.OneLine(d.GetVersion(), maxName), Address: rpc.OneLine(d.GetAddress(), maxName), Runtime: rpc.OneLine(d.GetRuntime(), maxName),
		NetworkFault: rpc.OneLine(d.GetNetworkFault(), maxReason), Fips: d.GetFips(), VolumesUnknown: d.GetVolumesUnknown(),
		WireguardKey:     d.GetWireguardKey()[:min(maxDigest, len(d.GetWireguardKey()))],
		WireguardNextKey: d.GetWireguardNextKey()[:min(maxDigest, len(d.GetWireguardNextKey()))],
		FeatureLevel:     d.GetFeatureLevel(), Trusts: d.GetTrusts()[:min(maxDigest, len(d.GetTrusts()))],
		History: d.GetHistory()[:min(maxDigest, len(d.GetHistory()))], PromotionFault: rpc.OneLine(d.GetPromotionFault(), maxReason),
		Addresses: sanitizeAddresses(d.GetAddresses(), maxAddresses), UsernsFault: rpc.OneLine(d.GetUsernsFault(), maxReason), Selinux: d.GetSelinux(),
		Subnets: sanitizeSubnets(d.GetSubnets()), FloatingAddresses: sanitizeAddresses(d.GetFloatingAddresses(), floatingspec.MaxAddresses),
	}
	sanitizeClusterVolumes(out, d)
	out.HostnameChosen = d.GetHostnameChosen()
	out.VolumeGenerations = sanitizeGenerations(d.GetVolumeGenerations())
	out.InputFirewall, out.Images = rpc.OneLine(d.GetInputFirewall(), maxName), sanitizeInventory(d.GetImages())
	if save := d.GetUnlockKeySave(); save != nil {
		out.UnlockKeySave = &modelv1.UnlockKeySave{Number: save.GetNumber(), Fault: rpc.OneLine(save.GetFault(), maxReason)}
	}
	for _, p := range d.GetHostProblems()[:min(maxHostProblems, len(d.GetHostProblems()))] {
		out.HostProblems = append(out.HostProblems, &modelv1.HostProblem{
			Check: rpc.OneLine(p.GetCheck(), maxName), Broken: p.GetBroken(), Message: rpc.OneLine(p.GetMessage(), maxReason), Command: rpc.OneLine(p.GetCommand(), maxReason),
		})
	}
	for _, port := range d.GetKeptPorts()[:min(maxKeptPorts, len(d.GetKeptPorts()))] {
		out.KeptPorts = append(out.KeptPorts, rpc.OneLine(port, maxPort))
	}
	for _, s := range d.GetDockerSockets()[:min(maxSockets, len(d.GetDockerSockets()))] {
		out.DockerSockets = append(out.DockerSockets, &modelv1.DockerSocket{Path: rpc.OneLine(s.GetPath(), maxName), Role: s.GetRole()})
	}
	if a, err := netip.ParseAddr(d.GetDataAddress()); err == nil && a.Is4() {
		out.DataAddress, out.DataAddressChosen = a.String(), d.GetDataAddressChosen()
	}
	if r := d.GetResources(); r != nil {
		out.Resources = &modelv1.Resources{NanoCpus: r.GetNanoCpus(), MemoryBytes: r.GetMemoryBytes()}
		for _, kind := range firstKeys(r.GetGeneric(), containerspec.MaxGenericResources) {
			if out.Resources.Generic == nil {
				out.Resources.Generic = map[string]int64{}
			}
			if containerspec.ValidResourceKind(kind) {
				out.Resources.Generic[kind] = r.GetGeneric()[kind]
			}
		}
	}
	for _, name := range d.GetDevices()[:min(containerspec.MaxOfferedDevices, len(d.GetDevices()))] {
		out.Devices = append(out.Devices, rpc.OneLine(name, maxName))
	}
	for _, text := range d.GetRoutes()[:min(maxRoutes, len(d.GetRoutes()))] {
		if p, err := netip.ParsePrefix(text); err == nil && p.Addr().Is4() && p.Bits() > 0 {
			out.Routes = append(out.Routes, p.Masked().String())
		}
	}
	for _, name := range firstKeys(d.GetVolumes(), maxVolumes) {
		if out.Volumes == nil {
			out.Volumes = map[string][]byte{}
		}
		if x := d.GetVolumes()[name]; len(x) == id.Size && volumespec.ValidateName(name) == nil {
			out.Volumes[name] = x
		}
	}
	for _, name := range firstKeys(d.GetUnpinnedVolumes(), maxVolumes) {
		if out.UnpinnedVolumes == nil {
			out.UnpinnedVolumes = map[string]string{}
		}
		if volumespec.ValidateName(name) == nil {
			out.UnpinnedVolumes[name] = rpc.OneLine(d.GetUnpinnedVolumes()[name], maxName)
		}
	}
	for _, name := range firstKeys(d.GetEngineLabels(), maxLabels) {
		if out.EngineLabels == nil {
			out.EngineLabels = map[string]string{}
		}
		out.EngineLabels[rpc.OneLine(name, maxName)] = rpc.OneLine(d.GetEngineLabels()[name], maxName)
	}
	return out
}

func sanitizeSubnets(texts []string) (out []string) {
	for _, text := range texts[:min(maxSubnets, len(texts))] {
		if p, err := netip.ParsePrefix(text); err == nil && p.Bits() > 0 {
			out = append(out, p.Masked().String())
		}
	}
	return out
}

func sanitizeAddresses(texts []string, limit int) (out []string) {
	for _, text := range texts[:min(limit, len(texts))] {
		if a, err := netip.ParseAddr(text); err == nil && a.IsGlobalUnicast() {
			out = append(out, a.WithZone("").String())
		}
	}
	return out
}

// firstKeys returns the first n keys of m, so that the same ones are kept each time.
func firstKeys[V any](m map[string]V, n int) []string {
	keys := slices.Sorted(maps.Keys(m))
	return keys[:min(n, len(keys))]
}

func sanitizeStatus(s *modelv1.TaskStatus) *modelv1.TaskStatus {
	answer := s.GetProbeAnswer()
	if modelv1.ProbeAnswer_name[int32(answer)] == "" {
		answer = modelv1.ProbeAnswer_PROBE_ANSWER_UNSPECIFIED
	}
	return &modelv1.TaskStatus{
		State: s.GetState(), ProbeAnswer: answer, At: s.GetAt(), AgentAt: s.GetAgentAt(), ExitCode: s.ExitCode,
		Error: rpc.OneLine(s.GetError(), maxReason), RegistryUnreachable: s.GetRegistryUnreachable(), Readiness: sanitizeReadiness(s.GetReadiness()),
	}
}

// sanitizeReadiness returns nil for a readiness without a sequence number. It drops the time, which the store sets.
func sanitizeReadiness(r *modelv1.Readiness) *modelv1.Readiness {
	if r.GetSequence() == 0 {
		return nil
	}
	out := &modelv1.Readiness{Sequence: r.GetSequence(), Withdrawn: r.GetWithdrawn()}
	if r.GetWithdrawn() {
		out.Reason = rpc.OneLine(r.GetReason(), maxReason)
	}
	return out
}

// maxSockets limits the sockets for Docker's API in a description. Further ones are dropped.
const maxSockets = 64

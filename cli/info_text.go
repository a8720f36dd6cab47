package cli

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/clusterspec"
)

// expiredRenewalText describes how a node with an expired certificate can rejoin.
func (c clusterInfo) expiredRenewalText() string {
	switch c.ExpiredRenewal {
	case "never":
		return "never: the node must join again"
	case "approve":
		return "for " + formatter.FormatDuration(c.ExpiredGrace) + ", after approval by an operator"
	}
	return "for " + formatter.FormatDuration(c.ExpiredGrace)
}

// standingText describes the default join tokens.
func (j joinTokens) standingText() string {
	switch {
	case !j.Standing:
		return "none"
	case j.RotationInterval == 0:
		return "valid until they are rotated manually"
	}
	text := "rotated every " + formatter.FormatDuration(j.RotationInterval)
	if j.NextRotation != nil {
		text += ", next at " + j.NextRotation.Format(time.RFC3339)
	}
	if j.PreviousUntil != nil {
		text += "; the previous ones are valid until " + j.PreviousUntil.Format(time.RFC3339)
	}
	return text
}

func orDefault[T comparable](v, fallback T) T {
	var zero T
	if v == zero {
		return fallback
	}
	return v
}

// text formats the info for people. The part below "Swarm:" has Docker's layout.
func (i info) text() string {
	var b strings.Builder
	field := func(depth int, name string, value any) {
		if text := fmt.Sprint(value); text != "" {
			fmt.Fprintf(&b, "%s%s: %s\n", strings.Repeat(" ", depth), name, text)
		}
	}
	if c := i.Context; c != nil {
		field(0, "Context", c.Name)
		field(0, "User", c.User+" ("+c.Role+") until "+c.Expires.Format(time.RFC3339))
		field(0, "Manager", c.Host)
	}
	field(0, "Name", i.Name)
	field(0, "Server Version", i.ServerVersion)
	field(0, "Runtime", i.Runtime)
	field(0, "FIPS 140-3", formatter.FIPS(i.FIPS, i.FIPSModule))
	field(0, "State Directory", i.StateDir)
	field(0, "Operating System", i.OperatingSystem)
	field(0, "Architecture", i.Architecture)
	if i.MemTotal > 0 {
		field(0, "CPUs", i.NCPU)
		field(0, "Total Memory", formatter.Bytes(i.MemTotal))
	}
	if i.Containers != nil {
		field(0, "Containers", *i.Containers)
	}
	if i.LeftoverContainers > 0 {
		field(0, "Leftover Containers", fmt.Sprintf(`%d from a previous node id of this host; "ctl container prune" removes them`, i.LeftoverContainers))
	}
	if len(i.Conditions) > 0 {
		b.WriteString("Conditions:\n " + strings.Join(formatter.ConditionLines(i.Conditions), "\n ") + "\n")
	}
	field(0, "Swarm", i.Swarm.LocalNodeState)
	i.Swarm.text(&b, field)
	if i.Context != nil {
		field(0, "Not Available Remotely", localOnlyFields)
	}
	return b.String()
}

// unreachable lists the unreachable managers, and since when they are.
func (s swarmInfo) unreachable() []string {
	out := slices.Clone(s.UnreachableManagers)
	for i, since := range s.UnreachableSince[:min(len(out), len(s.UnreachableSince))] {
		if !since.IsZero() {
			out[i] += " since " + formatter.FormatTime(since.UnixNano())
		}
	}
	return out
}

func (s swarmInfo) clusterText(b *strings.Builder, field func(depth int, name string, value any)) {
	c := s.Cluster
	if c.FIPS {
		field(1, "FIPS 140-3", "required on every node")
	}
	field(1, "Managers", s.Managers)
	field(2, "Leader", s.Leader)
	field(1, "Witness", s.Witness)
	field(1, "Nodes", s.Nodes)
	for _, state := range s.states() {
		fmt.Fprintf(b, "  %s\n", state)
	}
	if c.FeatureLevel != nil {
		field(1, "Feature Level", c.FeatureLevel.text())
	}
	if c.ContainerDefaults > 0 {
		field(1, "Container Defaults", c.ContainerDefaults)
	}
	field(1, "Default Userns", c.DefaultUserns)
	field(1, "Image Trust", c.ImageTrust)
	field(1, "Trust Domain", c.TrustDomain)
	if c.SubnetSize > 0 {
		field(1, "Default Network", c.DefaultNetwork)
		field(1, "Default Address Pool", strings.Join(c.DefaultAddrPool, " "))
		field(1, "SubnetSize", c.SubnetSize)
		field(1, "Data Path Port", c.DataPathPort)
		if c.DataPathMTU > 0 {
			field(1, "Data Path MTU", c.DataPathMTU)
		}
		field(1, "Data Path Encryption", c.DataPathEncryption)
	}
	list(b, "Floating Addresses", c.FloatingAddresses)
	b.WriteString(" Orchestration:\n")
	field(2, "Task History Retention Limit", c.TaskHistory)
	if c.AutoBalance {
		field(2, "Automatic Balance", c.AutoBalance)
	}
	if c.SpareImages {
		field(2, "Spare Images", c.SpareImages)
	}
	if c.DrainDeadline != 0 {
		field(2, "Drain Deadline", clusterspec.FormatDrainDeadline(c.DrainDeadline))
	}
	if !s.inTeams { // the managers leave these settings out, so they would look like the defaults
		s.managerSettingsText(b, field)
	}
}

func (s swarmInfo) managerSettingsText(b *strings.Builder, field func(depth int, name string, value any)) {
	c := s.Cluster
	b.WriteString(" Raft:\n")
	field(2, "Snapshot Interval", c.SnapshotInterval)
	field(2, "Number of Old Snapshots to Retain", c.OldSnapshots)
	if s.HeartbeatTick > 0 {
		field(2, "Heartbeat Tick", s.HeartbeatTick)
	}
	if s.ElectionTick > 0 {
		field(2, "Election Tick", s.ElectionTick)
	}
	if c.DeadManagerRemoval > 0 {
		field(2, "Dead Manager Removal", c.DeadManagerRemoval)
	}
	b.WriteString(" Dispatcher:\n")
	field(2, "Heartbeat Period", formatter.FormatDuration(c.HeartbeatPeriod))
	field(2, "Lease", c.Lease)
	if c.ExclusiveGrace != clusterspec.DefaultExclusiveGrace {
		field(2, "Exclusive Grace Period", c.ExclusiveGrace)
	}
	b.WriteString(" CA Configuration:\n")
	field(2, "Expiry Duration", formatter.FormatDuration(c.NodeCertExpiry))
	field(2, "Expiry Duration of Managers", formatter.FormatDuration(c.ManagerCertExpiry))
	field(2, "Renewal After Expiry", c.expiredRenewalText())
	if c.RootRotationInterval != 0 {
		field(2, "Root Rotation Interval", formatter.FormatDuration(c.RootRotationInterval))
	}
	if !c.NextRootRotation.IsZero() {
		field(2, "Next Root Rotation", c.NextRootRotation.Format(time.RFC3339))
	}
	if len(c.ExternalCAs) > 0 {
		b.WriteString("  External CAs:\n")
	}
	for _, e := range c.ExternalCAs {
		field(3, "cfssl", e.URL+" ("+e.text()+")")
	}
	b.WriteString(" Join Tokens:\n")
	field(2, "Default Join Tokens", c.JoinTokens.standingText())
	field(2, "Tokens Created For Nodes", c.JoinTokens.Made)
	field(2, "Pending Nodes", c.JoinTokens.Pending)
	if c.Backups != nil {
		b.WriteString(" Scheduled Backups:\n")
		field(2, "Interval", formatter.FormatDuration(c.Backups.Interval))
		field(2, "Repository", c.Backups.Repository)
		field(2, "Login", c.Backups.Login)
		field(2, "Last Backup", c.Backups.last())
		field(2, "Error", c.Backups.Error)
	}
	field(1, "Autolock Managers", c.Autolock)
	field(1, "Data Key Rotation", c.DataKeyRotation)
	field(1, "Root Rotation In Progress", c.RootRotation)
}

func list(b *strings.Builder, name string, items []string) {
	if len(items) == 0 {
		return
	}
	fmt.Fprintf(b, " %s:\n", name)
	for _, item := range items {
		fmt.Fprintf(b, "  %s\n", item)
	}
}

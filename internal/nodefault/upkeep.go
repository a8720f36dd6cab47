package nodefault

import (
	"fmt"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
)

// The faults of a node that works, but is not kept up to date.
const (
	WrongClock      Code = "wrong_clock"
	CertificateLate Code = "certificate_late"
	HostRenamed     Code = "host_renamed"
	OlderVersion    Code = "older_version"
	VersionTooOld   Code = "version_too_old"
)

var upkeepRows = []*Row{
	{
		Code: WrongClock, Severity: Warning, Name: "wrong clock",
		// A wrong clock can be the reason why the node is down: certificates seem expired or not yet valid to it.
		whileDown: true,
		Meaning:   "The clock of the node differs from the clocks of the managers.",
		applies:   func(in Input) bool { return in.status().GetClockAhead() != 0 },
		describe: func(in Input) Details {
			ahead, direction := time.Duration(in.status().GetClockAhead()), "ahead of"
			if ahead < 0 {
				direction = "behind"
			}
			return Details{Text: fmt.Sprintf("its clock is %v %s the swarm's clock", ahead.Abs().Round(time.Second), direction), Command: "timedatectl", OnHost: true}
		},
	},
	{
		Code: CertificateLate, Severity: Warning, Name: "certificate not renewed",
		Meaning: "The node has not renewed its certificate after 80 % of the certificate's lifetime.",
		applies: func(in Input) bool { return hasCertificate(in, Late) },
		describe: func(in Input) Details {
			return inDaemonLog("it has not renewed its certificate, which expires in " + duration(time.Unix(0, in.Node.GetCurrent().GetNotAfter()).Sub(in.Clock)))
		},
	},
	{
		Code: HostRenamed, Severity: Warning, Name: "host renamed",
		Meaning: "The host has a new name. The node keeps the previous one, because services need it.",
		applies: func(in Input) bool { return in.Node.GetDescription().GetRename() != nil },
		describe: func(in Input) Details {
			d := in.Node.GetDescription()
			return Details{
				Text: fmt.Sprintf("its host was renamed from %s to %s; the node keeps the previous name for %s",
					d.GetHostname(), d.GetRename().GetHostname(), strings.Join(d.GetRename().GetServices(), ", ")),
				Evidence: []string{
					"the node takes the new name when no service needs the previous one",
					"replace a constraint on node.hostname by one on node.id or a label, which works with both names",
					"a service with the placeholder .Node.Hostname can miss its data under another name: give the host its previous name, or move the data first",
					"to choose one of the names now, start the daemon with --hostname NAME",
				},
				Command: "ctl node ps " + in.Ref,
			}
		},
	},
	{
		Code: OlderVersion, Severity: Info, Name: "older version", Effect: NoNewerTasks,
		Meaning:       "The agent does not support the feature level of the swarm.",
		applies:       func(in Input) bool { return featurelevel.HasOlderAgent(in.Node, in.FeatureLevel) },
		isConsequence: isTooOld,
		describe: func(in Input) Details {
			return Details{
				Text:     fmt.Sprintf("it runs an older version, and gets no tasks that need feature level %d", in.FeatureLevel),
				Evidence: []string{"version " + in.Node.GetDescription().GetVersion()}, Command: "ctl node ls",
			}
		},
	},
	{
		Code: VersionTooOld, Severity: Critical, Name: "version too old", Effect: NoNewTasks, whileDown: true,
		Refusal: Refusal{"has a version that is too old", "have a version that is too old"},
		Meaning: "The managers refuse the agent, because it is older than the previous release. Its containers can still run, so the node does not become down.",
		applies: isTooOld,
		describe: func(in Input) Details {
			command := "sh install.sh"
			if in.Manager != nil { // it is cut off, so it has missed the rise of the level
				command += " --force"
			}
			return Details{
				Text: fmt.Sprintf("the managers refuse its version %s, and cannot see or change its containers", in.Node.GetDescription().GetVersion()),
				Evidence: []string{
					"only the containers of exclusive services stop there; install the managers' version on its host",
					"if the host is gone for good, remove the node: ctl node rm --force " + in.Ref,
				},
				Command: command, OnHost: true,
			}
		},
	},
}

// isTooOld leaves out a node that is ready, because a manager with the previous version still serves such a node.
func isTooOld(in Input) bool {
	return !isReady(in) && featurelevel.HasOlderAgent(in.Node, featurelevel.Floor)
}

package service

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/imageref"
	"github.com/skep-project/skep/internal/rollout"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func inspect(s *iostreams.Streams) *cli.Command {
	return objects.Inspect[*controlv1.ServiceView]{
		Usage: "show details of services", ArgsUsage: "SERVICE...", Before: requireService, Get: get,
		Object: func(v *controlv1.ServiceView) any { return newObject(v) },
		Pretty: func(v *controlv1.ServiceView) *formatter.Details { return pretty(s, v) },
	}.Command(s)
}

func pretty(io *iostreams.Streams, v *controlv1.ServiceView) *formatter.Details {
	svc, tpl := v.GetService(), v.GetTemplate()
	d := &formatter.Details{}
	d.Field("ID", idOf(v))
	d.Field("Name", svc.GetSpec().GetName())
	d.Items("Labels", formatter.Labels(svc.GetSpec().GetLabels()))
	d.Field("Service Mode", formatter.Title(formatter.ServiceMode(v)))
	if r := svc.GetSpec().GetReplicated(); r != nil {
		d.Field(" Replicas", strconv.FormatUint(r.GetReplicas(), 10))
	}
	if n := svc.GetSpec().GetMinAvailable(); n > 0 || svc.GetSpec().GetMayStopLastTask() {
		d.Field(" Min Available", strconv.FormatUint(n, 10))
	}
	if svc.GetSpec().GetExclusive() {
		d.Field("Exclusive", "true")
	}
	d.Field("Refusal", svc.GetRefusal())
	if t := newImageTrust(v); t != nil {
		d.Field("Image Trust", map[bool]string{true: "trusted", false: "not trusted"}[t.Trusted]+": "+t.Reason)
	}
	prettyJob(d, v)
	if u := svc.GetUpdate(); u.GetState() != modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED {
		d.Block("UpdateStatus", func(det *formatter.Details) {
			det.Field("State", updateState(u.GetState()))
			det.Field("Started", since(io, u.GetStartedAt()))
			det.Field("Completed", since(io, u.GetCompletedAt()))
			det.Field("Message", u.GetMessage())
			det.Field("Blocked", u.GetBlocked())
			if n := rollout.Of(svc).Canaries; n > 0 {
				det.Field("Canaries", fmt.Sprint(n))
				det.Field("Passed", since(io, u.GetWaitsSince()))
			}
		})
	}
	d.Block("Placement", func(det *formatter.Details) { prettyPlacement(det, tpl.GetPlacement()) })
	d.Block("UpdateConfig", func(det *formatter.Details) { prettyUpdate(det, "Update", svc.GetSpec().GetUpdate()) })
	d.Block("RollbackConfig", func(det *formatter.Details) { prettyUpdate(det, "Rollback", svc.GetSpec().GetRollback()) })
	d.Block("RestartPolicy", func(det *formatter.Details) { prettyRestart(det, svc.GetSpec().GetRestart()) })
	prettyContainer(d, tpl)
	d.Block("Configs", func(det *formatter.Details) { prettyFiles(det, tpl.GetConfigs()) })
	d.Block("Secrets", func(det *formatter.Details) { prettyFiles(det, tpl.GetSecrets()) })
	d.Block("Identity", func(det *formatter.Details) { prettyIdentity(det, v) })
	d.Block("Log Driver", func(det *formatter.Details) { prettyLogDriver(det, tpl.GetLogDriver()) })
	d.Block("Resources", func(det *formatter.Details) { prettyResources(det, tpl) })
	if names := networkNames(v); len(names) > 0 {
		d.Field("Networks", strings.Join(names, " "))
		d.Field("Endpoint Mode", endpointMode(svc.GetSpec()))
	} else {
		d.Field("Networks", clusterspec.HostNetwork)
	}
	d.Block("Ports", func(det *formatter.Details) { prettyPorts(det, svc.GetSpec(), tpl) })
	d.Block("Healthcheck", func(det *formatter.Details) { prettyHealth(det, tpl.GetContainer().GetHealth()) })
	return d
}

func prettyPlacement(d *formatter.Details, p *modelv1.Placement) {
	d.Field("Constraints", bracketed(p.GetConstraints()))
	var spread []string
	for _, over := range p.GetSpread() {
		spread = append(spread, "spread="+over)
	}
	d.Field("Preferences", strings.Join(spread, ", "))
	d.Field("Max Replicas Per Node", number(int64(p.GetMaxReplicasPerNode())))
	d.Field("Platforms", strings.Join(p.GetPlatforms(), ", "))
}

func prettyUpdate(d *formatter.Details, name string, c *modelv1.UpdateConfig) {
	if c == nil {
		return
	}
	o := newUpdateConfig(c)
	d.Field("Parallelism", strconv.FormatUint(o.Parallelism, 10))
	d.Field("Delay", duration(c.GetDelay()))
	d.Field("On failure", o.FailureAction)
	d.Field("Monitoring Period", duration(c.GetMonitor()))
	d.Field("Max failure ratio", fmt.Sprintf("%g", o.MaxFailureRatio))
	d.Field(name+" order", o.Order)
	d.Field(name+" wait", o.Wait)
	if o.NoPrepare {
		d.Field(name+" prepare", "false")
	}
}

func prettyRestart(d *formatter.Details, r *modelv1.RestartPolicy) {
	if r == nil {
		return
	}
	d.Field("Condition", enumText(r.GetCondition().String(), "RESTART_CONDITION_", "any"))
	d.Field("Delay", duration(r.GetDelay()))
	d.Field("Max delay", duration(r.GetMaxDelay()))
	d.Field("Max attempts", number(int64(r.GetMaxAttempts())))
	d.Field("Window", duration(r.GetWindow()))
}

func prettyContainer(d *formatter.Details, t *modelv1.TaskTemplate) {
	c := t.GetContainer()
	d.Block("ContainerSpec", func(det *formatter.Details) {
		det.Field("Image", imageref.Short(c.GetImage(), true))
		det.Field("Command", strings.Join(c.GetCommand(), " "))
		det.Field("Args", strings.Join(c.GetArgs(), " "))
		det.Field("Env", strings.Join(c.GetEnv(), " "))
		det.Field("Dir", c.GetDir())
		if c.GetInit() {
			det.Field("Init", "true")
		}
		det.Field("User", c.GetUser())
		det.Field("CSI Node", c.GetCsiNode())
		det.Field("CSI Controller", c.GetCsiController())
		if containerspec.HasUserNamespace(t) {
			det.Field("User Namespace", containerspec.UsernsName(c.GetUserns()))
		}
		if noNewPrivileges(t) {
			det.Field("No New Privileges", "true")
		}
		det.Block("Capabilities", func(details *formatter.Details) {
			details.Field("Add", strings.Join(c.GetCapAdd(), ", "))
			details.Field("Drop", strings.Join(c.GetCapDrop(), ", "))
		})
	})
	d.Items("SysCtls", formatter.Labels(c.GetSysctls()))
	d.Block("Ulimits", func(det *formatter.Details) {
		for _, u := range c.GetUlimits() {
			det.Field(u.GetName(), fmt.Sprintf("%d:%d", u.GetSoft(), u.GetHard()))
		}
	})
	d.Items("Devices", deviceTexts(c.GetDevices()))
	d.Block("DNSConfig", func(det *formatter.Details) { prettyDNS(det, c.GetDns()) })
	d.Block("Mounts", func(det *formatter.Details) {
		for _, m := range c.GetMounts() {
			det.Field("Target", m.GetTarget())
			det.Field(" Source", m.GetSource())
			det.Field(" ReadOnly", strconv.FormatBool(m.GetReadOnly()))
			det.Field(" Type", mountType(m))
			if s := newMount(m).VolumeSnapshot; s != nil {
				det.Field(" Snapshot", s.Method)
				det.Field(" Command", strings.Join(s.Command, " "))
				if s.MaxPause != 0 {
					det.Field(" Max pause", s.MaxPause.String())
				}
			}
		}
	})
}

func prettyDNS(det *formatter.Details, d *modelv1.DNSConfig) {
	det.Field("Nameservers", strings.Join(d.GetNameservers(), " "))
	det.Field("Search", strings.Join(d.GetSearch(), " "))
	det.Field("Options", strings.Join(d.GetOptions(), " "))
}

func prettyResources(d *formatter.Details, t *modelv1.TaskTemplate) {
	r, l := t.GetReservations(), t.GetLimits()
	d.Block("Reservations", func(det *formatter.Details) {
		det.Field("CPU", cpus(r.GetNanoCpus()))
		det.Field("Memory", size(r.GetMemoryBytes()))
		det.Items("Generic Resources", formatter.GenericAmounts(r.GetGeneric()))
	})
	d.Block("Limits", func(det *formatter.Details) {
		det.Field("CPU", cpus(l.GetNanoCpus()))
		det.Field("Memory", size(l.GetMemoryBytes()))
		det.Field("PIDs", number(l.GetPids()))
		det.Field("Swap", swap(l.GetSwapBytes()))
		if l != nil && l.Swappiness != nil {
			det.Field("Swappiness", strconv.FormatUint(uint64(l.GetSwappiness()), 10))
		}
	})
}

func bracketed(items []string) string {
	if len(items) == 0 {
		return ""
	}
	return "[" + strings.Join(items, " ") + "]"
}

// number, cpus, size and duration format a value, and return "" for zero.
func number(n int64) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatInt(n, 10)
}

func cpus(n int64) string {
	if n == 0 {
		return ""
	}
	return formatter.CPUs(n)
}

func size(n int64) string {
	if n == 0 {
		return ""
	}
	return formatter.Bytes(n)
}

func swap(n int64) string {
	if n < 0 {
		return "unlimited"
	}
	return size(n)
}

func duration(ns int64) string {
	if ns == 0 {
		return ""
	}
	return time.Duration(ns).String()
}

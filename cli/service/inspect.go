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
	s := &formatter.Details{}
	s.Field("ID", idOf(v))
	s.Field("Name", svc.GetSpec().GetName())
	s.Items("Labels", formatter.Labels(svc.GetSpec().GetLabels()))
	s.Field("Service Mode", formatter.Title(formatter.ServiceMode(v)))
	if r := svc.GetSpec().GetReplicated(); r != nil {
		s.Field(" Replicas", strconv.FormatUint(r.GetReplicas(), 10))
	}
	if svc.GetSpec().GetExclusive() {
		s.Field("Exclusive", "true")
	}
	s.Field("Refusal", svc.GetRefusal())
	prettyJob(s, v)
	if u := svc.GetUpdate(); u.GetState() != modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED {
		s.Block("UpdateStatus", func(s *formatter.Details) {
			s.Field("State", updateState(u.GetState()))
			s.Field("Started", since(io, u.GetStartedAt()))
			s.Field("Completed", since(io, u.GetCompletedAt()))
			s.Field("Message", u.GetMessage())
		})
	}
	s.Block("Placement", func(s *formatter.Details) { prettyPlacement(s, tpl.GetPlacement()) })
	s.Block("UpdateConfig", func(s *formatter.Details) { prettyUpdate(s, "Update", svc.GetSpec().GetUpdate()) })
	s.Block("RollbackConfig", func(s *formatter.Details) { prettyUpdate(s, "Rollback", svc.GetSpec().GetRollback()) })
	s.Block("RestartPolicy", func(s *formatter.Details) { prettyRestart(s, svc.GetSpec().GetRestart()) })
	prettyContainer(s, tpl)
	s.Block("Configs", func(s *formatter.Details) { prettyFiles(s, tpl.GetConfigs()) })
	s.Block("Secrets", func(s *formatter.Details) { prettyFiles(s, tpl.GetSecrets()) })
	s.Block("Log Driver", func(s *formatter.Details) { prettyLogDriver(s, tpl.GetLogDriver()) })
	s.Block("Resources", func(s *formatter.Details) { prettyResources(s, tpl) })
	if names := networkNames(v); len(names) > 0 {
		s.Field("Networks", strings.Join(names, " "))
		s.Field("Endpoint Mode", endpointMode(svc.GetSpec()))
	} else {
		s.Field("Networks", hostNetwork)
	}
	s.Block("Ports", func(s *formatter.Details) { prettyPorts(s, svc.GetSpec(), tpl) })
	s.Block("Healthcheck", func(s *formatter.Details) { prettyHealth(s, tpl.GetContainer().GetHealth()) })
	return s
}

func prettyPlacement(s *formatter.Details, p *modelv1.Placement) {
	s.Field("Constraints", bracketed(p.GetConstraints()))
	var spread []string
	for _, over := range p.GetSpread() {
		spread = append(spread, "spread="+over)
	}
	s.Field("Preferences", strings.Join(spread, ", "))
	s.Field("Max Replicas Per Node", number(int64(p.GetMaxReplicasPerNode())))
}

func prettyUpdate(s *formatter.Details, name string, c *modelv1.UpdateConfig) {
	if c == nil {
		return
	}
	o := newUpdateConfig(c)
	s.Field("Parallelism", strconv.FormatUint(o.Parallelism, 10))
	s.Field("Delay", duration(c.GetDelay()))
	s.Field("On failure", o.FailureAction)
	s.Field("Monitoring Period", duration(c.GetMonitor()))
	s.Field("Max failure ratio", fmt.Sprintf("%g", o.MaxFailureRatio))
	s.Field(name+" order", o.Order)
	s.Field(name+" wait", o.Wait)
}

func prettyRestart(s *formatter.Details, r *modelv1.RestartPolicy) {
	if r == nil {
		return
	}
	s.Field("Condition", enumText(r.GetCondition().String(), "RESTART_CONDITION_", "any"))
	s.Field("Delay", duration(r.GetDelay()))
	s.Field("Max attempts", number(int64(r.GetMaxAttempts())))
	s.Field("Window", duration(r.GetWindow()))
}

func prettyContainer(s *formatter.Details, t *modelv1.TaskTemplate) {
	c := t.GetContainer()
	s.Block("ContainerSpec", func(s *formatter.Details) {
		s.Field("Image", formatter.Image(c.GetImage(), true))
		s.Field("Command", strings.Join(c.GetCommand(), " "))
		s.Field("Args", strings.Join(c.GetArgs(), " "))
		s.Field("Env", strings.Join(c.GetEnv(), " "))
		s.Field("Dir", c.GetDir())
		if c.GetInit() {
			s.Field("Init", "true")
		}
		s.Field("User", c.GetUser())
		if noNewPrivileges(t) {
			s.Field("No New Privileges", "true")
		}
		s.Block("Capabilities", func(s *formatter.Details) {
			s.Field("Add", strings.Join(c.GetCapAdd(), ", "))
			s.Field("Drop", strings.Join(c.GetCapDrop(), ", "))
		})
	})
	s.Items("SysCtls", formatter.Labels(c.GetSysctls()))
	s.Block("Ulimits", func(s *formatter.Details) {
		for _, u := range c.GetUlimits() {
			s.Field(u.GetName(), fmt.Sprintf("%d:%d", u.GetSoft(), u.GetHard()))
		}
	})
	s.Items("Devices", deviceTexts(c.GetDevices()))
	s.Block("DNSConfig", func(s *formatter.Details) { prettyDNS(s, c.GetDns()) })
	s.Block("Mounts", func(s *formatter.Details) {
		for _, m := range c.GetMounts() {
			s.Field("Target", m.GetTarget())
			s.Field(" Source", m.GetSource())
			s.Field(" ReadOnly", strconv.FormatBool(m.GetReadOnly()))
			s.Field(" Type", mountType(m))
		}
	})
}

func prettyDNS(s *formatter.Details, d *modelv1.DNSConfig) {
	s.Field("Nameservers", strings.Join(d.GetNameservers(), " "))
	s.Field("Search", strings.Join(d.GetSearch(), " "))
	s.Field("Options", strings.Join(d.GetOptions(), " "))
}

func prettyResources(s *formatter.Details, t *modelv1.TaskTemplate) {
	r, l := t.GetReservations(), t.GetLimits()
	s.Block("Reservations", func(s *formatter.Details) {
		s.Field("CPU", cpus(r.GetNanoCpus()))
		s.Field("Memory", size(r.GetMemoryBytes()))
		s.Items("Generic Resources", formatter.GenericAmounts(r.GetGeneric()))
	})
	s.Block("Limits", func(s *formatter.Details) {
		s.Field("CPU", cpus(l.GetNanoCpus()))
		s.Field("Memory", size(l.GetMemoryBytes()))
		s.Field("PIDs", number(l.GetPids()))
		s.Field("Swap", swap(l.GetSwapBytes()))
		if l != nil && l.Swappiness != nil {
			s.Field("Swappiness", strconv.FormatUint(uint64(l.GetSwappiness()), 10))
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

package service

import (
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/containerspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type healthcheck struct {
	Test          []string      `json:",omitempty"`
	Probe         *healthProbe  `json:",omitempty"`
	Interval      time.Duration `json:",omitempty"`
	Timeout       time.Duration `json:",omitempty"`
	StartPeriod   time.Duration `json:",omitempty"`
	StartInterval time.Duration `json:",omitempty"`
	Retries       uint32        `json:",omitempty"`
	Action        string        `json:",omitempty"`
	NoHelper      bool          `json:",omitempty"`
}

type healthProbe struct {
	Port          uint32
	HTTPPath      string `json:",omitempty"`
	AllowLoopback bool   `json:",omitempty"`
}

func newHealthcheck(h *modelv1.HealthCheck) *healthcheck {
	if h == nil {
		return nil
	}
	out := &healthcheck{
		Test: h.GetTest(), Interval: time.Duration(h.GetInterval()), Timeout: time.Duration(h.GetTimeout()),
		StartPeriod: time.Duration(h.GetStartPeriod()), StartInterval: time.Duration(h.GetStartInterval()), Retries: h.GetRetries(),
		Action: healthAction(h), NoHelper: h.GetNoHelper(),
	}
	if p := h.GetProbe(); p != nil {
		out.Probe = &healthProbe{Port: p.GetPort(), HTTPPath: p.GetHttpPath(), AllowLoopback: p.GetAllowLoopback()}
	}
	return out
}

// healthAction returns the name of the action of a check, or "" for the default.
func healthAction(h *modelv1.HealthCheck) string {
	if containerspec.Withdraws(h) {
		return "withdraw"
	}
	return ""
}

// prettyHealth omits the values that come from the image.
func prettyHealth(d *formatter.Details, h *modelv1.HealthCheck) {
	d.Field("Action", healthAction(h))
	d.Field("Interval", duration(h.GetInterval()))
	d.Field("Retries", number(int64(h.GetRetries())))
	d.Field("StartPeriod", duration(h.GetStartPeriod()))
	d.Field("StartInterval", duration(h.GetStartInterval()))
	d.Field("Timeout", duration(h.GetTimeout()))
	d.Field("Test", strings.Join(h.GetTest(), " "))
	if h.GetProbe() != nil {
		d.Field("Probe", containerspec.DescribeCheck(h))
	}
	if h.GetProbe().GetAllowLoopback() {
		d.Field("AllowLoopback", "true")
	}
	if h.GetNoHelper() {
		d.Field("NoHelper", "true")
	}
}

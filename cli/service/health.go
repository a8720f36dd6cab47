package service

import (
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type healthcheck struct {
	Test          []string      `json:",omitempty"`
	Interval      time.Duration `json:",omitempty"`
	Timeout       time.Duration `json:",omitempty"`
	StartPeriod   time.Duration `json:",omitempty"`
	StartInterval time.Duration `json:",omitempty"`
	Retries       uint32        `json:",omitempty"`
}

func newHealthcheck(h *modelv1.HealthCheck) *healthcheck {
	if h == nil {
		return nil
	}
	return &healthcheck{
		Test: h.GetTest(), Interval: time.Duration(h.GetInterval()), Timeout: time.Duration(h.GetTimeout()),
		StartPeriod: time.Duration(h.GetStartPeriod()), StartInterval: time.Duration(h.GetStartInterval()), Retries: h.GetRetries(),
	}
}

// prettyHealth omits the values that come from the image.
func prettyHealth(d *formatter.Details, h *modelv1.HealthCheck) {
	d.Field("Interval", duration(h.GetInterval()))
	d.Field("Retries", number(int64(h.GetRetries())))
	d.Field("StartPeriod", duration(h.GetStartPeriod()))
	d.Field("StartInterval", duration(h.GetStartInterval()))
	d.Field("Timeout", duration(h.GetTimeout()))
	d.Field("Test", strings.Join(h.GetTest(), " "))
}

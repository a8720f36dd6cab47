package containerd_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestContainerHasHealthCheckOfServiceAndImage(t *testing.T) {
	th := newTestHost(t)
	server := containerdtest.NewRegistry(t, nil)
	containerdtest.Alias(t, th.HostsDir, "checked.test", server.URL)
	containerdtest.Push(t, server, "box:1", containerdtest.Busybox(t, func(c *v1.Config) {
		c.Healthcheck = &v1.HealthConfig{Test: []string{"CMD-SHELL", "test -e /healthy"}, Interval: 7 * time.Second, Retries: 5}
		c.Shell = []string{"/bin/busybox", "sh", "-c"}
	}))
	ofImage := []string{"CMD", "/bin/busybox", "sh", "-c", "test -e /healthy"}
	for _, tt := range []struct {
		name     string
		defaults uint32
		service  *modelv1.HealthCheck
		test     []string // nil: no check
		interval time.Duration
	}{
		{"the check of the image", 1, nil, ofImage, 7 * time.Second},
		{"a service of the released version", 0, nil, nil, 0},
		{"such a service that only refuses the helper", 0, &modelv1.HealthCheck{NoHelper: true}, nil, 0},
		{"a newer one that refuses the helper", 3, &modelv1.HealthCheck{NoHelper: true}, ofImage, 7 * time.Second},
		{"no check", 1, &modelv1.HealthCheck{Test: []string{"NONE"}}, nil, 0},
		{"another interval", 1, &modelv1.HealthCheck{Interval: int64(time.Second)}, ofImage, time.Second},
		{"another command", 0, &modelv1.HealthCheck{Test: []string{"CMD", "true"}}, []string{"CMD", "true"}, 7 * time.Second},
	} {
		tmpl := shell(forever)
		tmpl.Defaults, tmpl.Container.Image, tmpl.Container.Health = tt.defaults, "checked.test/box:1", tt.service
		c := th.runtime.Task(th.spec(tmpl))
		th.must(c.Prepare(th.ctx))
		h, err := c.Health(th.ctx)
		th.must(err)
		if got := h.Check; !slices.Equal(got.GetTest(), tt.test) || got.GetInterval() != int64(tt.interval) || got != nil && got.GetRetries() != 5 {
			t.Errorf("%s: %v, want command %q, interval %v and 5 retries", tt.name, got, tt.test, tt.interval)
		}
	}
}

func TestImageWithInvalidHealthCheckIsRejected(t *testing.T) {
	th := newTestHost(t)
	server := containerdtest.NewRegistry(t, nil)
	containerdtest.Alias(t, th.HostsDir, "checked.test", server.URL)
	containerdtest.Push(t, server, "box:1", containerdtest.Busybox(t, func(c *v1.Config) {
		c.Healthcheck = &v1.HealthConfig{Test: []string{"CMD", "true"}, Retries: -1}
	}))
	tmpl := shell(forever)
	tmpl.Defaults, tmpl.Container.Image = 1, "checked.test/box:1"
	err := th.runtime.Task(th.spec(tmpl)).Prepare(th.ctx)
	if !errors.Is(err, taskstate.ErrRejected) || !strings.HasPrefix(err.Error(), "the health check of the image is invalid") {
		t.Errorf("prepare: %v, want a rejection because of the health check", err)
	}
	tmpl.Container.Health = &modelv1.HealthCheck{Test: []string{"NONE"}}
	th.must(th.runtime.Task(th.spec(tmpl)).Prepare(th.ctx))
}
